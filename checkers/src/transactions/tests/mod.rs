//! Tests of the transaction checkers against brute-force oracles and simulated stores.

mod anomalies;
mod budgets;
mod chains;
mod every_level;
mod exhaustive;
mod forged_certificates;
mod lagging_reads;
mod list_examples;
mod long_fork;
mod oracle;
mod predicates;
mod register_examples;
mod session_examples;

#[path = "../../../tests/simulator/mod.rs"]
pub(super) mod simulator;

use deposed_history::History;

use self::oracle::SmallHistory;
use self::simulator::Simulation;
use super::dependencies::timing::OrderKind;
use super::list_append::ListAppend;
use super::order::Isolation;
use super::rw_register::RwRegister;
use crate::Consistency;
use crate::random::{Random, rounds};
use crate::{Analysis, Budget, Checker, Verdict};

/// The levels that exercise the order search. [`every_level`] covers the others.
const LEVELS: &[(&str, Isolation, OrderKind)] = &[
    ("serializable", Isolation::Serial, OrderKind::Data),
    ("strong-session-serializable", Isolation::Serial, OrderKind::Process),
    ("strict-serializable", Isolation::Serial, OrderKind::RealTime),
    ("snapshot-isolation", Isolation::Snapshot, OrderKind::Data),
    ("strong-session-snapshot-isolation", Isolation::Snapshot, OrderKind::Process),
    ("strong-snapshot-isolation", Isolation::Snapshot, OrderKind::RealTime),
];

/// The number of random histories.
fn fuzz() -> u64 {
    rounds(2_000)
}

fn level(name: &str) -> Consistency {
    Consistency::parse(name).unwrap_or_else(|unknown| panic!("{unknown}"))
}

fn check(append: bool, history: &History, name: &str) -> Analysis {
    let consistency = level(name);
    let budget = Budget::unlimited();
    if append {
        ListAppend { consistency }.check(history, &budget)
    } else {
        RwRegister { consistency }.check(history, &budget)
    }
}

/// The oracle's result for each of [`LEVELS`].
fn expected(small: &SmallHistory) -> Vec<bool> {
    LEVELS.iter().map(|&(_, isolation, order)| small.is_explained(isolation, order)).collect()
}

/// The first level at which the checker and the oracle differ, with the analysis.
fn disagreement(small: &SmallHistory, expected: &[bool]) -> Option<(&'static str, Analysis)> {
    let history = small.history();
    LEVELS.iter().zip(expected).find_map(|(&(name, ..), &expected)| {
        let analysis = check(small.append, &history, name);
        // A history without a successful transaction is vacuous.
        let vacuous = analysis.undecided.iter().any(|open| open.reason.starts_with("vacuous"));
        let agrees = match analysis.verdict {
            Verdict::Valid => expected,
            Verdict::Invalid => !expected,
            Verdict::Unknown => vacuous && expected,
        };
        (!agrees).then_some((name, analysis))
    })
}

fn agree(append: bool) {
    let mut random = Random::new(if append { 5 } else { 6 });
    for number in 0..fuzz() {
        let small = oracle::random(&mut random, append);
        if let Some((name, analysis)) = disagreement(&small, &expected(&small)) {
            panic!("history {number}, {name}: {small:#?}\n{analysis:#?}");
        }
    }
}

#[test]
fn lists_match_the_oracle() {
    agree(true);
}

#[test]
fn registers_match_the_oracle() {
    agree(false);
}

#[test]
fn a_value_written_twice_is_ambiguous() {
    let mop = |write, read: &[i64]| oracle::Mop { key: 0, write, read: read.to_vec() };
    // The read follows the first write of 1 and precedes the second.
    let mops = [mop(Some(1), &[]), mop(None, &[1]), mop(Some(1), &[])];
    let history = SmallHistory::sequential(false, mops.map(|mop| (0, vec![mop]))).history();
    let reason = || {
        let analysis = check(false, &history, "strict-serializable");
        analysis.undecided.first().map(|open| open.reason.clone()).unwrap_or_default()
    };
    assert!(reason().contains("write each value once per key"), "{}", reason());
}

