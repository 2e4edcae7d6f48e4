//! Compares every level with a brute-force oracle based on its published definition.
//!
//! `valid` and `invalid` must always be correct. [`Completeness`] specifies when `unknown` is
//! acceptable. For single-object models, the oracles treat a transaction as one operation.

use deposed_history::OpType;

use super::anomalies::loses_an_update;
use super::oracle::phenomena::Forbids;
use super::oracle::sessions::SessionGuarantee;
use super::oracle::{self, KEYS, Sees, SmallHistory, written};
use super::simulator::{self, Simulation};
use super::{check, fuzz, level};
use crate::Consistency;
use crate::random::Random;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;
use crate::{Analysis, Verdict};

/// The brute-force procedure for a level.
#[derive(Debug, Clone, Copy)]
enum Oracle {
    /// An order of writes.
    Uncommitted(OrderKind),
    /// A version order that avoids some of Adya's phenomena.
    Avoids(Forbids, OrderKind),
    /// A visibility relation.
    Sees(Sees),
    /// A visibility relation that satisfies session guarantees.
    Guaranteed(SessionGuarantee),
    /// An order of transactions, or of snapshots and commits.
    Ordered(Isolation, OrderKind),
}

/// The histories for which the checker must decide a level.
#[derive(Debug, Clone, Copy)]
enum Completeness {
    /// All histories.
    Decided,
    /// All, unless two appends to one key are unobserved.
    UnlessUnseen,
    /// All, unless two reads of a list diverge.
    UnlessForked,
    /// Valid histories, and single-key violations of these guarantees without divergent reads or
    /// duplicates.
    WhereItHolds(&'static [SessionGuarantee]),
    /// Valid histories, and those with only single-operation transactions.
    OfOperations,
    /// Histories that satisfy a level in the first list or violate one in the second, unless two
    /// appends to one key are unobserved.
    Between(&'static [&'static str], &'static [&'static str]),
}

struct Level {
    name: &'static str,
    oracle: Oracle,
    lists: Completeness,
    registers: Completeness,
}

/// Shorthand for table entries.
const fn of(
    name: &'static str,
    oracle: Oracle,
    lists: Completeness,
    registers: Completeness,
) -> Level {
    Level { name, oracle, lists, registers }
}

const RC: &[&str] = &["read-committed"];
const MAV: &[&str] = &["monotonic-atomic-view"];
/// A pseudo-level that is violated by a lost update.
const LOST_UPDATE: &str = "lost-update";

