//! Runs the depth-first and breadth-first register searches as a portfolio.
//!
//! Depth-first search is faster when there are few choices, breadth-first search when many
//! operations are concurrent. With two threads they race; with one they alternate with growing
//! limits.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Compact, RegisterAutomaton, frontier, searchable};
use crate::Budget;
use crate::linearizable::search::automaton::{Entry, INITIAL};
use crate::linearizable::search::dfs::{SearchOutcome, SearchResult, search};
use crate::linearizable::search::effort::{Effort, quick};
use crate::linearizable::search::limits::{GaveUp, Limits};

/// The node limit of the first turn, and its growth factor.
const FIRST_TURN: u64 = 100_000;
const TURN_GROWTH: u64 = 8;

/// Searches for a linearization of a register history.
pub(crate) fn search_register(register: &Compact, effort: Effort, budget: &Budget) -> SearchResult {
    let (mut automaton, entries) = match searchable(register, budget) {
        Ok(searchable) => searchable,
        Err(exhausted) => return SearchResult::gave_up(GaveUp::Budget(exhausted)),
    };
    match effort {
        Effort::Quick => search(&mut automaton, INITIAL, &entries, quick(budget, entries.len())),
        Effort::Full { threads } => race(&automaton, &entries, budget, threads),
    }
}

/// Runs both searches until one finishes or the budget runs out.
fn race(
    register: &RegisterAutomaton,
    entries: &[Entry],
    budget: &Budget,
    threads: usize,
) -> SearchResult {
    if threads < 2 {
        return take_turns(register, entries, budget);
    }
    let decided = AtomicBool::new(false);
    let limits = Limits { budget, nodes_max: u64::MAX, cancelled: Some(&decided) };
    let run = |algorithm: &dyn Fn() -> SearchResult| {
        let searched = algorithm();
        if !matches!(searched.outcome, SearchOutcome::GaveUp { .. }) {
            decided.store(true, Ordering::Relaxed);
        }
        searched
    };
    let searched = std::thread::scope(|scope| {
        let other = scope.spawn(|| run(&|| frontier(register, entries, limits)));
        let one = run(&|| depth_first(register, entries, limits));
        match other.join() {
            Ok(other) => better(one, other),
            Err(_) => one,
        }
    });
    // The loser's node count depends on scheduling, and results must be deterministic.
    SearchResult { nodes: 0, ..searched }
}

fn depth_first(
    register: &RegisterAutomaton,
    entries: &[Entry],
    limits: Limits<'_>,
) -> SearchResult {
    search(&mut register.clone(), INITIAL, entries, limits)
}

fn take_turns(register: &RegisterAutomaton, entries: &[Entry], budget: &Budget) -> SearchResult {
    let mut nodes_max = FIRST_TURN;
    loop {
        let limits = Limits { budget, nodes_max, cancelled: None };
        let one = depth_first(register, entries, limits);
        if !is_cut_short(&one) {
            return one;
        }
        let both = better(one, frontier(register, entries, limits));
        if !is_cut_short(&both) {
            return both;
        }
        nodes_max = nodes_max.saturating_mul(TURN_GROWTH);
    }
}

fn is_cut_short(searched: &SearchResult) -> bool {
    matches!(searched.outcome, SearchOutcome::GaveUp { why: GaveUp::Nodes, .. })
}

/// Prefers a conclusive result, and otherwise the one that got further.
fn better(one: SearchResult, other: SearchResult) -> SearchResult {
    let nodes = one.nodes + other.nodes;
    let outcome = match (one.outcome, other.outcome) {
        (
            SearchOutcome::GaveUp { reached, why },
            SearchOutcome::GaveUp { reached: other_reached, why: other_why },
        ) => {
            let why = if why == GaveUp::Nodes || matches!(why, GaveUp::TooManyPending(_)) {
                other_why
            } else {
                why
            };
            SearchOutcome::GaveUp { reached: reached.max(other_reached), why }
        }
        (SearchOutcome::GaveUp { .. }, outcome) | (outcome, _) => outcome,
    };
    SearchResult { outcome, nodes }
}
