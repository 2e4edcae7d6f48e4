//! The guarantees that are not promised in some part of a history.

use std::collections::{BTreeMap, BTreeSet};

use super::Guarantee;

/// The promise of linearizable reads beyond regular ones: a read sees whatever an earlier read has seen.
pub(super) const ORDER_OF_READS: &str = "order_of_reads";

/// A set of guarantees that are not promised, each with the setting that says so.
///
/// A guarantee is also waived if it needs one that is. With `durability = "except power-loss"`, a read after
/// a power loss may miss a write, so neither `durability` nor `linearizable_reads` is judged there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waived {
    reasons: BTreeMap<Guarantee, &'static str>,
    /// The settings that are turned off, for a checker that tells them apart within one guarantee.
    lifted: BTreeSet<&'static str>,
}

impl Waived {
    /// Waives one guarantee for a reason, unless it is waived already.
    pub fn insert(&mut self, guarantee: Guarantee, reason: &'static str) {
        self.reasons.entry(guarantee).or_insert(reason);
    }

    /// Waives what a setting promises, and every guarantee that needs that.
    pub(crate) fn lift(&mut self, setting: &'static str, reason: &'static str) {
        use Guarantee::{
            ChangeEvents, Convergence, CounterBounds, Delivery, Durability, Fencing, Fifo,
            Isolation, LeaseExpiry, Linearizability, LinearizableReads, LogOrder, MutualExclusion,
            OneLeader, Progress, WritesOnce, ZombieFencing,
        };
        let guarantees: &[Guarantee] = match setting {
            // Locks and tokens have settings of their own, since a store may keep them and lose other writes.
            "durability" => &[
                Durability,
                LinearizableReads,
                Linearizability,
                Isolation,
                WritesOnce,
                Fifo,
                LogOrder,
                CounterBounds,
                ChangeEvents,
                Delivery,
                ZombieFencing,
                LeaseExpiry,
            ],
            // The checks of transactions and counters go on, and ask less.
            "linearizable_reads" => &[LinearizableReads, LeaseExpiry],
            "lease" => &[MutualExclusion, OneLeader, LeaseExpiry],
            "mutex" => &[MutualExclusion],
            "fencing" => &[Fencing, ZombieFencing],
            "isolation" => &[Isolation],
            "writes_once" => &[WritesOnce],
            "convergence" => &[Convergence],
            "progress" => &[Progress],
            _ => &[],
        };
        self.lifted.insert(setting);
        for &guarantee in guarantees {
            self.insert(guarantee, reason);
        }
    }

    /// Returns what is no longer promised once more was lost than a setting tolerates. Even then a store must neither
    /// crash nor make data up.
    pub fn beyond(setting: &'static str) -> Self {
        Self::all_but(&[Guarantee::NoCrash, Guarantee::Integrity], setting)
    }

    /// Waives every guarantee but some.
    pub(crate) fn all_but(kept: &[Guarantee], reason: &'static str) -> Self {
        let mut waived = Self { lifted: ["mutex", "lease"].into(), ..Self::default() };
        for guarantee in Guarantee::ALL.into_iter().filter(|guarantee| !kept.contains(guarantee)) {
            waived.insert(guarantee, reason);
        }
        waived.lifted.insert("fencing");
        waived
    }

    /// Adds the waivers of another set. A guarantee keeps its first reason.
    pub fn extend(&mut self, other: &Self) {
        for (&guarantee, &reason) in &other.reasons {
            self.insert(guarantee, reason);
        }
        self.lifted.extend(&other.lifted);
    }

    /// Returns the setting that waives a guarantee, if one does. A key whose reads may be stale, or are only
    /// regular, is not linearizable, although its writes still have to be.
    pub fn reason(&self, guarantee: Guarantee) -> Option<&'static str> {
        let own = self.reasons.get(&guarantee);
        match guarantee {
            Guarantee::Linearizability if self.has_regular_reads() => {
                own.or(Some(&"linearizable_reads"))
            }
            Guarantee::Linearizability => own.or(self.reasons.get(&Guarantee::LinearizableReads)),
            _ => own,
        }
        .copied()
    }

    /// Returns whether a guarantee is waived.
    pub fn contains(&self, guarantee: Guarantee) -> bool {
        self.reason(guarantee).is_some()
    }

    /// Lists the guarantees that are waived.
    pub fn guarantees(&self) -> impl Iterator<Item = Guarantee> + '_ {
        Guarantee::ALL.into_iter().filter(|&guarantee| self.contains(guarantee))
    }

    /// Returns whether a setting is turned off.
    pub(crate) fn has_lifted(&self, setting: &str) -> bool {
        self.lifted.contains(setting)
    }

    /// Returns whether a read may miss an unfinished write that an earlier read has seen, even if it is not stale.
    pub(crate) fn has_regular_reads(&self) -> bool {
        self.has_lifted(ORDER_OF_READS)
    }

    fn has_weak_reads(&self) -> bool {
        self.has_regular_reads() || self.contains(Guarantee::LinearizableReads)
    }

    /// Returns whether a read may return an unacknowledged write that is rolled back later.
    pub fn permits_uncommitted_reads(&self) -> bool {
        self.has_lifted("committed_reads") && self.has_weak_reads()
    }

    /// Returns the waivers for a checker whose only anomaly of linearizability is `rolled-back-read`. Such a write
    /// has been lost like any other, although it was not acknowledged.
    pub(crate) fn for_rolled_back_reads(&self) -> Self {
        let mut waived = self.clone();
        if let Some(reason) = self.reason(Guarantee::Durability) {
            waived.insert(Guarantee::Linearizability, reason);
        } else if self.permits_uncommitted_reads() {
            waived.insert(Guarantee::Linearizability, "committed_reads");
        }
        waived
    }

    /// Returns whether writes alone still have to be linearizable.
    pub(crate) fn spares_writes(&self) -> bool {
        self.has_weak_reads() && !self.reasons.contains_key(&Guarantee::Linearizability)
    }

    /// Returns the setting that waives all of a guarantee, so that no weaker check remains.
    pub(crate) fn reason_for_all_of(&self, guarantee: Guarantee) -> Option<&'static str> {
        self.reasons.get(&guarantee).copied()
    }
}
