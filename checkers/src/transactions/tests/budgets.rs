//! Behaviour when the time budget runs out.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_history::History;

use super::level;
use super::simulator::{Isolation, Simulation};
use crate::transactions::{ListAppend, RwRegister};
use crate::{Analysis, Budget, Checker, Verdict};

fn check(append: bool, history: &History, name: &str, budget: &Budget) -> Analysis {
    let consistency = level(name);
    if append {
        ListAppend { consistency }.check(history, budget)
    } else {
        RwRegister { consistency }.check(history, budget)
    }
}

fn simulated(append: bool, isolation: Isolation) -> History {
    Simulation { isolation, append, ..Simulation::default() }.run()
}

/// A budget whose clock advances by one second per reading.
fn ticking(seconds: u64) -> Budget {
    let readings = AtomicU64::new(0);
    let elapsed = move || Duration::from_secs(readings.fetch_add(1, Ordering::Relaxed));
    Budget::new(elapsed, Duration::from_secs(seconds), u64::MAX, 1)
}

/// The verdict is either correct, or `unknown` with the budget and window named.
#[test]
fn an_exhausted_time_budget_is_reported() {
    for append in [true, false] {
        for (isolation, right) in [
            (Isolation::StrictSerializable, Verdict::Valid),
            (Isolation::ReadUncommitted, Verdict::Invalid),
        ] {
            let history = simulated(append, isolation);
            let mut last = Verdict::Unknown;
            for seconds in (1..200).step_by(3) {
                let analysis = check(append, &history, "strict-serializable", &ticking(seconds));
                last = analysis.verdict;
                if last != Verdict::Unknown {
                    assert_eq!(last, right, "{analysis:#?}");
                    continue;
                }
                let open = &analysis.undecided[0];
                let budget = format!("the time budget of {seconds}s ran out");
                assert!(open.reason.contains(&budget), "{open:?}");
                assert_eq!(open.window.1.index(), history.len() - 1);
            }
            assert_eq!(last, right, "the largest budget is sufficient");
        }
    }
}

/// No phase may give up while time remains, wherever in the check the time was spent.
#[test]
fn the_whole_time_budget_is_available() {
    for append in [true, false] {
        let history = simulated(append, Isolation::StrictSerializable);
        for jump_at in (1..80).step_by(3) {
            let readings = AtomicU64::new(0);
            let elapsed = move || {
                let late = readings.fetch_add(1, Ordering::Relaxed) >= jump_at;
                Duration::from_secs(if late { 99 } else { 0 })
            };
            let budget = Budget::new(elapsed, Duration::from_secs(100), u64::MAX, 1);
            let analysis = check(append, &history, "strict-serializable", &budget);
            assert_eq!(analysis.verdict, Verdict::Valid, "{jump_at}: {analysis:#?}");
        }
    }
}
