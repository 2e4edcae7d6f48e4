//! The report on a comparison: which design, and at what price?

mod headline;
pub(crate) mod wording;

use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_analysis::comparison::{Comparison, TypicalRun};
use deposed_core::plan::Plan;
use serde::{Deserialize, Serialize};

use crate::text::{VERDICT_SENTENCES_MAX, paragraph, with_full_stop};

/// The schema version of `comparison.json` that this build writes.
pub const COMPARISON_SCHEMA: u32 = 1;

/// The content of `comparison.json`. Every output format is a method.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComparisonReport {
    /// The schema version: [`COMPARISON_SCHEMA`].
    pub schema: u32,
    /// The version of deposed.
    pub deposed: String,
    /// The start of the comparison.
    pub started: DateTime<Utc>,
    /// The time that it took, in seconds.
    pub elapsed_seconds: u64,
    /// The names of the hosts of the first cluster. Empty for temporary labs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The reason why it has not run to its end.
    pub interrupted: Option<String>,
    /// The results.
    #[serde(flatten)]
    pub comparison: Comparison,
}

impl ComparisonReport {
    /// Creates the report on a comparison whose first design has this plan.
    pub fn new(
        comparison: Comparison,
        plan: &Plan,
        elapsed: Duration,
        interrupted: Option<String>,
    ) -> Self {
        let hosts = plan.cluster.nodes.iter().filter(|_| !plan.cluster.is_embedded());
        Self {
            schema: COMPARISON_SCHEMA,
            deposed: plan.deposed.clone(),
            started: plan.created,
            elapsed_seconds: elapsed.as_secs(),
            hosts: hosts.map(|node| node.name.to_string()).collect(),
            interrupted,
            comparison,
        }
    }

    /// Returns the numbers of the trials whose timelines the page shows.
    pub fn shown_trials(&self) -> Vec<usize> {
        self.shown_runs().map(|run| run.trial).collect()
    }

    /// A table of protections has too many designs for all timelines, so it shows those that differ.
    pub(crate) fn shown_runs(&self) -> impl Iterator<Item = &TypicalRun> {
        let comparison = &self.comparison;
        let differences = comparison.differences();
        comparison.typical_runs.iter().filter(move |run| {
            let differs = differences.iter().any(|(row, sample)| {
                let reference = comparison.layout.designs[sample.design].reference;
                row.experiment == run.experiment
                    && (sample.design == run.design || reference == Some(run.design))
            });
            differs || comparison.layout.protections.is_empty()
        })
    }

    /// Renders what differs or, for a table of protections, what each one does, and then the verdict.
    pub fn terminal(&self) -> String {
        let mut text = String::new();
        if self.comparison.layout.protections.is_empty() {
            for (label, sentence) in self.findings() {
                text += &paragraph(label, &sentence);
            }
            for sentence in self.timer_sentences() {
                text += &paragraph("timers", &sentence);
            }
        }
        for protection in &self.comparison.layout.protections {
            for (position, sentence) in
                self.protection_sentences(&protection.name).iter().enumerate()
            {
                text += &paragraph(if position == 0 { "protects" } else { "" }, sentence);
            }
        }
        let mut verdict = vec![with_full_stop(&self.title())];
        verdict.extend(self.caveats().into_iter().take(VERDICT_SENTENCES_MAX - 1));
        text + &paragraph("result", &verdict.join(" "))
    }
}
