//! The effect of waived guarantees on a check and on its anomalies.

use std::collections::BTreeSet;

use deposed_history::History;

use crate::{Analysis, AnomalyKind, Budget, Checker, Consistency, Guarantee, Occurrences, Waived};

impl Consistency {
    /// Returns what remains of the level under some waivers. If reads may be stale, real time orders nothing.
    pub(crate) fn under(self, waived: &Waived) -> Self {
        match self {
            _ if !waived.contains(Guarantee::LinearizableReads) => self,
            Self::StrictSerializable => Self::Serializable,
            Self::StrongSnapshotIsolation => Self::SnapshotIsolation,
            _ => self,
        }
    }
}

impl Waived {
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
        let guarantee = if is_made_up { Guarantee::Integrity } else { kind.main_guarantee() };
        self.reason_for_all_of(guarantee)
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
            if !waived.weakens(kind.main_guarantee()) {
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
