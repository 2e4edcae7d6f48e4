//! Shows the progress of a validation or a comparison by watching its directory, which works for every executor.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use deposed_report::counted;
use deposed_report::scorecard::Scorecard;
use indicatif::{ProgressBar, ProgressStyle};

use crate::Failure;
use crate::cli::note;
use crate::validate::dir::ValidationDir;
use crate::validate::findings::{FindingGroup, group};
use crate::validate::store::Store;
use crate::validate::trial::{FindingKey, Purpose, Trial, TrialCounts};

/// The time between updates of the scorecard, and between status lines if there is no terminal.
const UPDATE_INTERVAL: Duration = Duration::from_secs(30);

/// On a terminal, a bar with the trials that are running, and elsewhere a line now and then.
pub(in crate::cli) struct Progress {
    bar: ProgressBar,
}

impl Progress {
    pub(in crate::cli) fn new(dir: &ValidationDir, path: &Path, activity: &str) -> Self {
        let style =
            ProgressStyle::with_template(" {bar:16} {wide_msg}").expect("the template is valid");
        let progress =
            Self { bar: ProgressBar::new(dir.manifest.budget.as_secs()).with_style(style) };
        let system = &dir.manifest.plan.system.name;
        let time = clock(dir.manifest.remaining());
        progress.note(&format!("{activity} {system} for {time} minutes; Ctrl-C stops early"));
        progress.note(&format!("results in {}", path.display()));
        progress
    }

    pub(in crate::cli) fn note(&self, line: &str) {
        self.bar.suspend(|| note(&line.replace(char::is_control, " ")));
    }

    /// Runs `work` on another thread, and reports on the trials until it returns. `watch` is called twice a
    /// second, with whether it is time to write the results so far.
    pub(super) fn show_while<T: Send>(
        &self,
        dir: &mut ValidationDir,
        mut watch: impl FnMut(&ValidationDir, bool),
        work: impl FnOnce() -> T + Send,
    ) -> T {
        let mut updated = Instant::now();
        thread::scope(|scope| {
            let work = scope.spawn(work);
            while !work.is_finished() {
                thread::sleep(Duration::from_millis(500));
                let is_due = updated.elapsed() >= UPDATE_INTERVAL;
                // A record that cannot be read now is reported at the end.
                let _ = dir.refresh();
                watch(dir, is_due);
                if is_due {
                    updated = Instant::now();
                    self.bar.is_hidden().then(|| self.note(&status(dir)));
                }
                self.bar.set_position(dir.manifest.elapsed().as_secs());
                self.bar.set_message(status(dir));
            }
            self.bar.finish_and_clear();
            work.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// Prints a line for each new finding of a validation.
pub(super) struct Announcer<'a> {
    store: &'a Store,
    announced: BTreeSet<FindingKey>,
}

impl<'a> Announcer<'a> {
    pub(super) fn new(dir: &ValidationDir, store: &'a Store) -> Self {
        Self { store, announced: finding_keys(dir, store) }
    }

    /// Has the scorecard written by `publish` if that is due or there is a new finding, and announces those.
    pub(super) fn update(
        &mut self,
        dir: &ValidationDir,
        is_due: bool,
        progress: &Progress,
        publish: impl FnOnce() -> Result<Scorecard, Failure>,
    ) {
        let keys = finding_keys(dir, self.store);
        if !is_due && keys.is_subset(&self.announced) {
            return;
        }
        match publish() {
            Ok(card) => self.announce(&card, progress),
            Err(error) => progress.note(&error.to_string()),
        }
        // The scorecard shows findings that cannot be told apart as one.
        self.announced.extend(keys);
    }

    fn announce(&mut self, card: &Scorecard, progress: &Progress) {
        for finding in
            card.findings.iter().filter(|finding| self.announced.insert(FindingKey::of(finding)))
        {
            let time = clock(Duration::from_secs(finding.found_after_seconds));
            progress.note(&format!(
                "{time} FOUND in trial {}: {} ({})",
                finding.first_trial, finding.signature, finding.impact
            ));
            progress.note(&format!("      {}", finding.occurrence));
        }
    }
}

fn finding_keys(dir: &ValidationDir, store: &Store) -> BTreeSet<FindingKey> {
    group(&dir.records, store).iter().map(FindingGroup::key).collect()
}

/// The time, what is being done, and the numbers so far.
fn status(dir: &ValidationDir) -> String {
    let time = clock(dir.manifest.elapsed());
    let TrialCounts { finished_experiments, proven_faults, operations, served, step } =
        dir.counts();
    let step = if step.is_empty() { step } else { format!(": {step}") };
    if dir.manifest.controls.is_none() && dir.manifest.comparison.is_none() {
        return format!("{time} trying the description{step}");
    }
    let ended = dir.records.iter().filter(|record| record.verdict().is_some()).count();
    let share =
        (served * 100).checked_div(operations).map(|percent| format!("served: {percent}%  "));
    let running = dir.records.iter().rfind(|record| record.outcome.is_none());
    let running = running.map(|record| describe(&record.trial) + &step).unwrap_or_default();
    format!(
        "{time} trials: {ended}  experiments: {finished_experiments}  faults: {proven_faults}  {}{running}",
        share.unwrap_or_default()
    )
}

fn describe(Trial { purpose, config, .. }: &Trial) -> String {
    match purpose {
        Purpose::Contention => "each workload alone".into(),
        Purpose::FullLoad => "full load".into(),
        Purpose::Baseline => "baseline".into(),
        Purpose::Timers => "leases and locks without faults".into(),
        Purpose::CrashPoints => "crash points".into(),
        Purpose::Storms => "storms".into(),
        Purpose::Damage => "damaged files".into(),
        Purpose::Challenges => "faults on the leader".into(),
        Purpose::Replay { trial } => format!("playing trial {trial} again"),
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
pub(in crate::cli) fn clock(time: Duration) -> String {
    format!("{:02}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
