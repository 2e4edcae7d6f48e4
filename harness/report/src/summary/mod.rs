//! The wording that all formats share: headlines, explanations, settings and witnesses.

mod advice;
pub(crate) mod assumptions;
mod caveats;
pub(crate) mod glossary;
pub(crate) mod guarantees;
pub(crate) mod headline;
pub(crate) mod journal;
pub(crate) mod settings;
pub(crate) mod story;
mod upgrade;
pub(crate) mod witness;

use std::ops::Deref;

use deposed_analysis::{Assessment, LogExcerpt, Results};
use serde::Deserialize;

/// The report on one run: its assessment, to which it dereferences, and further material to show.
/// Every output format is a method.
#[derive(Debug)]
pub struct Report<'a> {
    /// The verdict, findings and measurements.
    pub assessment: Assessment<'a>,
    /// Excerpts from the nodes' logs.
    pub logs: &'a [LogExcerpt],
    /// The lines of those logs within [`Self::story_window`] that tell of a step of a failover.
    pub milestones: &'a [LogExcerpt],
    /// The result of `deposed shrink`, if it was run.
    pub shrink: Option<&'a ShrinkSummary>,
}

/// The fields of `shrink.json` that a report shows.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ShrinkSummary {
    /// The result in one sentence, with the measured reproduction rate.
    pub summary: String,
    /// The command that runs the minimal plan, if the finding recurred.
    pub command: Option<String>,
}

impl Report<'_> {
    /// Returns the content of `results.json`.
    pub fn results(&self) -> Results {
        self.assessment.to_results(self.title(), self.headline(), self.logs.to_vec())
    }
}

impl<'a> Deref for Report<'a> {
    type Target = Assessment<'a>;

    fn deref(&self) -> &Self::Target {
        &self.assessment
    }
}
