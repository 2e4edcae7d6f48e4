//! The directory of one validation: `results/validations/<system>/<UTC time>-<id>/`. That of a comparison is
//! the same, below `results/comparisons/`.
//!
//! Trial `N` has its run directory in `trials/N/` and its [`Record`] in `trials/N.json`. While it
//! runs, its worker holds a lock on `trials/N.lock`, so the trials of a dead worker can be told.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use chrono::{DateTime, Utc};
use deposed_analysis::RunSummary;
use deposed_analysis::validation::verdict_of_trial;
use deposed_checkers::Verdict;
use deposed_core::plan::Plan;
use deposed_history::Effect;
use deposed_report::scorecard::{self, SCORECARD_FILE, SCORECARD_SCHEMA, Scorecard};
use serde::{Deserialize, Serialize};

use super::comparison::ComparisonPlan;
use super::controls::ControlResults;
use super::coverage::Coverage;
use super::trial::{End, Focus, Outcome, Record, Trial, TrialCounts};
use crate::Failure;
use crate::run_dir::{
    RunDir, ensure_self_contained, io_failure, link_latest, note_own_file, read_json, read_record,
};
use crate::suite::dir::{SUITES_DIR, try_lock, write, write_json};
use crate::suite::manifest::slug;

/// The directory below the results directory that holds all validations.
pub(crate) const VALIDATIONS_DIR: &str = "validations";
const COMPARISONS_DIR: &str = "comparisons";
const MANIFEST: &str = "validation.json";
/// The schema of `validation.json`, and of the records of its trials, that this build writes.
const VALIDATION_SCHEMA: u32 = 1;
const CONTROLS: &str = "controls.json";

/// The file `validation.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Manifest {
    #[serde(default)]
    schema: u32,
    /// The resolved plan that holds the user's choices. Its id, time and seed are the validation's.
    pub(crate) plan: Plan,
    /// The time for all executions together.
    #[serde(with = "humantime_serde")]
    pub(crate) budget: Duration,
    /// Whether the user has left the budget to deposed, so that it grows if the trials are slower than it assumes.
    #[serde(default)]
    pub(crate) has_default_budget: bool,
    /// The end of the budget in the current execution.
    pub(crate) deadline: DateTime<Utc>,
    /// The coverage of the earlier validations of the same store.
    pub(crate) earlier: Coverage,
    /// The arguments of `deposed validate` that say what is tested. They hold no secrets.
    pub(crate) target: Vec<String>,
    /// All that the current execution is for, unless it is a whole search.
    pub(crate) focus: Option<Focus>,
    /// The designs and experiments, if the trials are those of a comparison instead of a search.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) comparison: Option<ComparisonPlan>,
    /// The results of the controls, once a worker has written them to a file of their own.
    #[serde(skip)]
    pub(crate) controls: Option<ControlResults>,
}

impl Manifest {
    /// Creates the manifest of a search that starts now, and continues no other.
    pub(super) fn new(plan: Plan, budget: Duration) -> Self {
        Self {
            schema: VALIDATION_SCHEMA,
            plan,
            budget,
            has_default_budget: false,
            deadline: Utc::now() + budget,
            earlier: Coverage::default(),
            target: Vec::new(),
            focus: None,
            comparison: None,
            controls: None,
        }
    }

    /// Sets what the workers test. A directory may come from elsewhere, so what it had there must not stay.
    pub(crate) fn direct_workers(
        &mut self,
        target: Vec<String>,
        comparison: Option<ComparisonPlan>,
    ) {
        self.target = target;
        self.comparison = comparison;
    }

    /// The part of the budget that is left.
    pub(crate) fn remaining(&self) -> Duration {
        (self.deadline - Utc::now()).to_std().unwrap_or_default().min(self.budget)
    }

    /// The part of the budget that is used, or more if the last trials have overrun it.
    pub(crate) fn elapsed(&self) -> Duration {
        (Utc::now() - (self.deadline - self.budget)).to_std().unwrap_or_default()
    }

