//! The schema of `scorecard.json`.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use deposed_analysis::validation::{FaultsNeeded, Judgement};
use deposed_analysis::{FailOn, Impact, Signature};
use deposed_checkers::{Guarantees, Verdict};
use serde::{Deserialize, Serialize};

use crate::HitRate;

/// The name of the file that holds a [`Scorecard`].
pub const SCORECARD_FILE: &str = "scorecard.json";
/// The schema version of `scorecard.json` that this build writes.
pub const SCORECARD_SCHEMA: u32 = 3;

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
    /// What the store promises and assumes.
    pub declared: Guarantees,
    /// The cost of its failovers, if any was measured.
    pub failovers: Option<Failovers>,
    /// The amount that was tried.
    pub depth: Depth,
    /// The parts of the search that were not carried out.
    pub left_out: Vec<Omission>,
}

/// A violation, with what is known about its cause.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ScorecardFinding {
    /// The identity: the main symptom, with any crash message and what it is known to need.
    pub signature: Signature,
    /// One sentence that says what breaks and what that takes.
    pub title: String,
    /// The harm to the store's users.
    pub impact: Impact,
    /// The faults that bring it about. Fewer may do, unless it is `reduced`.
    pub takes: FaultsNeeded,
    /// The names of all anomalies that were counted for it, the worst first.
    pub symptoms: Vec<String>,
    /// The title of the report of its simplest trial, which has the figures.
    pub sighting: String,
    /// The number of the trial that first showed it.
    pub first_trial: usize,
    /// Its position among the violations of that trial.
    pub position_in_trial: usize,
    /// The time from the start of the validation to the first sighting, in seconds.
    pub found_after_seconds: u64,
    /// The workload that shows it.
    pub workload: String,
    /// The size of the cluster on which it shows.
    pub nodes: usize,
    /// The faults or the scenario that it needs. Empty if it occurs without faults.
    pub faults: Vec<String>,
    /// The headings of the columns to which those faults belong.
    pub families: Vec<String>,
    /// The system options that it needs, beyond those that the user set.
    pub settings: BTreeMap<String, String>,
    /// Whether `faults` and `settings` were reduced to those needed. Otherwise they are merely
    /// those around its simplest sighting so far.
    pub reduced: bool,
    /// The repetitions of `command`. The first sighting is not one, as it would bias the rate.
    pub repeats: HitRate,
    /// The repetitions without `settings`. Irrelevant if `settings` is empty.
    pub with_defaults: HitRate,
    /// The path of its `report.html`, relative to the scorecard's directory.
    pub report: Option<String>,
    /// A shell command that reproduces it.
    pub command: String,
}

impl ScorecardFinding {
    /// Returns the id of the signature. It changes until the finding is `reduced`.
    pub fn id(&self) -> String {
        self.signature.id()
    }
}

/// The failovers in the floor of long faults, where no other fault prolongs them.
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

/// The amount that a validation has tried. Injections are its own and proven; the rest is its ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Depth {
    /// All injections.
    pub injections: u64,
    /// The combinations of a fault and a target that are possible.
    pub moves: u64,
    /// The number of those that were tried.
    pub moves_tried: u64,
    /// The distinct crash points that the store was seen to pass.
    pub crash_points_seen: u64,
    /// The number of those at which a fault struck in a trial that was not `unknown`.
    pub crash_points_tried: u64,
    /// The situations, such as `catch-up`, that may have crash points which nobody has seen yet.
    pub open_situations: Vec<String>,
    /// The numbers of nodes that trials had.
    pub cluster_sizes: Vec<usize>,
    /// Whether the ledger includes that of earlier validations.
    pub continues_earlier: bool,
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
