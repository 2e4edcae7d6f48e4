//! The wording of the table of guarantees.

use deposed_analysis::{GuaranteeResult, GuaranteeStatus};
use deposed_checkers::{AnomalyKind, Guarantee, Verdict};

use super::Report;
use super::headline::phrase;
use crate::text::{self, counted};

/// The consequence of a lock whose tokens nothing checks, as a clause.
pub(crate) const UNFENCED_LOCK: &str =
    "a holder that is paused beyond its lease may still write to a resource behind the lock";

impl Report<'_> {
    /// States a guarantee, with the consistency levels at which it was checked if it has any.
    pub(crate) fn guarantee_title(&self, guarantee: Guarantee) -> String {
        match guarantee {
            Guarantee::Isolation => {
                // A workload that reads from replicas checks less than the store declares.
                let checked =
                    self.analyses().filter_map(|analysis| analysis.details["consistency"].as_str());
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

    /// Describes what a result rests on: `5 challenges: 2 kill and 3 partition`.
    pub(crate) fn basis(&self, result: &GuaranteeResult) -> String {
        let GuaranteeResult { guarantee, status } = result;
        let has_locks = self.run.plan.workload.guarantees.contains(&Guarantee::MutualExclusion);
        let extent = |kinds: &[AnomalyKind]| {
            let first = |kind| self.findings.iter().find(|finding| finding.kind == kind);
            text::list(kinds.iter().filter_map(first).map(phrase))
        };
        match status {
            GuaranteeStatus::Held { challenges, .. } if challenges.is_empty() => {
                "without faults".into()
            }
            GuaranteeStatus::Held { challenges, missed } => {
                let total = challenges.values().map(Vec::len).sum::<usize>() as u64;
                let faults = challenges.iter().map(|(fault, ids)| format!("{} {fault}", ids.len()));
                let faults = text::list(faults);
                let basis = format!("{}: {faults}", counted(total, "challenge"));
                match text::list(missed.keys()) {
                    none if none.is_empty() => basis,
                    others => format!("{basis}; none by {others}"),
                }
            }
            GuaranteeStatus::NotChallenged { reason, .. } => reason.clone(),
            GuaranteeStatus::Waived { anomalies, from_ms: Some(_), challenges, is_undecided } => {
                let mut basis =
                    format!("not judged{}", self.probe_start(*guarantee).unwrap_or_default());
                if let before @ 1.. = challenges.values().map(Vec::len).sum::<usize>() {
                    basis +=
                        &format!("; held in {} before that", counted(before as u64, "challenge"));
                }
                if *is_undecided {
                    basis += "; what came after could not be checked in full";
                }
                if !anomalies.is_empty() {
                    basis += &format!("; {}", extent(anomalies));
                }
                basis
            }
            GuaranteeStatus::Waived { anomalies, .. } if anomalies.is_empty() => {
                let is_unfenced_lock = *guarantee == Guarantee::Fencing && has_locks;
                if is_unfenced_lock { UNFENCED_LOCK } else { "no anomaly was seen" }.into()
            }
            GuaranteeStatus::Violated { anomalies } | GuaranteeStatus::Waived { anomalies, .. } => {
                extent(anomalies)
            }
            GuaranteeStatus::NotTested { reason, advice: None, .. } => reason.clone(),
            GuaranteeStatus::NotTested { reason, advice: Some(advice), .. } => {
                format!("{reason}; {advice}")
            }
        }
    }
}

/// Returns the verdict whose color a result has, or `None` if it says nothing about the store.
pub(crate) fn color(status: &GuaranteeStatus) -> Option<Verdict> {
    match status {
        GuaranteeStatus::Waived { anomalies, .. } => {
            (!anomalies.is_empty()).then_some(Verdict::Unknown)
        }
        GuaranteeStatus::NotChallenged { .. }
        | GuaranteeStatus::NotTested { required: false, .. } => None,
        _ => Some(status.verdict()),
    }
}
