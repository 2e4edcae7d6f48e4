//! The rule for whether a finding has recurred in another run.

use deposed_history::CrashPoint;

use crate::{FindingRecord, RunSummary, Severity, Signature};

/// A finding to look for in other runs.
#[derive(Debug, Clone)]
pub struct Recurrence {
    signature: Signature,
    /// Whether it was a violation. A waived anomaly is then not the same thing.
    is_violation: bool,
    /// The only fault of the run that showed it, if that struck at a crash point.
    only_fault: Option<(String, CrashPoint)>,
}

impl Recurrence {
    /// Looks for the finding with a signature that the run `origin` had.
    pub fn of(signature: &Signature, origin: &RunSummary) -> Self {
        let mut own =
            origin.findings.iter().filter(|found| found.signature.has_symptom_of(signature));
        let is_violation = own.any(FindingRecord::is_violation);
        Self { signature: signature.clone(), is_violation, only_fault: only_fault(origin) }
    }

    /// Returns whether one finding of a run is the same: it has the same symptom. After the same single fault
    /// at the same crash point, the message may differ, because it can depend on the bytes that were left.
    pub fn is_same(&self, found: &FindingRecord, run: &RunSummary) -> bool {
        let counts =
            found.is_violation() || found.severity == Severity::Waived && !self.is_violation;
        let has_same_cause = self.signature.anomaly == found.signature.anomaly
            && self.only_fault.is_some()
            && self.only_fault == only_fault(run);
        counts && (self.signature.has_symptom_of(&found.signature) || has_same_cause)
    }

    /// Returns whether the finding recurred in a run, or `None` if that was too inconclusive to tell.
    pub fn in_run(&self, run: &RunSummary) -> Option<bool> {
        let has_recurred = run.findings.iter().any(|found| self.is_same(found, run));
        (has_recurred || run.is_conclusive(Some(self.signature.guarantee())))
            .then_some(has_recurred)
    }
}

fn only_fault(run: &RunSummary) -> Option<(String, CrashPoint)> {
    match Vec::from_iter(run.applied())[..] {
        [only] => Some((only.fault.clone(), only.point()?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::Guarantee;

    use super::*;
    use crate::Gap;

    fn run(findings: &[(&str, Severity)]) -> RunSummary {
        let record = |&(anomaly, severity): &(&str, Severity)| {
            FindingRecord::new(Signature::new("toy", anomaly), severity)
        };
        RunSummary {
            complete: true,
            findings: findings.iter().map(record).collect(),
            ..RunSummary::default()
        }
    }

    #[test]
    fn only_a_run_that_could_have_shown_a_finding_counts_as_a_miss() {
        let origin = run(&[("no-recovery", Severity::Violation)]);
        let wanted = Recurrence::of(&origin.findings[0].signature, &origin);
        let with_gap =
            |guarantee| RunSummary { gaps: vec![Gap::new("too little").of(guarantee)], ..run(&[]) };
        assert_eq!(wanted.in_run(&RunSummary { complete: false, ..origin.clone() }), Some(true));
        assert_eq!(wanted.in_run(&run(&[("no-recovery", Severity::Waived)])), Some(false));
        assert_eq!(wanted.in_run(&with_gap(Guarantee::Fencing)), Some(false));
        assert_eq!(wanted.in_run(&with_gap(Guarantee::Recovery)), None);
        assert_eq!(wanted.in_run(&RunSummary::default()), None);
    }
}