    /// Whether another plan tests the same build and configuration on as many nodes.
    pub(crate) fn tests_same_store(&self, other: &Plan) -> bool {
        is_same_store(&self.plan, other)
    }
}

/// Whether two plans test the same build and configuration on as many nodes.
pub(super) fn is_same_store(a: &Plan, b: &Plan) -> bool {
    let builds = |plan: &Plan| {
        let second = plan.system.upgrade.iter().map(|upgrade| &upgrade.build);
        let both = [&plan.system.build].into_iter().chain(second);
        Vec::from_iter(both.map(|build| build.as_ref().map(|build| build.sha256.clone())))
    };
    let description = |plan: &Plan| plan.system.source.as_ref().map(|source| source.text.clone());
    description(a) == description(b)
        && builds(a) == builds(b)
        && a.system.uploads_sha256 == b.system.uploads_sha256
        && a.system.set == b.system.set
        && a.system.guarantees == b.system.guarantees
        && a.regions == b.regions
        && a.cluster.nodes.len() == b.cluster.nodes.len()
}

/// One validation on disk.
#[derive(Debug)]
pub(crate) struct ValidationDir {
    pub(crate) path: PathBuf,
    pub(crate) manifest: Manifest,
    /// The trials as of the last [`Self::refresh`], by number.
    pub(crate) records: Vec<Record>,
    /// The length of each record's file when it was read. Every change alters it.
    lengths: Vec<u64>,
}

/// A trial that this process is running.
pub(super) struct Claim {
    pub(super) record: Record,
    _lock: File,
}

/// The result of a search for the newest validation or comparison of some kind.
pub(crate) struct Newest {
    pub(crate) found: Option<ValidationDir>,
    /// The error of each directory that could not be read, and so may be newer than the one found.
    pub(crate) unreadable: Vec<Failure>,
}

impl ValidationDir {
    /// Starts a validation, in `exact_path` or else in a new directory below `results`.
    pub(crate) fn create(
        results: &Path,
        exact_path: Option<&Path>,
        plan: Plan,
        budget: Duration,
    ) -> Result<Self, Failure> {
        // An earlier validation that cannot be read only costs a repetition of its moves.
        let coverage_of = |mut dir: Self| {
            dir.refresh().ok()?;
            Some(dir.manifest.earlier.with(&dir.records))
        };
        let same_store = Self::latest(results, &plan).found;
        let earlier = same_store.and_then(coverage_of).or_else(|| {
            let other_build = Self::newest(results, VALIDATIONS_DIR, &plan, |_| true).found;
            other_build.and_then(coverage_of).map(Coverage::for_new_build)
        });
        let manifest =
            Manifest { earlier: earlier.unwrap_or_default(), ..Manifest::new(plan, budget) };
        Self::create_in(results, VALIDATIONS_DIR, exact_path, &manifest)
    }

    /// Starts a comparison, in a new directory below `results`. `plan` is that of its first design.
    pub(crate) fn create_comparison(
        results: &Path,
        plan: Plan,
        comparison: ComparisonPlan,
        budget: Duration,
    ) -> Result<Self, Failure> {
        let manifest = Manifest { comparison: Some(comparison), ..Manifest::new(plan, budget) };
        Self::create_in(results, COMPARISONS_DIR, None, &manifest)
    }

