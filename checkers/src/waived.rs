//! The guarantees that are not promised in some part of a history, and what that makes of its anomalies.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::History;

use crate::{Analysis, AnomalyKind, Budget, Checker, Guarantee, Occurrences};

/// A set of guarantees that are not promised, each with the setting that says so.
///
/// A guarantee is also waived if it needs one that is. With `durability = "except power-loss"`, a read after
/// a power loss may miss a write, so neither `durability` nor `linearizable_reads` is judged there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waived {
    reasons: BTreeMap<Guarantee, &'static str>,
    /// The settings that a fault has turned off, for a checker that tells them apart within one guarantee.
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
            ChangeEvents, Convergence, CounterBounds, Durability, Fencing, Fifo, Isolation,
            LeaseExpiry, Linearizability, LinearizableReads, LogOrder, MutualExclusion, OneLeader,
            Progress, WritesOnce,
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
                LeaseExpiry,
            ],
            // The checks of transactions and counters go on, and ask less.
            "linearizable_reads" => &[LinearizableReads, LeaseExpiry],
            "lease" => &[MutualExclusion, OneLeader, LeaseExpiry],
            "mutex" => &[MutualExclusion],
            "fencing" => &[Fencing],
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

    /// Returns the setting that waives a guarantee, if one does. A key whose reads may be stale is not
    /// linearizable, although its writes still have to be.
    pub fn reason(&self, guarantee: Guarantee) -> Option<&'static str> {
        let own = self.reasons.get(&guarantee);
        match guarantee {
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

    /// Returns whether a fault has turned a setting off.
    pub(crate) fn has_lifted(&self, setting: &str) -> bool {
        self.lifted.contains(setting)
    }

    /// Returns whether writes alone still have to be linearizable.
    pub(crate) fn spares_writes(&self) -> bool {
        self.contains(Guarantee::LinearizableReads)
            && !self.reasons.contains_key(&Guarantee::Linearizability)
    }

    /// Returns whether a guarantee is waived, or its check asks less because reads may be stale.
    fn weakens(&self, guarantee: Guarantee) -> bool {
        let needs_fresh_reads =
            matches!(guarantee, Guarantee::Isolation | Guarantee::CounterBounds);
        self.contains(guarantee) || needs_fresh_reads && self.contains(Guarantee::LinearizableReads)
    }

    /// Returns the setting that waives an anomaly. Data that nobody wrote breaks `integrity` too, whatever
    /// else it breaks.
    fn reason_for(&self, kind: &AnomalyKind) -> Option<&'static str> {
        let is_made_up = kind.guarantees().contains(&Guarantee::Integrity);
        let guarantee = if is_made_up { Guarantee::Integrity } else { kind.guarantees()[0] };
        self.reasons.get(&guarantee).copied()
    }
}

impl Analysis {
    /// Turns the violations of waived guarantees into permitted anomalies, which are still counted.
    #[must_use]
    pub fn waive(mut self, waived: &Waived) -> Self {
        let mut changed = false;
        for kind in self.kinds() {
            let Some(reason) = waived.reason_for(&kind) else { continue };
            let count = self.count_of(&kind);
            let found = self.figures.violations.remove(&kind).unwrap_or_default();
            let examples = self.anomalies.extract_if(.., |anomaly| anomaly.kind == kind).collect();
            let permitted = Occurrences { count, examples, waived: Some(reason.into()), ..found };
            self.figures.permitted.insert(kind, permitted);
            self.anomaly_count = self.anomaly_count.saturating_sub(count);
            changed = true;
        }
        if changed { self.settled() } else { self }
    }

    /// Restores the violations that a check of an `earlier` part of the same history has found, where they
    /// were still promised. `waived` are the guarantees that were not promised for this check.
    #[must_use]
    pub fn with_violations_of(mut self, earlier: &Self, waived: &Waived) -> Self {
        let own = self.kinds();
        for kind in earlier.kinds() {
            if own.contains(&kind) {
                if let Some(later) =
                    self.figures.violations.get_mut(&kind).filter(|later| !later.breaks.is_empty())
                {
                    later
                        .breaks
                        .extend(earlier.broken_by(&kind).unwrap_or(kind.guarantees()[..1].into()));
                }
                continue;
            }
            if !waived.weakens(kind.guarantees()[0]) {
                continue;
            }
            let count = earlier.count_of(&kind);
            let examples = earlier.anomalies.iter().filter(|anomaly| anomaly.kind == kind);
            self.anomalies.extend(examples.cloned());
            self.anomaly_count += count;
            if let Some(later) = self.figures.permitted.get_mut(&kind) {
                later.count = later.count.saturating_sub(count);
                later.examples.retain(|example| !earlier.anomalies.contains(example));
            }
            let found = earlier.figures.violations.get(&kind).cloned().unwrap_or_default();
            self.figures.violations.insert(kind, Occurrences { count, ..found });
        }
        self.figures.permitted.retain(|_, later| later.count > 0);
        self.settled()
    }

    /// Returns the guarantees that the violations of one kind break, if their kind does not tell.
    pub fn broken_by(&self, kind: &AnomalyKind) -> Option<Vec<Guarantee>> {
        let breaks = &self.figures.violations.get(kind)?.breaks;
        (!breaks.is_empty()).then(|| breaks.iter().copied().collect())
    }

    /// Returns whether some anomaly would be a violation but for a waiver.
    pub(crate) fn has_waived_anomalies(&self) -> bool {
        self.figures.permitted.values().any(|found| found.waived.is_some())
    }

    /// Lists the kinds of its violations, in order.
    fn kinds(&self) -> Vec<AnomalyKind> {
        let mut seen = BTreeSet::new();
        let kinds = self.anomalies.iter().map(|anomaly| &anomaly.kind);
        kinds.filter(|&kind| seen.insert(kind)).cloned().collect()
    }

    /// Counts the violations of one kind. A checker that gives only a total has one kind, or lists them all.
    fn count_of(&self, kind: &AnomalyKind) -> u64 {
        let totals = &self.figures.violations;
        if let Some(found) = totals.get(kind) {
            return found.count;
        }
        let listed = self.anomalies.iter().filter(|anomaly| anomaly.kind == *kind).count() as u64;
        let has_total = |other: &AnomalyKind| other == kind || totals.contains_key(other);
        if self.kinds().iter().all(has_total) {
            let others: u64 = totals.values().map(|found| found.count).sum();
            return self.anomaly_count.saturating_sub(others).max(listed);
        }
        listed
    }
}

/// A checker with some guarantees waived.
pub(crate) struct Without<'a>(pub(crate) &'a dyn Checker, pub(crate) &'a Waived);

impl Checker for Without<'_> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.0.check_without(self.1, history, budget)
    }
}