/// The longest read contains an aborted element, so it hides the G0 between the committed writers.
#[test]
fn divergent_dirty_reads_leave_read_uncommitted_undecided() {
    use deposed_history::OpType::{Fail, Ok};
    let append = |key, value| oracle::Mop { key, write: Some(value), read: Vec::new() };
    let read = |key, read: &[i64]| oracle::Mop { key, write: None, read: read.to_vec() };
    let txn = |at: usize, kind, mops| oracle::Txn {
        process: at as u32,
        inv: at,
        ret: 10 + at,
        kind,
        mops,
    };
    let txns = vec![
        txn(0, Fail, vec![append(0, 2)]),
        txn(1, Ok, vec![append(0, 1), append(1, 1)]),
        txn(2, Ok, vec![append(0, 3), append(1, 2)]),
        txn(3, Ok, vec![read(0, &[1, 2]), read(1, &[2, 1])]),
        txn(4, Ok, vec![read(0, &[1, 3])]),
    ];
    let small = SmallHistory { append: true, txns };
    assert_eq!(small.is_uncommitted(), Some(false));
    let verdict = || check(true, &small.history(), "read-uncommitted").verdict;
    assert_eq!(verdict(), Verdict::Unknown);
}

/// Verdicts respect the implications between levels.
#[test]
fn levels_are_ordered_on_every_history() {
    let names: Vec<&str> = Consistency::ALL.map(Consistency::as_str).into();
    let mut random = Random::new(9);
    for number in 0..fuzz() / 20 {
        let small = oracle::random(&mut random, number % 2 == 0);
        let history = small.history();
        let verdicts: Vec<Verdict> =
            names.iter().map(|name| check(small.append, &history, name).verdict).collect();
        for (strong, &verdict) in names.iter().zip(&verdicts) {
            for (weak, &weaker) in names.iter().zip(&verdicts) {
                if level(strong).implies(level(weak)) {
                    let ordered = match (verdict, weaker) {
                        (Verdict::Valid, weaker) => weaker == Verdict::Valid,
                        (strong, Verdict::Invalid) => strong == Verdict::Invalid,
                        _ => true,
                    };
                    assert!(ordered, "{strong} {verdict}, {weak} {weaker}: {small:#?}");
                }
            }
        }
    }
}

#[test]
fn simulated_stores_satisfy_their_levels() {
    use simulator::Isolation::{ReadCommitted, Snapshot, StrictSerializable};
    for (append, seed) in [(true, 1), (false, 2), (true, 3), (false, 4)] {
        for (isolation, name) in [
            (StrictSerializable, "strict-serializable"),
            (StrictSerializable, "serializable"),
            (Snapshot, "strong-snapshot-isolation"),
            (Snapshot, "snapshot-isolation"),
            (ReadCommitted, "read-committed"),
        ] {
            let simulation =
                Simulation { isolation, append, seed, info_percent: 5, ..Simulation::default() };
            let history = simulation.run();

            let analysis = check(append, &history, name);
            assert_eq!(analysis.verdict, Verdict::Valid, "{simulation:?}: {analysis:#?}");
        }
    }
}

#[test]
fn a_read_uncommitted_store_violates_stronger_levels() {
    let isolation = simulator::Isolation::ReadUncommitted;
    for append in [true, false] {
        let history = Simulation { isolation, append, ..Simulation::default() }.run();
        for name in ["read-committed", "snapshot-isolation", "strict-serializable"] {
            let analysis = check(append, &history, name);
            assert_eq!(analysis.verdict, Verdict::Invalid, "{analysis:#?}");
            assert!(analysis.undecided.is_empty(), "{:#?}", analysis.undecided);
        }
    }
}

#[test]
fn reports_are_reproducible() {
    let isolation = simulator::Isolation::ReadUncommitted;
    let history = Simulation { isolation, ..Simulation::default() }.run();
    let report = || serde_json::to_string(&check(true, &history, "serializable")).ok();
    assert_eq!(report(), report());
}
