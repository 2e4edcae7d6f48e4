//! Runs variations of a finished run's plan, to learn under which of them its finding recurs.

use std::ffi::OsString;
use std::fs;
use std::time::Duration;

use anyhow::anyhow;
use deposed_agent::claim::Claimant;
use deposed_analysis::{Ending, Results, Severity, Signature};
use deposed_core::plan::Plan;

use crate::child::{self, ChildExit};
use crate::interrupt::Interrupt;
use crate::run_dir::RunDir;
use crate::{Failure, exit};

/// The time allowed for setup, checking and teardown before a replay counts as hung.
const MAX_OVERHEAD: Duration = Duration::from_secs(15 * 60);

/// Returns the time after which a run of a plan counts as hung.
pub(crate) fn time_limit(plan: &Plan) -> Duration {
    plan.limits.time + plan.faults.overtime.unwrap_or_default() + MAX_OVERHEAD
}

/// Returns the signatures of a run's violations, then those of its waived anomalies. They have no
/// crash points, because a replay may reach the same anomaly without one.
pub(crate) fn signatures(results: &Results) -> Vec<Signature> {
    let findings = results.findings.iter().filter(|found| found.severity != Severity::Permitted);
    findings.map(|found| found.signature.clone().without_crash_point()).collect()
}

/// Selects a finding by its anomaly's name or its id, or else the first.
pub(crate) fn select_finding(
    results: &Results,
    wanted: Option<&str>,
) -> Result<Signature, Failure> {
    let findings = results.findings.iter().filter(|found| found.severity != Severity::Permitted);
    let all = Vec::from_iter(findings.map(|found| &found.signature));
    let is_wanted = |signature: &Signature| {
        let forms = [signature.clone(), signature.clone().without_crash_point()];
        wanted.is_none_or(|wanted| forms.iter().any(|form| form.matches(wanted)))
    };
    let selected = all.iter().copied().find(|signature| is_wanted(signature));
    selected.cloned().map(Signature::without_crash_point).ok_or_else(|| {
        let names = Vec::from_iter(all.iter().map(|one| format!("{} ({})", one.anomaly, one.id())));
        Failure::nothing_selected(match &names[..] {
            [] => anyhow!("this run found no anomaly: pass a run that has a finding"),
            _ => anyhow!("--finding must be one of this run's anomalies: {}", names.join(", ")),
        })
    })
}

/// Returns the usage error of a command whose `deposed run` was refused with `message`.
pub(crate) fn refusal(message: &str) -> Failure {
    Failure::usage(anyhow!("{message} (flags for `deposed run` go after --)"))
}

/// The place and settings of a series of replays. Each is a complete run in a child process.
pub(crate) struct Replays<'a> {
    /// The original run.
    pub(crate) dir: &'a RunDir,
    /// The folder within `dir` that holds the replays.
    pub(crate) folder: &'static str,
    /// Further arguments for each `deposed run`, such as the cluster or secrets. Never stored.
    pub(crate) run_args: &'a [String],
    /// The name under which they claim their nodes.
    pub(crate) claimant: Option<&'a Claimant>,
    pub(crate) interrupt: &'a Interrupt,
}

impl Replays<'_> {
    /// Runs a plan. Returns its directory relative to the original run's, and its results. An
    /// infrastructure failure says nothing about the finding, and is retried once.
    pub(crate) fn run(&self, plan: &Plan) -> Result<(String, Results), Failure> {
        match self.run_once(plan) {
            Err(failure) if failure.code() == exit::INFRASTRUCTURE => self.run_once(plan),
            result => result,
        }
    }

    fn run_once(&self, plan: &Plan) -> Result<(String, Results), Failure> {
        if let Some(signal) = self.interrupt.by() {
            return Err(Failure::infrastructure(anyhow!("interrupted by {signal}")));
        }
        // Numbering continues after the replays of earlier searches.
        let log = |name: &str| self.dir.file(&format!("{name}.log"));
        let mut names = (1..=u32::MAX).map(|number| format!("{}/{number:03}", self.folder));
        let name = names.find(|name| !log(name).exists()).unwrap_or_default();
        let status = (self.spawn(plan, &name))
            .map_err(|error| Failure::infrastructure(anyhow!("run the trial {name}: {error}")))?;
        if status == ChildExit::Code(exit::USAGE) {
            let message = fs::read_to_string(log(&name)).unwrap_or_default();
            let message = message.trim().trim_start_matches("deposed: ");
            return Err(refusal(message));
        }
        let results = RunDir::open(&self.dir.file(&name)).and_then(|dir| dir.results().ok());
        // A violation stands however the run ended.
        let counts = |results: &Results| {
            results.ending == Ending::Normal || status == ChildExit::Code(exit::INVALID)
        };
        let results = results.filter(counts).ok_or_else(|| {
            Failure::infrastructure(anyhow!("a trial failed; see {}", log(&name).display()))
        })?;
        Ok((name, results))
    }

    fn spawn(&self, plan: &Plan, name: &str) -> std::io::Result<ChildExit> {
        fs::create_dir_all(self.dir.file(self.folder))?;
        let file = self.dir.own_file(&format!("{}/candidate.json", self.folder));
        fs::write(&file, serde_json::to_vec(plan)?)?;
        let mut args: Vec<OsString> = vec!["run".into(), "--plan".into(), file.into()];
        args.extend(["--run-dir".into(), self.dir.file(name).into()]);
        args.extend(self.run_args.iter().map(Into::into));
        let log = self.dir.own_file(&format!("{name}.log"));
        child::run(&args, &log, time_limit(plan), self.claimant, || self.interrupt.level())
    }
}