/// All levels.
const EVERY: &[Level] = {
    use self::Completeness::{
        Between, Decided, OfOperations, UnlessForked, UnlessUnseen, WhereItHolds,
    };
    use self::Forbids::*;
    use self::Isolation::{Serial, Snapshot};
    use self::Oracle::*;
    use self::OrderKind::{Data, Process, RealTime};
    use self::Sees::{Atomically, Causally, Prefixes, Updates, UpdatesAlone};
    use self::SessionGuarantee::*;
    const SI: &[&str] = &["snapshot-isolation"];
    const TRANSITIVE: &[&str] = &["cursor-stability", "causal-cerone"];
    const VIEW: &[&str] = &["consistent-view"];
    const PRAM: &[SessionGuarantee] = &[MonotonicReads, MonotonicWrites, ReadYourWrites];
    const CAUSAL: &[SessionGuarantee] =
        &[MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads];
    &[
        of("read-uncommitted", Uncommitted(Data), UnlessForked, Decided),
        of("strong-session-read-uncommitted", Uncommitted(Process), UnlessForked, Decided),
        of("strong-read-uncommitted", Uncommitted(RealTime), UnlessForked, Decided),
        of("read-committed", Avoids(Nothing, Data), Decided, Decided),
        of("strong-session-read-committed", Avoids(Nothing, Process), Decided, Decided),
        of("strong-read-committed", Avoids(Nothing, RealTime), Decided, Decided),
        of("monotonic-atomic-view", Avoids(Vanishing, Data), Decided, Decided),
        of("cursor-stability", Avoids(Cursor, Data), Decided, Decided),
        of("monotonic-view", Avoids(Monotonic, Data), Between(VIEW, RC), Between(SI, MAV)),
        of("monotonic-snapshot-read", Avoids(Monotonic, Data), Between(VIEW, RC), Between(SI, MAV)),
        of("consistent-view", Avoids(Single, Data), UnlessUnseen, Between(SI, TRANSITIVE)),
        of("forward-consistent-view", Avoids(Single, Data), UnlessUnseen, Between(SI, TRANSITIVE)),
        of(
            "update-serializable",
            Avoids(Update, Data),
            UnlessUnseen,
            Between(&["serializable"], TRANSITIVE),
        ),
        of("repeatable-read", Avoids(Any, Data), Decided, Decided),
        of("read-atomic", Sees(Atomically), Decided, Decided),
        of(
            "update-atomic",
            Sees(UpdatesAlone),
            Between(&["parallel-snapshot-isolation"], &["read-atomic", LOST_UPDATE]),
            Between(SI, &["read-atomic", LOST_UPDATE]),
        ),
        of("causal-cerone", Sees(Causally), Decided, Decided),
        of("prefix", Sees(Prefixes), Decided, Decided),
        of("parallel-snapshot-isolation", Sees(Updates), UnlessUnseen, Between(SI, TRANSITIVE)),
        of("snapshot-isolation", Ordered(Snapshot, Data), Decided, Decided),
        of("strong-session-snapshot-isolation", Ordered(Snapshot, Process), Decided, Decided),
        of("strong-snapshot-isolation", Ordered(Snapshot, RealTime), Decided, Decided),
        of("view-serializable", Ordered(Serial, Data), Decided, Decided),
        of("serializable", Ordered(Serial, Data), Decided, Decided),
        of("strong-session-serializable", Ordered(Serial, Process), Decided, Decided),
        of("strict-serializable", Ordered(Serial, RealTime), Decided, Decided),
        of("1SR", Ordered(Serial, Data), Decided, Decided),
        of("session-serializable", Ordered(Serial, Process), Decided, Decided),
        of(
            "monotonic-reads",
            Guaranteed(MonotonicReads),
            WhereItHolds(&[MonotonicReads]),
            WhereItHolds(&[]),
        ),
        of(
            "monotonic-writes",
            Guaranteed(MonotonicWrites),
            WhereItHolds(&[MonotonicWrites]),
            WhereItHolds(&[]),
        ),
        of(
            "read-your-writes",
            Guaranteed(ReadYourWrites),
            WhereItHolds(&[ReadYourWrites]),
            WhereItHolds(&[]),
        ),
        of(
            "writes-follow-reads",
            Guaranteed(WritesFollowReads),
            WhereItHolds(&[WritesFollowReads]),
            WhereItHolds(&[]),
        ),
        of("PRAM", Guaranteed(Pram), WhereItHolds(PRAM), WhereItHolds(&[])),
        of("causal", Guaranteed(Causal), WhereItHolds(CAUSAL), WhereItHolds(&[])),
        of("sequential", Ordered(Serial, Process), OfOperations, OfOperations),
        of("linearizable", Ordered(Serial, RealTime), OfOperations, OfOperations),
    ]
};

/// Whether each level holds, or `None` where its oracle does not apply.
pub(super) struct OracleVerdicts(Vec<Option<bool>>);

impl OracleVerdicts {
    pub(super) fn of(small: &SmallHistory) -> Self {
        let phenomena: Vec<(Forbids, OrderKind)> = EVERY
            .iter()
            .filter_map(|level| match level.oracle {
                Oracle::Avoids(forbids, order) => Some((forbids, order)),
                _ => None,
            })
            .collect();
        let avoided = small.avoids(&phenomena);
        let mut avoided = avoided.iter().flatten().copied();
        let of_level = |level: &Level| match level.oracle {
            Oracle::Uncommitted(order) => small.is_uncommitted(order),
            Oracle::Avoids(..) => avoided.next(),
            Oracle::Sees(sees) => small.is_seen(sees),
            Oracle::Guaranteed(guarantee) => small.is_guaranteed(guarantee),
            Oracle::Ordered(isolation, order) => Some(small.is_explained(isolation, order)),
        };
        Self(EVERY.iter().map(of_level).collect())
    }

    fn holds(&self, name: &str) -> Option<bool> {
        let at = EVERY.iter().position(|level| level.name == name);
        at.and_then(|at| self.0[at])
    }

