//! The consistency levels of transactions, and the anomalies that violate them.
//!
//! Names and implications follow Elle (Kingsbury & Alvaro, VLDB 2020), so results are directly
//! comparable. The additions are `garbage-read`, a read of a value that was never written, `missed-own-write`,
//! which Elle counts as `internal` although Adya's model allows it at no level, and `G-cursor`,
//! `OTV`, `fractured-read`, `missed-session-write`, `non-monotonic-read` and `causality-violation`, which are
//! searched for only at the levels that they define. A cycle without the suffix `-item` may have an
//! anti-dependency on a predicate read.
//!
//! An anomaly rules out the levels listed with it in [`ANOMALIES`], and every level that implies one
//! of those. For example, repeatable read forbids `G2-item` and serializability implies repeatable
//! read, so a `G2-item` rules out serializability.

use std::collections::BTreeSet;

/// A consistency level of transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Display, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Consistency {
    /// Adya's PL-1: the writes of transactions do not interleave.
    ReadUncommitted,
    /// Adya's PL-2: reads also return only committed data.
    ReadCommitted,
    /// Adya's PL-CS: no write comes between a transaction's read of a key and its own write of it.
    CursorStability,
    /// Once a transaction has read one write of another, it sees all of them.
    MonotonicAtomicView,
    /// A transaction sees all writes of another, or none.
    ReadAtomic,
    /// Read committed, and a transaction sees and overwrites the earlier writes of its process.
    ReadYourWrites,
    /// Read committed, and no transaction reads an older version of a key than its process has read before.
    MonotonicReads,
    /// Read atomic, and a transaction sees every write that leads to it through reads and processes.
    Causal,
    /// Adya's PL-2.99: serializability, except for predicate reads.
    RepeatableRead,
    /// Transactions read from a snapshot, and the writers of a key do not overlap.
    SnapshotIsolation,
    /// Snapshot isolation in which a transaction sees the earlier ones of its process.
    StrongSessionSnapshotIsolation,
    /// Snapshot isolation in which a transaction sees all that completed before it began.
    StrongSnapshotIsolation,
    /// Transactions appear to run one at a time.
    Serializable,
    /// Serializability in an order that keeps that of each process.
    StrongSessionSerializable,
    /// Serializability in an order that respects real time.
    #[default]
    StrictSerializable,
}

use Consistency::{
    Causal, CursorStability, MonotonicAtomicView, MonotonicReads, ReadAtomic, ReadCommitted,
    ReadUncommitted, ReadYourWrites, RepeatableRead, Serializable, SnapshotIsolation,
    StrictSerializable, StrongSessionSerializable, StrongSessionSnapshotIsolation,
    StrongSnapshotIsolation,
};
use strum::{Display, IntoStaticStr, VariantArray};

/// The error for an unrecognized consistency level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown consistency level {name:?}; expected one of: {}", Consistency::ALL.map(Consistency::as_str).join(", "))]
pub struct UnknownLevel {
    /// The unrecognized name.
    pub name: String,
}

