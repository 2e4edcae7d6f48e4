//! The order of the cells in a night whose budget may not have room for all.
//!
//! A canary comes first, since a night means little without one. The other cells follow by the time for
//! which they have waited. So every cell that fits into the budget at all gets its turn.

use std::time::Duration;

use deposed_analysis::nightly::Night;

use super::manifest::Cell;

/// Sorts the cells, given the suite's earlier nights, oldest first.
pub(crate) fn sort(cells: &mut [Cell], nights: &[Night]) {
    // A cell that takes the controller down with it has had its turn too.
    let had_turn = |night: &Night, cell: &Cell| {
        let mut results = night.cells.iter().filter(|result| result.name == cell.name);
        results.any(|result| result.status.has_run() || night.has_died && result.trials > 0)
    };
    cells.sort_by_cached_key(|cell| nights.iter().rposition(|night| had_turn(night, cell)));
    if let Some(canary) = cells.iter().position(is_canary) {
        cells[..=canary].rotate_right(1);
    }
}

/// Returns the numbers of the sorted `cells` that the budget neither keeps out nor cuts off: the canary,
/// and the first other one that should fit. So each night gets further, however wrong the estimates are.
pub(crate) fn assured(cells: &[&Cell], budget: Duration) -> Vec<usize> {
    let canary = cells.first().filter(|cell| is_canary(cell));
    let next = cells.iter().skip(canary.iter().count()).find(|cell| cell.estimate() <= budget);
    canary.into_iter().chain(next).map(|cell| cell.number).collect()
}

/// Returns the numbers of the `pending` cells that can wait for a later night without making this one red: those
/// that fit into the budget, and that were green when they last ran.
pub(crate) fn deferred(pending: &[&Cell], budget: Duration, nights: &[Night]) -> Vec<usize> {
    let was_green = |cell: &Cell| {
        let mut results = nights.iter().flat_map(|night| &night.cells);
        let last = results.rfind(|result| result.name == cell.name && result.status.has_run());
        last.is_none_or(|result| result.status.is_green())
    };
    let can_wait = pending.iter().filter(|cell| cell.estimate() <= budget && was_green(cell));
    can_wait.map(|cell| cell.number).collect()
}

fn is_canary(cell: &Cell) -> bool {
    !cell.expect.finds.is_empty()
}

#[cfg(test)]
mod tests {
    use deposed_analysis::nightly::{CellResult, CellStatus};

    use super::*;

    #[test]
    fn a_cell_is_deferred_unless_it_never_fits_or_was_red() {
        let cell = |number: usize, minutes| Cell {
            number,
            name: number.to_string(),
            time: Duration::from_mins(minutes),
            ..Cell::default()
        };
        let night = |name: &str, status| Night {
            cells: vec![CellResult { name: name.into(), status, ..CellResult::default() }],
            ..Night::default()
        };
        let nights = [
            night("2", CellStatus::Known),
            night("3", CellStatus::Failed),
            night("3", CellStatus::NotRun),
        ];
        let pending = [&cell(1, 1), &cell(2, 1), &cell(3, 1), &cell(4, 60)];
        assert_eq!(deferred(&pending, Duration::from_mins(10), &nights), [1, 2]);
    }

    #[test]
    fn the_canary_runs_every_night_and_the_others_in_turn() {
        let mut cells =
            ["a", "b", "c", "canary"].map(|name| Cell { name: name.into(), ..Cell::default() });
        cells[3].expect.finds = vec!["stale-read".into()];
        let mut nights = Vec::new();
        let mut order = Vec::new();
        for _ in 0..4 {
            let mut sorted = cells.clone();
            sort(&mut sorted, &nights);
            let passed = |cell: &Cell| CellResult {
                name: cell.name.clone(),
                status: CellStatus::Passed,
                ..CellResult::default()
            };
            nights.push(Night {
                cells: sorted[..2].iter().map(passed).collect(),
                ..Night::default()
            });
            order.push(format!("{} {}", sorted[0].name, sorted[1].name));
        }
        assert_eq!(order, ["canary a", "canary b", "canary c", "canary a"]);
    }
}
