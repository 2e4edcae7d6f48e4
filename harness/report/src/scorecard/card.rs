//! The schema of `scorecard.json`.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use deposed_analysis::comparison::Row;
use deposed_analysis::nightly::{Figure, TrialResult};
use deposed_analysis::validation::{FaultsNeeded, Judgement};
use deposed_analysis::{Conditions, FAIL_FAST, FailOn, FindingSummary, Impact, OUTAGE_WINDOWS};
use deposed_checkers::{Guarantees, Verdict};
use deposed_core::FaultFamily;
use deposed_core::plan::Timer;
use serde::{Deserialize, Serialize};

use crate::HitRate;

/// The name of the file that holds a [`Scorecard`].
pub const SCORECARD_FILE: &str = "scorecard.json";
/// The schema version of `scorecard.json` that this build writes.
pub const SCORECARD_SCHEMA: u32 = 5;

/// The result of `deposed validate` for one version of one store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Scorecard {
    /// The schema version: [`SCORECARD_SCHEMA`].
    pub schema: u32,
    /// The system's name.
    pub system: String,
    /// The version of the store, if known.
    pub version: Option<String>,
    /// A checksum that tells builds of that version apart, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// The version that some trials upgraded the store to, if a second build was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade_to: Option<String>,
    /// The system options that the user set for all trials.
    pub set: BTreeMap<String, String>,
    /// The name and address of each host of the first cluster. Empty for temporary labs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The standing delays between the nodes, if they stood for several regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<deposed_core::Regions>,
    /// The faults that do not work on the nodes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unsupported_faults: BTreeSet<String>,
    /// The version of deposed.
    pub deposed: String,
    /// The start of the validation.
    pub started: DateTime<Utc>,
    /// The time that it was given, in seconds.
    pub budget_seconds: u64,
    /// The time that it took, in seconds.
    pub elapsed_seconds: u64,
    /// The number of trials that were checked, including repetitions of findings.
    pub trials: u64,
    /// The table of guarantees, and all else from which the verdict follows.
    #[serde(flatten)]
    pub judgement: Judgement,
    /// The violations, one for each cause, the worst first.
    pub findings: Vec<ScorecardFinding>,
    /// The store's promises and assumptions.
    pub declared: Guarantees,
    /// The kinds of fault that its description declines, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub declined_faults: BTreeMap<String, String>,
    /// Whether the clients of all trials left their driver's own retries and failover on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_client_retries: bool,
    /// Whether clients went through a Service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_service: bool,
    /// The alternatives that some trials gave to the options, each as `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<String>,
    /// The number of each anomaly that was seen and not judged, by the setting that waives it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waived_anomalies: BTreeMap<String, BTreeMap<String, u64>>,
    /// The cost of its failovers, if any was measured.
    pub failovers: Option<Failovers>,
    /// The timers on which that cost rests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timers: Vec<Timer>,
    /// The amount that was tried.
    pub depth: Depth,
    /// The parts of the search that were not carried out.
    pub left_out: Vec<Omission>,
}

/// A finding, with what its reduction has shown and the way to reproduce it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ScorecardFinding {
    /// The finding. Its signature is the main symptom, with any crash message and what it is known to need.
    #[serde(flatten)]
    pub summary: FindingSummary,
    /// One sentence that says what breaks and what that takes.
    pub title: String,
    /// The faults that bring it about. Fewer may do, unless it is `reduced`.
    pub takes: FaultsNeeded,
    /// The names of all anomalies that were counted for it, the worst first.
    pub symptoms: Vec<String>,
    /// Its figures in its simplest trial.
    pub occurrence: String,
    /// The number of the trial that first showed it.
    pub first_trial: usize,
    /// Its position among the violations of that trial.
    pub position_in_trial: usize,
    /// The time from the start of the validation to the first occurrence, in seconds.
    pub found_after_seconds: u64,
    /// The workload that shows it.
    pub workload: String,
    /// The size of the cluster on which it shows.
    pub nodes: usize,
    /// The faults or the scenario that it needs. Empty if it occurs without faults.
    pub faults: Vec<deposed_core::FaultSpec>,
    /// The number of times that `command` plays those faults in a row.
    pub rounds: usize,
    /// The headings of the columns to which those faults belong.
    pub families: Vec<String>,
    /// The system options that it needs, beyond those that the user set.
    pub settings: BTreeMap<String, String>,
    /// Whether `faults` and `settings` were reduced to those needed. Otherwise they are merely
    /// those around its simplest occurrence so far.
    pub reduced: bool,
    /// The repetitions of `command`. The first occurrence is not one, as it would bias the rate.
    pub repeats: HitRate,
    /// The repetitions without `settings`. Irrelevant if `settings` is empty.
    pub with_defaults: HitRate,
    /// The protection that the description names for it, if that was off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<RemedyResult>,
    /// The path of its `report.html`, relative to the scorecard's directory.
    pub report: Option<String>,
    /// A shell command that reproduces it.
    pub command: String,
}

/// The result of trying a protection against a finding.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RemedyResult {
    /// The name of the protection.
    pub protection: String,
    /// The options that switch it on.
    pub settings: BTreeMap<String, String>,
    /// The description's remark on it.
    pub note: Option<String>,
    /// The repetitions of a trial that shows the finding, with those options. It has no runs if it was not tried.
    pub recurrences: HitRate,
    /// The repetitions of that trial without them. Records of 0.2.0 have only the rate of the finding.
    #[serde(default)]
    pub recurrences_without: Option<HitRate>,
    /// The other violations in those runs.
    pub other_anomalies: BTreeSet<String>,
    /// The figures without faults, as [`deposed_analysis::comparison::price`] compares them.
    pub price: Vec<Row>,
}

