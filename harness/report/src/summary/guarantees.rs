//! The wording of the table of guarantees.

use deposed_analysis::{GuaranteeResult, Standing};
use deposed_checkers::{AnomalyKind, Guarantee, Verdict};

use super::Report;
use super::headline::phrase;
use crate::text::{self, count, counted};

impl Report<'_> {
    /// States a guarantee, with the consistency levels at which it was checked if it has any.
    pub(crate) fn guarantee_title(&self, guarantee: Guarantee) -> String {
        match guarantee {
            Guarantee::Isolation => {
                // A workload that reads from replicas checks less than the store declares.
                let checked = self.analyses().filter_map(|it| it.details["consistency"].as_str());
                let mut levels = std::collections::BTreeSet::from_iter(checked);
                let declared = self.run.plan.system.guarantees.level().as_str();
                let level = match (levels.remove(declared), levels.first()) {
                    (true, Some(other)) => format!("{declared}; {other} on replicas"),
                    (false, Some(other)) => (*other).to_owned(),
                    (_, None) => declared.to_owned(),
                };
                format!("{} ({level})", guarantee.title())
            }
            _ => guarantee.title().into(),
        }
    }

    /// Describes what a result rests on: `1,204 reads; faults: 2 kill and 3 partition`.
    pub(crate) fn basis(
        &self,
        GuaranteeResult { guarantee, standing }: &GuaranteeResult,
    ) -> String {
        let extent = |kinds: &[AnomalyKind]| {
            let first = |kind| self.findings.iter().find(|finding| finding.kind == kind);
            text::list(&Vec::from_iter(kinds.iter().filter_map(first).map(phrase)))
        };
        match standing {
            Standing::Held { operations, faults, .. } => {
                let faults = faults.iter().map(|(fault, n)| format!("{} {fault}", count(*n)));
                let faults = match text::list(&Vec::from_iter(faults)) {
                    none if none.is_empty() => "no fault".into(),
                    faults => format!("faults: {faults}"),
                };
                format!("{}; {faults}", counted(*operations, unit(*guarantee)))
            }
            Standing::Waived { anomalies } if anomalies.is_empty() => "no anomaly was seen".into(),
            Standing::Violated { anomalies } | Standing::Waived { anomalies } => extent(anomalies),
            Standing::NotTested { reason, advice: None, .. } => reason.clone(),
            Standing::NotTested { reason, advice: Some(advice), .. } => {
                format!("{reason}; {advice}")
            }
        }
    }
}

/// Returns the verdict whose color a result has, or `None` if it says nothing about the store.
pub(crate) fn color(standing: &Standing) -> Option<Verdict> {
    match standing {
        Standing::Waived { anomalies } => (!anomalies.is_empty()).then_some(Verdict::Unknown),
        Standing::NotTested { required: false, .. } => None,
        _ => Some(standing.verdict()),
    }
}

/// Names the operations that test a guarantee.
const fn unit(guarantee: Guarantee) -> &'static str {
    match guarantee {
        Guarantee::Durability | Guarantee::WritesOnce | Guarantee::OneLeader => "write",
        Guarantee::Progress => "write",
        Guarantee::Fencing => "stale write",
        Guarantee::LinearizableReads | Guarantee::CounterBounds => "read",
        Guarantee::Convergence => "compared answer",
        Guarantee::Recovery => "final operation",
        Guarantee::Isolation => "transaction",
        Guarantee::MutualExclusion => "lock request",
        Guarantee::LeaseExpiry => "lease",
        _ => "operation",
    }
}
