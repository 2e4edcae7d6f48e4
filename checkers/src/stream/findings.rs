//! Collects violations, and turns the first few of each kind into verified anomalies.

use std::collections::BTreeMap;

use deposed_history::History;

use super::explain::{explain, kind_of};
use super::verify::verify;
use super::violation::Violation;
use crate::{Analysis, Anomaly, AnomalyKind, Budget, Occurrences};

/// At most this many anomalies of one kind are listed; all are counted.
const LISTED_MAX: u64 = 8;

#[derive(Default)]
pub(super) struct Findings<'h> {
    listed: Vec<Violation<'h>>,
    counts: BTreeMap<AnomalyKind, u64>,
}

impl<'h> Findings<'h> {
    pub(super) fn add(&mut self, violation: Violation<'h>) {
        let count = self.counts.entry(kind_of(&violation)).or_default();
        *count += 1;
        if *count <= LISTED_MAX {
            self.listed.push(violation);
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    pub(super) fn add_to(
        mut self,
        mut analysis: Analysis,
        history: &History,
        budget: &Budget,
    ) -> Analysis {
        // A loss comes first, since it is the cause of most that comes with it.
        self.listed.sort_by_key(|violation| !kind_of(violation).is_loss());
        let anomalies =
            Vec::from_iter(self.listed.iter().map(|violation| explain(history, violation)));
        let is_verified = |anomaly: &Anomaly| {
            let index = anomalies.iter().position(|listed| listed == anomaly);
            index.is_some_and(|index| verify(history, &self.listed[index]))
        };
        analysis.anomalies.clone_from(&anomalies);
        let mut analysis = analysis.verified(history, budget, is_verified);
        self.counts.retain(|kind, _| analysis.anomalies.iter().any(|listed| listed.kind == *kind));
        analysis.anomaly_count = self.counts.values().sum();
        for (kind, count) in self.counts {
            analysis.summary += &format!("; {count} {kind}");
            analysis.figures.violations.insert(kind, Occurrences { count, ..Default::default() });
        }
        analysis.settled()
    }
}
