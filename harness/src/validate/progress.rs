//! The status line of a validation or a comparison. It comes from the directory, and so works for every executor.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use deposed_history::Effect;
use deposed_report::counted;

use super::manifest::{CONTROLS, TRIALS, ValidationDir};
use crate::Failure;
use crate::campaign::trial::{Purpose, Record, Trial, TrialCounts};
use crate::campaign::{CampaignEvent, Engine, Jobs};
use crate::run_dir::read_json;

/// The reason for which results are incomplete while the workers run. If this process is killed, its last
/// results must not pass for complete ones.
pub(super) const STILL_RUNNING: &str = "an unknown cause, unless it is still running";
/// The time between updates of the results.
const UPDATE_INTERVAL: Duration = Duration::from_secs(30);

/// Runs the workers until their time is up, and returns the cause if they were stopped before that. `watch` is
/// called twice a second, with whether it is time to write the results so far.
pub(super) fn run_with_status(
    engine: &Engine<'_>,
    dir: &mut ValidationDir,
    jobs: Jobs,
    activity: &str,
    mut watch: impl FnMut(&ValidationDir, bool) -> Result<(), Failure>,
) -> Option<String> {
    let campaigns = engine.campaigns;
    let clock = dir.manifest.clock.clone();
    let (system, time) = (&dir.manifest.plan.system.name, minutes(clock.remaining()));
    campaigns.note(&format!("{activity} {system} for {time} minutes; Ctrl-C stops early"));
    campaigns.note(&format!("results in {}", relative(&dir.path).display()));
    let mut updated = Instant::now();
    let ended = engine.run(dir, jobs, |dir| {
        let is_due = updated.elapsed() >= UPDATE_INTERVAL;
        watch(dir, is_due).unwrap_or_else(|error| campaigns.note(&error.to_string()));
        if is_due {
            updated = Instant::now();
        }
        let done = clock.elapsed().div_duration_f64(clock.budget);
        (campaigns.listener)(CampaignEvent::Progress {
            done,
            status: &status(dir),
            is_notable: is_due,
        });
    });
    let failure = ended.err().inspect(|failure| campaigns.note(&failure.to_string()));
    campaigns
        .interrupt
        .by()
        .map(String::from)
        .or(failure.map(|failure| format!("a failure ({failure})")))
}

/// The time, the numbers so far, and what the latest trial is doing.
fn status(dir: &ValidationDir) -> String {
    let time = minutes(dir.manifest.clock.elapsed());
    let records = &dir.records[TRIALS];
    let ended = records.iter().filter(|record| record.verdict().is_some()).count();
    let mut experiments: usize = records.iter().map(Record::finished_experiments).sum();
    let injections =
        records.iter().flat_map(|record| &record.outcome).flat_map(|outcome| outcome.run.applied());
    let mut faults = injections.filter(|injection| injection.effect == Effect::Proven).count();
    let (mut operations, mut served) = (0, 0);
    let mut activity = String::new();
    for series in [CONTROLS, TRIALS] {
        for record in dir.running(series) {
            let file = dir.trial_dir(series, record.number).with_extension("progress");
            let counts: TrialCounts = read_json(&file).unwrap_or_default();
            experiments += counts.finished_experiments;
            faults += counts.proven_faults;
            operations += counts.operations;
            served += counts.served;
            let colon = if counts.step.is_empty() { "" } else { ": " };
            activity = format!("{}{colon}{}", describe(&record.trial), counts.step);
        }
    }
    if records.is_empty() {
        return format!("{time} {activity}");
    }
    let share =
        (served * 100).checked_div(operations).map(|percent| format!("served: {percent}%  "));
    let share = share.unwrap_or_default();
    format!(
        "{time} trials: {ended}  experiments: {experiments}  faults: {faults}  {share}{activity}"
    )
}

fn describe(Trial { purpose, config, .. }: &Trial) -> String {
    match purpose {
        Purpose::Controls => "trying the description".into(),
        Purpose::Cell | Purpose::Repetition => "a run".into(),
        Purpose::Contention => "each workload alone".into(),
        Purpose::FullLoad => "full load".into(),
        Purpose::Baseline => "baseline".into(),
        Purpose::Timers => "leases and locks without faults".into(),
        Purpose::CrashPoints => "crash points".into(),
        Purpose::Storms => "storms".into(),
        Purpose::Damage => "damaged files".into(),
        Purpose::Challenges => "faults on the leader".into(),
        Purpose::Replay { trial, .. } => format!("playing trial {trial} again"),
        Purpose::Walk => format!("walk on {}", counted(config.nodes as u64, "node")),
        Purpose::Reduction { finding } => {
            format!("reducing the finding of trial {}", finding.trial)
        }
        Purpose::Remedy { finding } | Purpose::Price { finding, .. } => {
            format!("trying the remedy for the finding of trial {}", finding.trial)
        }
        Purpose::Comparison { round, .. } => {
            let fault = config.faults.scenario.iter().flat_map(|scenario| scenario.faults()).next();
            format!(
                "{}, round {}",
                fault.map_or("full load".into(), ToString::to_string),
                round + 1
            )
        }
    }
}

/// Formats a duration as `MM:SS`.
pub(super) fn minutes(time: Duration) -> String {
    format!("{:02}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

/// Shortens a path below the working directory.
pub(super) fn relative(path: &Path) -> PathBuf {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path).to_owned()
}
