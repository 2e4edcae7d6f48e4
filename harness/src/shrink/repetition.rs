//! `deposed run --repeat`: measures how often a finding recurs.

use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_analysis::{FindingRecord, HitRate, Recurrence, RunSummary, Signature};
use serde::{Deserialize, Serialize};

use super::{in_words, is_same_test, prepare, run_and_list};
use crate::Failure;
use crate::campaign::Engine;
use crate::campaign::dir::CampaignDir;
use crate::campaign::strategy::{Assignment, Clock, Kind, Records, Strategy};
use crate::campaign::trial::{Purpose, Record, Trial};
use crate::plan::{Design, Plan};

/// The strategy that runs one plan a number of times.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Repetition {
    pub(crate) schema: u32,
    pub(crate) plan: Plan,
    /// The finding to look for. Without one, any violation counts.
    pub(crate) finding: Option<Signature>,
    /// The summary of the run that had it.
    pub(crate) origin: RunSummary,
    pub(crate) count: u16,
}

impl Repetition {
    /// Runs the plan, which has its secrets from `design`, and returns the rate of the finding.
    pub(crate) fn run(
        mut self,
        engine: &mut Engine<'_>,
        design: &Design,
        resume: bool,
    ) -> Result<HitRate, Failure> {
        self.plan = prepare(engine, &self.plan, design)?.plan;
        let parent = &engine.campaigns.results.join("repeats");
        let mut dir = if resume {
            let is_same = |other: &Self| {
                other.finding == self.finding && is_same_test(&other.plan, &self.plan)
            };
            CampaignDir::reopen(engine.campaigns, parent, "repetition of this plan", is_same)?
        } else {
            CampaignDir::create(parent, self.clone())?
        };
        let _lock = dir.lock()?;
        dir.manifest = self;
        let ended = run_and_list(engine, &mut dir, Self::describe);
        let mut rate = HitRate::default();
        let answers = dir.records[0].iter().filter_map(|record| dir.manifest.has_recurred(record));
        answers.for_each(|hit| rate.record(hit));
        // The trials so far stand, and may be enough to tell.
        ended.unwrap_or_else(|failure| engine.campaigns.note(&failure.to_string()));
        Ok(rate)
    }

    /// Returns whether a trial shows the finding, unless it was too inconclusive to tell.
    fn has_recurred(&self, record: &Record) -> Option<bool> {
        let run = &record.outcome.as_ref()?.run;
        if let Some(wanted) = &self.finding {
            return Recurrence::of(wanted, &self.origin).in_run(run);
        }
        let has_violation = run.findings.iter().any(FindingRecord::is_violation);
        (has_violation || run.is_conclusive(None)).then_some(has_violation)
    }

    fn describe(&self, record: &Record) -> String {
        match (self.has_recurred(record), record.violations().next()) {
            (Some(false), Some(other)) => format!("did not recur, but found {}", other.signature),
            (has_recurred, _) => in_words(has_recurred).into(),
        }
    }
}

impl Strategy for Repetition {
    const KIND: Kind = Kind::Repetition;
    const FILE: &'static str = "repetition.json";
    const SCHEMA: u32 = 1;

    fn identity(&self) -> (DateTime<Utc>, &str) {
        (self.plan.created, &self.plan.id)
    }

    fn clock(&self) -> Option<&Clock> {
        None
    }

    fn next(&self, _: usize, records: &Records, _: Duration) -> Result<Option<Trial>, Failure> {
        let begun = records[0].iter().filter(|record| !record.was_stopped()).count();
        Ok((begun < self.count.into()).then(|| Trial::unvaried(Purpose::Repetition)))
    }

    fn assign(&self, _: usize, _: &Record, _: &Records) -> Result<Assignment, Failure> {
        Ok(Assignment::of(self.plan.clone()))
    }

    fn worker_time(&self) -> Duration {
        Assignment::of(self.plan.clone()).timeout + self.plan.limits.time * self.count.into()
    }
}