/// Returns the ids by which the table of guarantees refers to the findings, such as `dfab1849`.
///
/// Findings with one symptom share an id until they are reduced, so the second is `dfab1849-2`.
pub fn table_ids(findings: &[ScorecardFinding]) -> Vec<String> {
    let mut ids = Vec::new();
    for (index, finding) in findings.iter().enumerate() {
        let id = finding.id();
        let earlier = findings[..index].iter().filter(|other| other.id() == id).count();
        ids.push(if earlier == 0 { id } else { format!("{id}-{}", earlier + 1) });
    }
    ids
}

impl ScorecardFinding {
    /// Returns the id of the signature. It changes until the finding is `reduced`.
    pub fn id(&self) -> String {
        self.signature.id()
    }

    /// Returns the summary, with the count and the conditions that a scorecard of 0.2.0 lacks.
    fn complete_summary(&self) -> FindingSummary {
        let mut summary = self.summary.clone();
        if summary.seen_under.is_empty() {
            let faults =
                self.faults.iter().map(|spec| (spec.kind.as_str().into(), FaultFamily::Other));
            summary.seen_under.insert(Conditions {
                workload: None,
                settings: self.settings.clone(),
                faults: faults.collect(),
            });
            summary.count = 1;
        }
        summary
    }
}

impl std::ops::Deref for ScorecardFinding {
    type Target = FindingSummary;

    fn deref(&self) -> &FindingSummary {
        &self.summary
    }
}

/// The failovers in the baseline of long faults, where no other fault prolongs them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failovers {
    /// Their number.
    pub count: u64,
    /// The median time for which no write survived, in nanoseconds.
    pub median_ns: u64,
    /// The longest such time, in nanoseconds.
    pub longest_ns: u64,
    /// The acknowledged writes that their trials lost, even if that is waived. `None` if the workloads
    /// cannot tell.
    pub lost_writes: Option<u64>,
}

/// The amount that a validation has tried. Injections and experiments are its own; the rest is its coverage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Depth {
    /// All injections.
    pub injections: u64,
    /// The combinations of a fault and a target that are possible.
    pub moves: u64,
    /// The number of those that were tried.
    pub moves_tried: u64,
    /// The experiments whose required steps were all done.
    pub experiments: u64,
    /// The times that the store needed its `[recover]` procedure.
    #[serde(default)]
    pub operator_calls: u64,
    /// The progress in the table of crash points.
    pub crash_points: CrashPointTable,
    /// The number of bits that were flipped in each kind of file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub flips: BTreeMap<String, u32>,
    /// The numbers of nodes that trials had.
    pub cluster_sizes: Vec<usize>,
    /// Whether the coverage includes that of earlier validations.
    pub continues_earlier: bool,
}

/// The progress in the table of crash points. A row is one action, on one side of one point, in one phase
/// and role of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashPointTable {
    /// The distinct points that the store was seen to pass.
    pub points: u64,
    /// All rows for those points.
    pub rows: u64,
    /// The rows that were played to their end.
    pub rows_done: u64,
    /// The rows that are left. The others were given up, after two attempts that did not get to the end.
    pub rows_open: u64,
    /// The time that one job would need for those, in seconds.
    pub open_seconds: u64,
    /// The phases and roles whose points have not been listed, such as `catch-up on follower`.
    pub unsurveyed: Vec<String>,
}

/// Something that a validation did not test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omission {
    /// The workloads, faults or crash points concerned.
    pub what: String,
    /// The reason, such as `the client does not support txn`.
    pub why: String,
}

impl Omission {
    /// Creates the omission of some things of one kind: `the faults corrupt, wipe`.
    pub fn of(noun: &str, names: &[String], why: String) -> Self {
        let plural = if names.len() == 1 { "" } else { "s" };
        Self { what: format!("the {noun}{plural} {}", names.join(", ")), why }
    }
}

impl Scorecard {
    /// Returns the verdict of the [`Judgement`].
    pub fn verdict(&self) -> Verdict {
        self.judgement.verdict()
    }

    /// Returns the verdict if findings and doubts that are milder than `fail_on` are accepted.
    pub fn verdict_for(&self, fail_on: FailOn) -> Verdict {
        match self.worst_impact() {
            Some(worst) if fail_on.includes(worst) => Verdict::Invalid,
            _ => self.judgement.verdict_apart_from_findings(fail_on),
        }
    }

    /// Returns the impact of the worst finding, if there is one.
    pub fn worst_impact(&self) -> Option<Impact> {
        self.findings.iter().map(|finding| finding.impact).min()
    }
}

impl From<&Scorecard> for TrialResult {
    fn from(card: &Scorecard) -> Self {
        let complete = card.judgement.interrupted.as_ref().is_none_or(|by| by == FAIL_FAST);
        let mut result = Self {
            version: card.version.clone(),
            upgraded_to: card.upgrade_to.clone(),
            build: card.build.clone(),
            reason: card.title(),
            complete,
            gap: card.shortfall(),
            conclusive: complete && card.shortfall().is_none(),
            findings: card.findings.iter().map(ScorecardFinding::complete_summary).collect(),
            unsupported: card.unsupported_faults.clone(),
            unfilled: card.unfilled().into_iter().map(|(family, _)| family.into()).collect(),
            ..Self::default()
        };
        if let Some(failovers) = &card.failovers {
            let [failover, _] = OUTAGE_WINDOWS;
            let seconds = failovers.longest_ns as f64 / 1e9;
            result.longest.insert(failover.into(), seconds);
            result.figures.insert(Figure::Failover, seconds);
            result
                .figures
                .extend(failovers.lost_writes.map(|lost| (Figure::LostWrites, lost as f64)));
        }
        result
    }
}
