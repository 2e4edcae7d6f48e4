//! Presents the stalls of progress for which the store is to blame as the anomalies of a checker.

use std::time::Duration;

use deposed_checkers::{Analysis, Anomaly, Budget, Checker, Guarantee};
use deposed_history::History;

use crate::Stall;
use crate::recovery::Recovery;

/// The checker for `no-progress`, `no-catch-up` and `never-quiet`.
pub(super) struct Violations {
    pub(super) recovery: Recovery,
    pub(super) bound: Duration,
}

impl Checker for Violations {
    fn name(&self) -> &str {
        "progress"
    }

    fn check(&self, _: &History, _: &Budget) -> Analysis {
        let violations = || self.recovery.stalls().filter(|(_, stall)| stall.doubt.is_none());
        let mut anomalies = Vec::new();
        for (subject, stall) in violations() {
            let times = violations().filter(|(other, _)| *other == subject).count();
            let recurrence = match times {
                1 => "An earlier run also had a stall of this kind".to_owned(),
                _ => format!("This happened {times} times in the run"),
            };
            let Stall { summary, mut sentences, witness, .. } = stall.clone();
            sentences.push(format!(
                "No fault began or ended meanwhile, the machines were not starved, and the store is \
                 allowed {} s. {recurrence}.",
                self.bound.as_secs()
            ));
            anomalies.push(Anomaly::new(subject.stall_kind(), summary, sentences, witness));
        }
        let summary = "the store repeatedly made no progress";
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, vec![]);
        analysis.about(Guarantee::Progress)
    }
}