/// Each anomaly with the weakest levels that forbid it, most severe first.
const ANOMALIES: &[(&str, &[Consistency])] = &[
    ("garbage-read", &[ReadUncommitted]),
    ("duplicate-elements", &[ReadUncommitted]),
    ("cyclic-versions", &[ReadUncommitted]),
    ("G0", &[ReadUncommitted]),
    ("missed-own-write", &[ReadUncommitted]),
    ("dirty-update", &[ReadCommitted]),
    ("incompatible-order", &[ReadCommitted]),
    ("G1a", &[ReadCommitted]),
    ("G1b", &[ReadCommitted]),
    ("future-read", &[ReadCommitted]),
    ("G1c", &[ReadCommitted]),
    ("internal", &[ReadAtomic]),
    ("lost-update", &[CursorStability]),
    ("G-cursor", &[CursorStability]),
    ("OTV", &[MonotonicAtomicView]),
    ("fractured-read", &[ReadAtomic]),
    ("missed-session-write", &[ReadYourWrites]),
    ("non-monotonic-read", &[MonotonicReads]),
    ("G-single-item", &[RepeatableRead, SnapshotIsolation]),
    ("G-nonadjacent-item", &[RepeatableRead, SnapshotIsolation]),
    ("G2-item", &[RepeatableRead]),
    ("phantom-read", &[Causal, SnapshotIsolation]),
    ("G-single", &[SnapshotIsolation]),
    ("G-nonadjacent", &[SnapshotIsolation]),
    ("G2", &[Serializable]),
    ("G0-process", &[Causal]),
    ("G1c-process", &[Causal]),
    ("causality-violation", &[Causal]),
    ("G-single-item-process", &[StrongSessionSnapshotIsolation]),
    ("G-nonadjacent-item-process", &[StrongSessionSnapshotIsolation]),
    ("G2-item-process", &[StrongSessionSerializable]),
    ("G-single-process", &[StrongSessionSnapshotIsolation]),
    ("G-nonadjacent-process", &[StrongSessionSnapshotIsolation]),
    ("G2-process", &[StrongSessionSerializable]),
    ("G0-realtime", &[StrongSnapshotIsolation]),
    ("G1c-realtime", &[StrongSnapshotIsolation]),
    ("G-single-item-realtime", &[StrongSnapshotIsolation]),
    ("G-nonadjacent-item-realtime", &[StrongSnapshotIsolation]),
    ("G2-item-realtime", &[StrictSerializable]),
    ("G-single-realtime", &[StrongSnapshotIsolation]),
    ("G-nonadjacent-realtime", &[StrongSnapshotIsolation]),
    ("G2-realtime", &[StrictSerializable]),
    ("PL-SI-cycle-exists", &[SnapshotIsolation]),
    ("PL-2.99-cycle-exists", &[RepeatableRead]),
    ("PL-3-cycle-exists", &[Serializable]),
    ("strong-session-snapshot-isolation-cycle-exists", &[StrongSessionSnapshotIsolation]),
    ("strong-session-serializable-cycle-exists", &[StrongSessionSerializable]),
    ("strong-snapshot-isolation-cycle-exists", &[StrongSnapshotIsolation]),
    ("PL-SS-cycle-exists", &[StrictSerializable]),
];

/// Other names of levels: Adya's, and Elle's for strict serializability.
const ALIASES: [(&str, Consistency); 8] = [
    ("PL-1", ReadUncommitted),
    ("PL-2", ReadCommitted),
    ("PL-CS", CursorStability),
    ("PL-2.99", RepeatableRead),
    ("PL-SI", SnapshotIsolation),
    ("PL-3", Serializable),
    ("PL-SS", StrictSerializable),
    ("strong-serializable", StrictSerializable),
];

impl Consistency {
    /// Every level. None implies a later one.
    pub const ALL: [Self; 15] = *Self::VARIANTS.as_array().expect("one for each variant");

    /// Parses the name of a level, or Adya's name for it, such as `PL-2`.
    ///
    /// # Errors
    /// [`UnknownLevel`] if no level has the name. Its message lists the levels.
    pub fn parse(name: &str) -> Result<Self, UnknownLevel> {
        let mut names = Self::ALL.map(|level| (level.as_str(), level)).into_iter().chain(ALIASES);
        let level = names.find(|&(known, _)| known == name).map(|(_, level)| level);
        level.ok_or_else(|| UnknownLevel { name: name.to_owned() })
    }

    /// The level's name, such as `snapshot-isolation`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether every history that satisfies this level also satisfies `weaker`.
    pub fn implies(self, weaker: Self) -> bool {
        let next_weaker: &[Self] = match self {
            ReadUncommitted => &[],
            ReadCommitted => &[ReadUncommitted],
            CursorStability | MonotonicAtomicView | ReadYourWrites | MonotonicReads => {
                &[ReadCommitted]
            }
            Causal => &[ReadAtomic, ReadYourWrites, MonotonicReads],
            ReadAtomic => &[MonotonicAtomicView],
            RepeatableRead => &[CursorStability, MonotonicAtomicView],
            SnapshotIsolation => &[CursorStability, ReadAtomic],
            StrongSessionSnapshotIsolation => &[SnapshotIsolation, Causal],
            StrongSnapshotIsolation => &[StrongSessionSnapshotIsolation],
            Serializable => &[RepeatableRead, SnapshotIsolation],
            StrongSessionSerializable => &[Serializable, StrongSessionSnapshotIsolation],
            StrictSerializable => &[StrongSessionSerializable, StrongSnapshotIsolation],
        };
        self == weaker || next_weaker.iter().any(|next| next.implies(weaker))
    }

    /// Whether reads may return what has not been committed.
    pub(crate) fn allows_dirty_reads(self) -> bool {
        self == ReadUncommitted
    }