    /// Whether a stronger level holds or a weaker level fails.
    fn is_between(&self, claim: Completeness) -> bool {
        let Completeness::Between(with, without) = claim else { return false };
        let is = |names: &[&str], holds| names.iter().any(|name| self.holds(name) == Some(holds));
        is(with, true) || is(without, false)
    }

    /// The reason a verdict is unacceptable, if it is.
    fn mismatch(
        &self,
        small: &SmallHistory,
        level: &Level,
        analysis: &Analysis,
    ) -> Option<&'static str> {
        let expected = self.holds(level.name);
        match analysis.verdict {
            Verdict::Valid if expected == Some(false) => Some("it does not hold"),
            Verdict::Invalid if expected == Some(true) => Some("it holds"),
            Verdict::Valid | Verdict::Invalid => None,
            Verdict::Unknown => {
                let nothing = |open: &crate::Undecided| open.reason.starts_with("vacuous");
                let claim = if small.append { level.lists } else { level.registers };
                let has_to_be = match claim {
                    _ if analysis.undecided.iter().any(nothing) => false,
                    Completeness::Decided => expected.is_some(),
                    Completeness::UnlessForked => expected.is_some() && !is_forked(small),
                    Completeness::UnlessUnseen => expected.is_some() && !two_unseen(small),
                    Completeness::OfOperations => {
                        expected == Some(true)
                            || expected.is_some()
                                && small.txns.iter().all(|txn| txn.mops.len() == 1)
                    }
                    Completeness::WhereItHolds(guarantees) => {
                        let broken = |&kept: &SessionGuarantee| small.is_broken_on_a_key(kept);
                        expected == Some(true)
                            || !is_forked(small)
                                && !shows_twice(small)
                                && guarantees.iter().any(broken)
                    }
                    Completeness::Between(_, without) if without.contains(&LOST_UPDATE) => {
                        loses_an_update(small) || !two_unseen(small) && self.is_between(claim)
                    }
                    Completeness::Between(..) => {
                        expected.is_some() && !two_unseen(small) && self.is_between(claim)
                    }
                };
                has_to_be.then_some("it can be decided")
            }
        }
    }

    /// The first level at which the checker is wrong, with the reason and the analysis.
    pub(super) fn contradiction(
        &self,
        small: &SmallHistory,
    ) -> Option<(&'static str, &'static str, Analysis)> {
        let history = small.history();
        EVERY.iter().find_map(|level| {
            let analysis = check(small.append, &history, level.name);
            let mismatch = self.mismatch(small, level, &analysis)?;
            Some((level.name, mismatch, analysis))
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
        let known = EVERY.iter().zip(&self.0);
        known.filter(move |(_, result)| **result == Some(holds)).map(|(level, _)| level.name)
    }
}

/// Whether two possibly committed transactions have unobserved appends to the same key.
fn two_unseen(small: &SmallHistory) -> bool {
    let counted = || small.txns.iter().filter(|txn| txn.kind != OpType::Fail);
    let shown = |key: usize, value: i64| {
        let mut reads = small.txns.iter().filter(|t| t.kind == OpType::Ok).flat_map(|t| &t.mops);
        reads.any(|mop| mop.key == key && mop.write.is_none() && mop.read.contains(&value))
    };
    small.append
        && (0..KEYS).any(|key| {
            let unseen = |txn: &&oracle::Txn| written(txn, key).any(|value| !shown(key, value));
            counted().filter(unseen).count() > 1
        })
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

/// Whether an acknowledged read contains a duplicate.
fn shows_twice(small: &SmallHistory) -> bool {
    let acknowledged = small.txns.iter().filter(|txn| txn.kind == OpType::Ok);
    let mut reads = acknowledged.flat_map(|txn| &txn.mops).map(|mop| &mop.read);
    reads.any(|read| (1..read.len()).any(|at| read[..at].contains(&read[at])))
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

#[test]
fn every_level_has_an_oracle() {
    for name in Consistency::names() {
        let same = EVERY.iter().filter(|other| level(other.name).is_same(level(name)));
        assert_eq!(same.count(), 1, "{name}");
    }
}

fn agree(append: bool) {
    let mut source = Random::new(if append { 21 } else { 22 });
    let checked = fuzz() / 2;
    let mut counts = vec![[0u64; 2]; EVERY.len()];
    let mut verdicts = vec![[0u64; 3]; EVERY.len()];
    for number in 0..checked {
        let small = random(&mut source, append);
        let truth = OracleVerdicts::of(&small);
        let history = small.history();
        for (at, level) in EVERY.iter().enumerate() {
            let analysis = check(append, &history, level.name);
            if let Some(mismatch) = truth.mismatch(&small, level, &analysis) {
                panic!("{number}, {}: {mismatch}: {small:#?}\n{analysis:#?}", level.name);
            }
            verdicts[at][analysis.verdict as usize] += 1;
            if let Some(holds) = truth.0[at] {
                counts[at][usize::from(holds)] += 1;
            }
        }
    }
    // Each outcome must be frequent enough for the comparison to be meaningful.
    for ((level, counts), [valid, unknown, invalid]) in EVERY.iter().zip(&counts).zip(verdicts) {
        let message = format!("{}: {valid} valid, {unknown} open, {invalid} invalid", level.name);
        assert!(
            counts.iter().all(|&count| count > checked / 100),
            "{message}, expected {counts:?}"
        );
        println!("{message}");
        assert!(valid > checked / 50, "{message}");
        let claim = if append { level.lists } else { level.registers };
        match claim {
            Completeness::Decided | Completeness::UnlessUnseen | Completeness::UnlessForked => {
                assert!(invalid > checked / 100 && unknown < checked / 5, "{message}");
            }
            Completeness::WhereItHolds(broken) => {
                assert!(broken.is_empty() || invalid > checked / 100, "{message}");
            }
            Completeness::OfOperations => assert!(invalid > checked / 100, "{message}"),
            Completeness::Between(_, without) => {
                assert!(without.is_empty() || invalid > checked / 50, "{message}");
            }
        }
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

/// Single-object models are fully decided when every transaction is one operation.
#[test]
fn single_operations_match_the_oracles() {
    for append in [true, false] {
        let mut source = Random::new(if append { 23 } else { 24 });
        let checked = fuzz() / 4;
        let (mut not_linearizable, mut not_sequential) = (0, 0);
        for number in 0..checked {
            let small = oracle::random_operations(&mut source, append);
            let apart = source.chance(50);
            let small = if apart { in_sessions(&mut source, small) } else { small };
            let truth = OracleVerdicts::of(&small);
            let wrong = truth.contradiction(&small);
            assert!(wrong.is_none(), "{number}: {wrong:#?} {small:#?}");
            not_linearizable += u64::from(truth.holds("linearizable") == Some(false));
            not_sequential += u64::from(truth.holds("sequential") == Some(false));
        }
        let counts = (not_linearizable, not_sequential);
        assert!(counts.0 > counts.1 && counts.1 > checked / 50, "{counts:?} of {checked}");
    }
}

/// The levels left undecided for a long simulated history.
fn left_open(isolation: simulator::Isolation) -> Vec<&'static str> {
    let history = Simulation { isolation, invocations: 3_000, ..Simulation::default() }.run();
    let verdicts =
        EVERY.iter().map(|level| (level.name, check(true, &history, level.name).verdict));
    verdicts.filter(|(_, verdict)| *verdict == Verdict::Unknown).map(|(name, _)| name).collect()
}

#[test]
fn long_histories_of_lists_leave_few_levels_open() {
    use simulator::Isolation::{ReadCommitted, ReadUncommitted, Snapshot, StrictSerializable};
    const SESSIONS: [&str; 8] = [
        "monotonic-reads",
        "monotonic-writes",
        "read-your-writes",
        "writes-follow-reads",
        "PRAM",
        "causal",
        "sequential",
        "linearizable",
    ];
    let nothing: [&str; 0] = [];
    assert_eq!(left_open(StrictSerializable), nothing);
    assert_eq!(left_open(Snapshot), ["sequential", "linearizable"]);
    let views = ["monotonic-view", "monotonic-snapshot-read"];
    assert_eq!(left_open(ReadCommitted), [&views[..], &SESSIONS[..]].concat());
    assert_eq!(left_open(ReadUncommitted), SESSIONS);
}