    fn create_in(
        results: &Path,
        kind: &str,
        exact_path: Option<&Path>,
        manifest: &Manifest,
    ) -> Result<Self, Failure> {
        let plan = &manifest.plan;
        let parent = results.join(kind).join(slug(&plan.system.name));
        let name = format!("{}-{}", plan.created.format("%Y-%m-%dT%H-%M-%SZ"), plan.id);
        let path = exact_path.map_or_else(|| parent.join(&name), Path::to_owned);
        if path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Failure::usage(anyhow!("{} is not empty", path.display())));
        }
        fs::create_dir_all(path.join("trials")).map_err(io_failure("create", &path))?;
        write_json(&path.join(MANIFEST), manifest)?;
        if exact_path.is_none() {
            link_latest(&parent, name.as_ref())?;
        } else if let Ok(within) = path.strip_prefix(results) {
            // The next validation, as on a suite's next night, continues where this one ends.
            let link = parent.join(&name);
            let target = Path::new("../..").join(within);
            fs::create_dir_all(&parent)
                .and_then(|()| std::os::unix::fs::symlink(target, &link))
                .map_err(io_failure("link", &link))?;
        }
        Self::open(&path)
    }

    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let manifest = read_record(&path.join(MANIFEST), VALIDATION_SCHEMA)?;
        let path = path.canonicalize().map_err(io_failure("open", path))?;
        Ok(Self { path, manifest, records: Vec::new(), lengths: Vec::new() })
    }

    /// Finds the newest validation below `results` of the store that a resolved plan tests.
    pub(crate) fn latest(results: &Path, plan: &Plan) -> Newest {
        Self::newest(results, VALIDATIONS_DIR, plan, |manifest| manifest.tests_same_store(plan))
    }

    /// Finds the newest comparison below `results` that has the same designs, experiments and hosts.
    pub(crate) fn latest_comparison(results: &Path, comparison: &ComparisonPlan) -> Newest {
        let plan = &comparison.plans[0];
        let is_same = |manifest: &Manifest| {
            // The figures of one design must all come from one kind of place.
            manifest.plan.cluster.origin == plan.cluster.origin
                && manifest
                    .comparison
                    .as_ref()
                    .is_some_and(|earlier| earlier.is_same_as(comparison))
        };
        Self::newest(results, COMPARISONS_DIR, plan, is_same)
    }

    /// Finds the newest wanted directory among those of one kind for a plan's system.
    fn newest(
        results: &Path,
        kind: &str,
        plan: &Plan,
        is_wanted: impl Fn(&Manifest) -> bool,
    ) -> Newest {
        let mut wanted = Vec::new();
        let mut unreadable = Vec::new();
        let entries = fs::read_dir(results.join(kind).join(slug(&plan.system.name)));
        for path in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
            // A suite's validations are links here, and `latest` is a second link to one of them.
            if path.ends_with("latest") || !path.join(MANIFEST).exists() {
                continue;
            }
            match Self::open(&path) {
                Ok(dir) if is_wanted(&dir.manifest) => wanted.push(dir),
                Ok(_) => {}
                Err(error) => unreadable.push(error),
            }
        }
        let found = wanted.into_iter().max_by_key(|dir| dir.manifest.plan.created);
        Newest { found, unreadable }
    }

    /// Locks the validation against a second execution until the file is closed. It is about to be
    /// written to, so one with links to the outside is refused.
    pub(crate) fn lock(&self) -> Result<File, Failure> {
        ensure_self_contained(&self.path)?;
        let busy = || Failure::infrastructure(anyhow!("{} is still running", self.path.display()));
        try_lock(&self.path.join(".lock"))?.ok_or_else(busy)
    }

    /// Starts the clock for an execution, which gets what the earlier ones have left of the
    /// budget. `budget` may name a new one, given the time that they have used.
    pub(crate) fn start_clock(
        &mut self,
        budget: impl FnOnce(Duration) -> Option<Duration>,
    ) -> Result<(), Failure> {
        self.refresh()?;
        let outcomes = self.records.iter().filter_map(|record| record.outcome.as_ref());
        let used = outcomes.map(|outcome| outcome.ended_after).max().unwrap_or_default();
        let budget = budget(used).unwrap_or(self.manifest.budget);
        self.manifest.budget = budget.max(used);
        self.manifest.deadline = Utc::now() + budget.saturating_sub(used);
        write_json(&self.path.join(MANIFEST), &self.manifest)
    }

    /// Reads the records that are new or have changed.
    pub(crate) fn refresh(&mut self) -> Result<(), Failure> {
        if self.manifest.controls.is_none() && self.path.join(CONTROLS).exists() {
            self.manifest.controls = Some(read_json(&self.path.join(CONTROLS))?);
        }
        for index in 0.. {
            let path = self.run_path(index + 1).with_extension("json");
            let Ok(length) = path.metadata().map(|file| file.len()) else { break };
            if index == self.records.len() {
                self.records.push(read_json(&path)?);
                self.lengths.push(length);
            } else if length != self.lengths[index] {
                self.records[index] = read_json(&path)?;
                self.lengths[index] = length;
            }
        }
        Ok(())
    }

    /// Locks the controls against the other workers, unless one of them is carrying them out.
    pub(super) fn try_lock_controls(&self) -> Result<Option<File>, Failure> {
        try_lock(&self.path.join(".controls.lock"))
    }

    pub(super) fn record_controls(&self, results: &ControlResults) -> Result<(), Failure> {
        write_json(&self.path.join(CONTROLS), results)
    }

    /// The run directory of a trial, relative to the validation's.
    pub(crate) fn relative_run_path(number: usize) -> String {
        format!("trials/{number:04}")
    }

    pub(crate) fn run_path(&self, number: usize) -> PathBuf {
        self.path.join(Self::relative_run_path(number))
    }

    /// The file in which the worker of a trial keeps its [`TrialCounts`].
    pub(super) fn counts_path(&self, number: usize) -> PathBuf {
        self.run_path(number).with_extension("progress")
    }

    /// The same file for the controls.
    pub(super) fn controls_counts_path(&self) -> PathBuf {
        self.path.join("controls.progress")
    }

    /// Counts what all trials have done. The operations are those of the running trials, and the step is that of the
    /// latest of them, or of the controls.
    pub(crate) fn counts(&self) -> TrialCounts {
        let mut total: TrialCounts = read_json(&self.controls_counts_path()).unwrap_or_default();
        for record in &self.records {
            let own = match &record.outcome {
                None => read_json(&self.counts_path(record.number)).unwrap_or_default(),
                Some(outcome) => TrialCounts {
                    finished_experiments: record.finished_experiments(),
                    proven_faults: outcome
                        .run
                        .applied()
                        .filter(|injection| injection.effect == Effect::Proven)
                        .count(),
                    step: total.step.clone(),
                    ..TrialCounts::default()
                },
            };
            total.finished_experiments += own.finished_experiments;
            total.proven_faults += own.proven_faults;
            total.operations += own.operations;
            total.served += own.served;
            total.step = own.step;
        }
        total
    }

    /// Records the trial that `choose` selects as running. No other worker chooses meanwhile.
    pub(super) fn claim(
        &mut self,
        choose: impl FnOnce(&Self) -> Option<Trial>,
    ) -> Result<Option<Claim>, Failure> {
        let _turn = self.take_turn()?;
        let Some(trial) = choose(self) else { return Ok(None) };
        let record = Record { number: self.records.len() + 1, trial, outcome: None };
        let path = self.run_path(record.number).with_extension("lock");
        let held = || Failure::infrastructure(anyhow!("{} is held", path.display()));
        let lock = try_lock(&path)?.ok_or_else(held)?;
        write_json(&path.with_extension("json"), &record)?;
        Ok(Some(Claim { record, _lock: lock }))
    }

    /// Records the end of a trial, and the steps that it took as `played.toml` in its run directory.
    /// `end` applies unless that has a verdict.
    pub(super) fn finish(&self, claim: Claim, end: End, took: Duration) -> Result<Record, Failure> {
        let path = self.run_path(claim.record.number);
        let checked = RunDir::open(&path).and_then(|run| read_outcome(&run, &end));
        let mut outcome = checked.unwrap_or(Outcome { end, ..Outcome::default() });
        // Packages are known only once they run, and may have been upgraded since the first trial.
        let only_build = |run: &RunSummary| run.build.clone().filter(|_| run.upgraded_to.is_none());
        let design = claim.record.trial.purpose.design();
        let alike = self.records.iter().filter(|record| record.trial.purpose.design() == design);
        let first = alike.filter_map(Record::checked_run).find_map(only_build);
        if first.zip(only_build(&outcome.run)).is_some_and(|(first, own)| first != own) {
            outcome = Outcome { end: End::OtherBuild, ..Outcome::default() };
        }
        let outcome = Some(Outcome { took, ended_after: self.manifest.elapsed(), ..outcome });
        let record = Record { outcome, ..claim.record };
        let played = record.played().and_then(|played| played.within(0..usize::MAX, None));
        if let Some(text) = played.and_then(|scenario| toml::to_string(&scenario).ok()) {
            note_own_file(&path, "played.toml");
            write(&path.join("played.toml"), &text)?;
        }
        write_json(&path.with_extension("json"), &record)?;
        let _ = fs::remove_file(self.counts_path(record.number));
        let _ = fs::remove_file(path.with_extension("lock"));
        Ok(record)
    }

    /// Waits until no other process is choosing a trial, and brings the records up to date. Trials
    /// whose worker has died are recorded as cut off.
    pub(crate) fn take_turn(&mut self) -> Result<File, Failure> {
        let path = self.path.join("trials/.lock");
        let turn = File::create(&path).and_then(|file| file.lock().map(|()| file));
        let turn = turn.map_err(io_failure("lock", &path))?;
        self.refresh()?;
        for record in self.records.iter().filter(|record| record.outcome.is_none()) {
            let path = self.run_path(record.number);
            let Some(lock) = try_lock(&path.with_extension("lock"))? else { continue };
            // Its worker may have finished it since it was read.
            let record: Record = read_json(&path.with_extension("json"))?;
            if record.outcome.is_none() {
                self.finish(Claim { record, _lock: lock }, End::CutOff, Duration::ZERO)?;
            }
        }
        self.refresh().map(|()| turn)
    }
}

