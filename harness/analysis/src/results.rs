//! The schema of `results.json`.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use deposed_checkers::Verdict;
use deposed_core::plan::Plan;
use deposed_core::scenario::ExperimentRecord;
use deposed_history::InjectionCounts;
use serde::{Deserialize, Serialize};

use crate::Assessment;
use crate::Check;
use crate::assessment::GuaranteeResult;
use crate::counts::Counts;
use crate::crashes::Crashes;
use crate::finding_record::FindingRecord;
use crate::gap::Gap;
use crate::injected::Injected;
use crate::logs::LogExcerpt;
use crate::metrics::Metrics;
use crate::record::Ending;
use crate::recovery::Recovery;
use crate::signature::short_digest;
use crate::upgrade::{Upgrade, UpgradeRecord};

/// The schema version of `results.json` that this build writes.
pub const RESULTS_SCHEMA: u32 = 5;

/// The content of `results.json`. With the plan and the history, it suffices to render the reports.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Results {
    /// The schema version.
    pub schema: u32,
    /// The identity of the run.
    pub run: RunName,
    /// The overall verdict.
    pub verdict: Verdict,
    /// The result in the system's terms, as the report words it.
    pub title: String,
    /// The reason for the verdict, as the report words it.
    pub reason: String,
    /// The anomalies by signature, most important first.
    pub findings: Vec<FindingRecord>,
    /// The result for each guarantee.
    pub guarantees: Vec<GuaranteeResult>,
    /// The number of times that the primary changed. `None` if no leader was ever observed.
    pub failovers: Option<u64>,
    /// The reasons why the run did not test enough to be `valid`.
    pub gaps: Vec<Gap>,
    /// The gaps in its checks that deposed did not cause, and single stalls, which a `valid` run may have too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unjudged: Vec<Gap>,
    /// The state of each node and kind of operation after all faults were healed.
    pub recovery: Recovery,
    /// The way in which the run ended.
    pub ending: Ending,
    /// The records that could not be collected, or were missing when the run was checked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The figures by which runs are compared.
    pub metrics: Metrics,
    /// The operation counts.
    pub counts: Counts,
    /// The injection counts by fault.
    pub faults: BTreeMap<String, InjectionCounts>,
    /// The experiments that were begun, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub experiments: Vec<ExperimentRecord>,
    /// The injections of their steps, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub injections: Vec<Injected>,
    /// The optional faults that were left out because they cannot work on these nodes, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unsupported: BTreeMap<String, String>,
    /// The rolling upgrade, if the plan has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeRecord>,
    /// The result of each checker.
    pub checks: Vec<Check>,
    /// The crashes, each with its lines from the log.
    pub crashes: Crashes,
    /// The nodes' logs around the first finding.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<LogExcerpt>,
}

/// The fields of the plan that identify a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunName {
    /// The run's id.
    pub id: String,
    /// The time at which the plan was resolved.
    pub created: DateTime<Utc>,
    /// The random seed.
    pub seed: u64,
    /// The system's name.
    pub system: String,
    /// The version of the store, if known.
    pub version: Option<String>,
    /// Eight hexadecimal digits that differ between builds of the store, even of one version.
    pub build: Option<String>,
    /// The workload and faults, such as `register+partition`.
    #[serde(rename = "cell")]
    pub label: String,
}

impl Assessment<'_> {
    /// Returns the content of `results.json`, given the report's wording and its log excerpts.
    pub fn to_results(&self, title: String, reason: String, logs: Vec<LogExcerpt>) -> Results {
        let plan = self.run.plan;
        let mut injections = [&self.faults[..], &self.skipped_faults].concat();
        injections.sort_by_key(|injection| injection.begin.position);
        Results {
            schema: RESULTS_SCHEMA,
            run: RunName {
                id: plan.id.clone(),
                created: plan.created,
                seed: plan.seed,
                system: plan.system.name.clone(),
                version: plan.system_version().map(str::to_owned),
                build: build_id(plan),
                label: plan.label(),
            },
            verdict: self.verdict(),
            title,
            reason,
            findings: self.finding_records(),
            guarantees: self.guarantees.clone(),
            failovers: self.timeline.polled.then_some(self.timeline.failovers.len() as u64),
            gaps: self.gaps.clone(),
            recovery: self.recovery.clone(),
            ending: self.run.record.ending.clone(),
            missing: self.run.record.missing.clone(),
            metrics: self.metrics.clone(),
            counts: self.counts.clone(),
            faults: self.coverage.clone(),
            experiments: self.experiments.clone(),
            injections: Injected::all(&injections, &self.guarantees),
            unsupported: self.run.record.unsupported.clone(),
            upgrade: plan.upgrade_version().map(|to| UpgradeRecord {
                to,
                complete: self.upgrade.as_ref().is_some_and(Upgrade::is_complete),
                mixed_ns: self
                    .upgrade
                    .as_ref()
                    .map_or(0, |upgrade| upgrade.mixed_ns(self.counts.span_ns)),
            }),
            checks: self.run.checks.to_vec(),
            crashes: self.run.crashes.abridged(),
            unjudged: self.unjudged(),
            logs,
        }
    }
}

/// Derives an id from the checksums of the store's files or else the versions of its packages.
fn build_id(plan: &Plan) -> Option<String> {
    let system = &plan.system;
    let mut parts = Vec::from_iter(system.uploads_sha256.as_deref());
    if let Some(build) = &system.build {
        parts.push(&build.sha256);
    } else if let Some(node) = plan.environment.as_ref()?.nodes.values().next() {
        parts.extend(node.packages.values().map(String::as_str));
    }
    let upgrade = system.upgrade.iter().flat_map(|upgrade| &upgrade.build);
    parts.extend(upgrade.map(|build| build.sha256.as_str()));
    (!parts.is_empty()).then(|| short_digest(&parts))
}
