//! Compares every level with a brute-force oracle based on its published definition.
//!
//! `valid` and `invalid` must always be correct. `unknown` is acceptable only where the oracle does
//! not apply, and at read uncommitted if two reads of a list diverge.

use deposed_history::OpType;

use super::oracle::phenomena::Forbids;
use super::oracle::{self, SmallHistory};
use super::simulator::{self, Simulation};
use super::{check, fuzz};
use crate::random::Random;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;
use crate::{Analysis, Consistency, Verdict};

/// Whether a level holds by its definition, or `None` if its oracle does not apply.
fn holds(small: &SmallHistory, level: Consistency) -> Option<bool> {
    use self::Isolation::{Serial, Snapshot};
    use self::OrderKind::{Data, Process, RealTime};
    let has_order = |isolation, order| Some(small.is_explained(isolation, order));
    match level {
        Consistency::ReadUncommitted => small.is_uncommitted(),
        Consistency::ReadCommitted => small.avoids(Forbids::Nothing),
        Consistency::CursorStability => small.avoids(Forbids::Cursor),
        Consistency::MonotonicAtomicView => small.avoids(Forbids::Vanishing),
        Consistency::ReadAtomic => small.avoids(Forbids::Fractured),
        Consistency::ReadYourWrites => small.avoids(Forbids::MissedSessionWrite),
        Consistency::MonotonicReads => small.avoids(Forbids::NonMonotonicRead),
        Consistency::Causal => small.avoids(Forbids::CausalityViolation),
        Consistency::RepeatableRead => small.avoids(Forbids::Any),
        Consistency::SnapshotIsolation => has_order(Snapshot, Data),
        Consistency::StrongSessionSnapshotIsolation => has_order(Snapshot, Process),
        Consistency::StrongSnapshotIsolation => has_order(Snapshot, RealTime),
        Consistency::Serializable => has_order(Serial, Data),
        Consistency::StrongSessionSerializable => has_order(Serial, Process),
        Consistency::StrictSerializable => has_order(Serial, RealTime),
    }
}

/// The reason a verdict is unacceptable, if it is.
fn mismatch(
    small: &SmallHistory,
    level: Consistency,
    expected: Option<bool>,
    analysis: &Analysis,
) -> Option<&'static str> {
    match analysis.verdict {
        Verdict::Valid if expected == Some(false) => Some("it does not hold"),
        Verdict::Invalid if expected == Some(true) => Some("it holds"),
        Verdict::Valid | Verdict::Invalid => None,
        Verdict::Unknown => {
            let is_vacuous =
                analysis.undecided.iter().any(|open| open.reason.starts_with("vacuous"));
            let hides_order =
                small.append && level == Consistency::ReadUncommitted && is_forked(small);
            (expected.is_some() && !is_vacuous && !hides_order).then_some("it can be decided")
        }
    }
}

/// Whether each level holds, or `None` where its oracle does not apply.
pub(super) struct OracleVerdicts([(Consistency, Option<bool>); Consistency::ALL.len()]);

impl OracleVerdicts {
    pub(super) fn of(small: &SmallHistory) -> Self {
        Self(Consistency::ALL.map(|level| (level, holds(small, level))))
    }

    /// The first level at which the checker is wrong, with the reason and the analysis.
    pub(super) fn contradiction(
        &self,
        small: &SmallHistory,
    ) -> Option<(&'static str, &'static str, Analysis)> {
        let history = small.history();
        self.0.iter().find_map(|&(level, expected)| {
            let analysis = check(small.append, &history, level.as_str());
            Some((level.as_str(), mismatch(small, level, expected, &analysis)?, analysis))
        })
    }

    /// Levels that hold.
    pub(super) fn holding(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.with_result(true)
    }

    /// Levels that are violated.
    pub(super) fn failing(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.with_result(false)
    }

    fn with_result(&self, holds: bool) -> impl Iterator<Item = &'static str> + '_ {
        let levels = self.0.iter().filter(move |(_, result)| *result == Some(holds));
        levels.map(|(level, _)| level.as_str())
    }
}

/// Whether two acknowledged reads of a list diverge.
fn is_forked(small: &SmallHistory) -> bool {
    let acknowledged = || small.txns.iter().filter(|txn| txn.kind == OpType::Ok);
    let reads = || acknowledged().flat_map(|t| &t.mops).filter(|mop| mop.write.is_none());
    reads().any(|one| {
        let mut others = reads().filter(|other| other.key == one.key).map(|other| &other.read);
        others.any(|other| !one.read.starts_with(other) && !other.starts_with(&one.read))
    })
}