    /// Whether the level also constrains the rows that a predicate read did not return.
    pub(crate) fn covers_predicates(self) -> bool {
        [ReadYourWrites, MonotonicReads, SnapshotIsolation].iter().any(|&level| self.implies(level))
    }

    /// Whether an anomaly of that name rules this level out.
    pub fn is_ruled_out_by(self, anomaly: &str) -> bool {
        let row = ANOMALIES.iter().find(|(name, _)| *name == anomaly);
        row.is_some_and(|(_, weakest)| weakest.iter().any(|&level| self.implies(level)))
    }
}

/// The levels that a set of anomalies rules out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Boundary {
    /// The weakest levels that do not hold.
    pub(crate) not: BTreeSet<&'static str>,
    /// The stronger ones, which therefore do not hold either.
    pub(crate) also_not: BTreeSet<&'static str>,
}

/// Computes the levels that the named anomalies rule out.
pub(crate) fn boundary(anomalies: &[&str]) -> Boundary {
    let mut ruled_out = Consistency::ALL.to_vec();
    ruled_out.retain(|level| anomalies.iter().any(|name| level.is_ruled_out_by(name)));
    let mut boundary = Boundary::default();
    for (at, level) in ruled_out.iter().enumerate() {
        let has_weaker = ruled_out[..at].iter().any(|&other| level.implies(other));
        let side = if has_weaker { &mut boundary.also_not } else { &mut boundary.not };
        side.insert(level.as_str());
    }
    boundary
}

/// Returns the table's copy of an anomaly's name, if transactions can show that anomaly.
pub(crate) fn anomaly_named(name: &str) -> Option<&'static str> {
    ANOMALIES.iter().map(|(name, _)| *name).chain(["long-fork"]).find(|&known| known == name)
}

/// An anomaly's rank, where 0 is the most severe.
pub(crate) fn severity(anomaly: &str) -> usize {
    ANOMALIES.iter().position(|(name, _)| *name == anomaly).unwrap_or(ANOMALIES.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_parsed_from_their_names() {
        for level in Consistency::ALL {
            assert_eq!(Consistency::parse(level.as_str()), Ok(level));
        }
        assert_eq!(Consistency::parse("strong-serializable"), Ok(StrictSerializable));
        assert_eq!(Consistency::parse("PL-2.99"), Ok(RepeatableRead));
    }

    #[test]
    fn an_unknown_level_is_refused_with_the_list_of_levels() {
        for name in ["serialisable", "eventual"] {
            let message = Consistency::parse(name).unwrap_err().to_string();
            let (problem, list) = message.split_once("; expected one of: ").unwrap();
            assert!(problem.contains(&format!("{name:?}")), "{message}");
            assert!(list.split(", ").eq(Consistency::ALL.map(Consistency::as_str)), "{message}");
        }
    }

    /// The classic cases: write skew rules out repeatable read but not snapshot isolation, and so
    /// on.
    #[test]
    fn anomalies_rule_out_levels() {
        let skew = boundary(&["G2-item"]);
        assert_eq!(skew.not, BTreeSet::from(["repeatable-read"]));
        assert!(skew.also_not.contains("serializable"));
        assert!(!skew.also_not.contains("snapshot-isolation"));
        assert_eq!(boundary(&["G0"]).not, BTreeSet::from(["read-uncommitted"]));
        assert_eq!(boundary(&["G1b"]).not, BTreeSet::from(["read-committed"]));
        for anomaly in ["G-single-item", "G-nonadjacent-item"] {
            let weakest = BTreeSet::from(["repeatable-read", "snapshot-isolation"]);
            assert_eq!(boundary(&[anomaly]).not, weakest);
        }
        assert_eq!(boundary(&["G2-item-realtime"]).not, BTreeSet::from(["strict-serializable"]));
        assert_eq!(boundary(&[]), Boundary::default());
        assert!(StrongSnapshotIsolation.is_ruled_out_by("G-single-item-realtime"));
        assert!(!StrongSessionSnapshotIsolation.is_ruled_out_by("G-single-item-realtime"));
    }

    #[test]
    fn the_default_implies_all_levels_and_none_implies_a_later_one() {
        for (at, level) in Consistency::ALL.into_iter().enumerate() {
            assert!(Consistency::default().implies(level), "{level}");
            assert!(!Consistency::ALL[at + 1..].iter().any(|&later| level.implies(later)));
        }
    }
}
