//! The symptoms by which [findings](super::findings) are grouped, and which may follow from which.
//!
//! A register that returns an old value may have lost a write, applied an old one again, or served a
//! stale read. A log or a set keeps every value, so its checker tells those three apart. So a loss
//! takes in the stale reads of its own registers, but none that such a checker has named.

use std::collections::BTreeSet;

use deposed_analysis::validation::Column;
use deposed_analysis::{FindingRecord, Impact};
use deposed_checkers::Guarantee::{self, *};
use deposed_core::FaultFamily;

use super::findings::FindingGroup;
use super::store::Store;
use crate::campaign::trial::Record;

/// The guarantees by the distance of their violations from a cause. Among the operations of one
/// workload, a violation may follow from one in an earlier row: a store that has lost data serves stale
/// reads too, but a stale read explains no loss.
const ROWS: &[&[Guarantee]] = &[
    &[WritesOnce],
    &[Durability],
    &[Convergence, OneLeader],
    &[LinearizableReads, Integrity],
    &[
        Linearizability,
        Isolation,
        CounterBounds,
        Fifo,
        Guarantee::LogOrder,
        ChangeEvents,
        Delivery,
        MutualExclusion,
        LeaseExpiry,
    ],
    &[Fencing, ZombieFencing],
];

/// Returns whether a violation of a trial is a loss, a duplicate or a stale read that cannot be one of the other two.
pub(super) fn is_exact(violation: &FindingRecord, record: &Record, store: &Store) -> bool {
    let name = record.workload_of(violation);
    let mut workloads = store.workloads.iter();
    match violation.signature.guarantee() {
        WritesOnce => true,
        Durability | LinearizableReads => {
            workloads.any(|workload| Some(&workload.name) == name && workload.keeps_values)
        }
        _ => false,
    }
}

impl FindingGroup<'_> {
    /// Returns a key that puts a cause before its consequences.
    pub(super) fn rank(&self) -> Option<usize> {
        ROWS.iter().position(|row| row.contains(&self.guarantee()))
    }

    /// Whether another is the same symptom, or may follow from this one: it breaks the same guarantee,
    /// or shows in the same operations. `is_beside` says whether the other's trial has this symptom too.
    pub(super) fn accounts_for(&self, other: &Self, is_beside: bool) -> bool {
        if self.is_like(other) {
            return true;
        }
        let Some((own, others)) = self.rank().zip(other.rank()) else { return false };
        let is_same_operations = self.workload().is_some() && self.workload() == other.workload();
        // Had this been the cause of an exact symptom, that symptom's checker would have named it.
        let is_ruled_out = other.is_exact && !(self.guarantee() == Durability && is_beside);
        let follows = is_same_operations && own < others && !is_ruled_out;
        self.main.impact == Impact::Safety && (self.guarantee() == other.guarantee() || follows)
    }

    /// Whether another is the same symptom.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.main.signature.has_symptom_of(&other.main.signature)
    }

    /// Returns a key that puts milder faults first.
    pub(super) fn harshness_of(columns: BTreeSet<Column>) -> (usize, Option<Harshness>) {
        (columns.len(), columns.into_iter().filter_map(Harshness::of).max())
    }

    /// Whether `faults` include the family that this symptom needs, or a harsher one with its effects.
    ///
    /// A pause delays a node's messages as a partition does, and so does a crash. So it is no news if
    /// a write that is repeated under partitions is repeated after a crash too. But a crash also
    /// destroys state, which is a cause of its own for anything that may be a loss.
    pub(super) fn is_met_by(&self, need: Column, faults: &BTreeSet<Column>) -> bool {
        let may_be_loss = self.may_be_loss();
        let includes = |fault: Column| match (Harshness::of(fault), Harshness::of(need)) {
            (Some(fault), Some(need)) => fault > need && (fault < Harshness::Crash || !may_be_loss),
            _ => false,
        };
        faults.iter().any(|&fault| fault == need || includes(fault))
    }

    /// Whether this symptom may be a loss of state, and a family of faults does more to that than a crash.
    pub(super) fn may_be_loss_from(&self, family: FaultFamily) -> bool {
        self.may_be_loss() && Harshness::of(Column::Family(family)) == Some(Harshness::CrashAndMore)
    }

    fn may_be_loss(&self) -> bool {
        !self.is_exact || self.guarantee() == Durability
    }

    fn guarantee(&self) -> Guarantee {
        self.main.signature.guarantee()
    }
}

/// The levels of a fault's effect on a node. Each includes the effects of those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Harshness {
    LateMessages,
    NoMessages,
    Stall,
    Crash,
    CrashAndMore,
}

impl Harshness {
    fn of(column: Column) -> Option<Self> {
        use FaultFamily::*;
        match column {
            Column::Family(Packets) => Some(Self::LateMessages),
            Column::Family(Partition) => Some(Self::NoMessages),
            Column::Family(Pause) => Some(Self::Stall),
            Column::Family(Crash) => Some(Self::Crash),
            Column::Family(PowerLoss | Disk | Damage | Membership | Upgrade | Storm)
            | Column::CrashPoints => Some(Self::CrashAndMore),
            Column::Family(Clock | Suspend | Clients | ControlPlane | Operation | Other)
            | Column::NoFaults
            | Column::Mixes => None,
        }
    }
}