/// Runs the transactions sequentially, in random order, on two processes.
fn in_sessions(random: &mut Random, mut small: SmallHistory) -> SmallHistory {
    let mut places: Vec<usize> = (0..small.txns.len()).collect();
    for at in (1..places.len()).rev() {
        places.swap(at, random.below(at as u64 + 1) as usize);
    }
    for (txn, place) in small.txns.iter_mut().zip(places) {
        txn.process = random.below(2) as u32;
        (txn.inv, txn.ret) = (2 * place, 2 * place + 1);
    }
    small
}

/// A history from a randomly chosen generator.
pub(super) fn random(random: &mut Random, append: bool) -> SmallHistory {
    match random.below(4) {
        0 | 1 => oracle::random(random, append),
        2 => oracle::random_seen(random, append),
        _ => {
            let small = oracle::random_seen(random, append);
            in_sessions(random, small)
        }
    }
}

fn agree(append: bool) {
    let mut source = Random::new(if append { 21 } else { 22 });
    let checked = fuzz() / 2;
    let mut counts = vec![[0u64; 2]; Consistency::ALL.len()];
    let mut verdicts = vec![[0u64; 3]; Consistency::ALL.len()];
    for number in 0..checked {
        let small = random(&mut source, append);
        let truth = OracleVerdicts::of(&small);
        let history = small.history();
        for (at, &(level, expected)) in truth.0.iter().enumerate() {
            let analysis = check(append, &history, level.as_str());
            if let Some(mismatch) = mismatch(&small, level, expected, &analysis) {
                panic!("{number}, {level}: {mismatch}: {small:#?}\n{analysis:#?}");
            }
            verdicts[at][analysis.verdict as usize] += 1;
            if let Some(holds) = expected {
                counts[at][usize::from(holds)] += 1;
            }
        }
    }
    // Each outcome must be frequent enough for the comparison to be meaningful.
    for ((level, counts), [valid, unknown, invalid]) in
        Consistency::ALL.iter().zip(&counts).zip(verdicts)
    {
        let message = format!("{level}: {valid} valid, {unknown} open, {invalid} invalid");
        assert!(
            counts.iter().all(|&count| count > checked / 100),
            "{message}, expected {counts:?}"
        );
        println!("{message}");
        assert!(valid > checked / 50, "{message}");
        assert!(invalid > checked / 100 && unknown < checked / 5, "{message}");
    }
}

#[test]
fn lists_match_the_oracles() {
    agree(true);
}

#[test]
fn registers_match_the_oracles() {
    agree(false);
}

#[test]
fn single_operations_match_the_oracles() {
    for append in [true, false] {
        let mut source = Random::new(if append { 23 } else { 24 });
        let checked = fuzz() / 4;
        let mut not_linearizable = 0;
        let mut not_sequential = 0;
        for number in 0..checked {
            let small = oracle::random_operations(&mut source, append);
            let apart = source.chance(50);
            let small = if apart { in_sessions(&mut source, small) } else { small };
            let truth = OracleVerdicts::of(&small);
            let wrong = truth.contradiction(&small);
            assert!(wrong.is_none(), "{number}: {wrong:#?} {small:#?}");
            not_linearizable +=
                u64::from(holds(&small, Consistency::StrictSerializable) == Some(false));
            not_sequential +=
                u64::from(holds(&small, Consistency::StrongSessionSerializable) == Some(false));
        }
        let counts = (not_linearizable, not_sequential);
        assert!(counts.0 > counts.1 && counts.1 > checked / 50, "{counts:?} of {checked}");
    }
}

#[test]
fn long_histories_of_lists_are_decided_at_every_level() {
    use simulator::Isolation::{ReadCommitted, ReadUncommitted, Snapshot, StrictSerializable};
    for isolation in [StrictSerializable, Snapshot, ReadCommitted, ReadUncommitted] {
        let history = Simulation { isolation, invocations: 3_000, ..Simulation::default() }.run();
        for level in Consistency::ALL {
            let verdict = check(true, &history, level.as_str()).verdict;
            assert_ne!(verdict, Verdict::Unknown, "{isolation:?} at {level}");
        }
    }
}