/// Finds the newest validation below `results`, on its own or in a suite, whose scorecard has a finding with this id.
pub(crate) fn find_finding(
    results: &Path,
    id: &str,
) -> Option<(PathBuf, scorecard::ScorecardFinding)> {
    let mut found = Vec::new();
    for path in with_scorecards(results) {
        let Ok(card) = read_scorecard(&path) else { continue };
        if let Some(finding) = card.findings.into_iter().find(|finding| finding.id() == id) {
            found.push((card.started, path, finding));
        }
    }
    let (_, path, finding) = found.into_iter().max_by_key(|&(started, ..)| started)?;
    Some((path, finding))
}

/// Returns the error of each scorecard that [`find_finding`] passes over.
pub(crate) fn unreadable_scorecards(results: &Path) -> Vec<Failure> {
    with_scorecards(results).iter().filter_map(|path| read_scorecard(path).err()).collect()
}

fn read_scorecard(validation: &Path) -> Result<Scorecard, Failure> {
    read_record(&validation.join(SCORECARD_FILE), SCORECARD_SCHEMA)
}

/// Lists the validations below `results` that have a scorecard, on their own or in a suite.
fn with_scorecards(results: &Path) -> Vec<PathBuf> {
    let own = children(results.join(VALIDATIONS_DIR)).flat_map(children);
    let nights = children(results.join(SUITES_DIR)).flat_map(children);
    let attempts = nights.flat_map(|night| children(night.join("cells"))).flat_map(children);
    own.chain(attempts).filter(|path| path.join(SCORECARD_FILE).exists()).collect()
}

/// Lists a directory, without its links, which lead to directories that are found anyway.
fn children(dir: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| !path.is_symlink())
}

/// Summarizes a run directory that has results.
fn read_outcome(dir: &RunDir, end: &End) -> Option<Outcome> {
    let results = dir.results().ok()?;
    let run = RunSummary::of(&results);
    // A failure of deposed's own does not take back what was odd before it.
    let was_odd = matches!(end, End::Failed { .. }) && !run.unjudged.is_empty();
    let counts = results.verdict == Verdict::Invalid
        || was_odd
        || run.complete && !matches!(end, End::NeverServed { .. });
    let end = if counts && !matches!(end, End::Unsupported { .. }) {
        End::Checked { verdict: verdict_of_trial(results.verdict, &run.gaps, &run.unjudged) }
    } else {
        end.clone()
    };
    Some(Outcome { end, run, ..Outcome::default() })
}
