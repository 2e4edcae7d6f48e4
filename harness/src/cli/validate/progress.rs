//! Shows a validation's progress by watching its directory, which works for every executor.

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

/// A line for each finding and, on a terminal, a bar with the trials that are running.
pub(super) struct Progress {
    bar: ProgressBar,
}

impl Progress {
    pub(super) fn new(dir: &ValidationDir, path: &Path) -> Self {
        let style =
            ProgressStyle::with_template(" {bar:16} {wide_msg}").expect("the template is valid");
        let progress =
            Self { bar: ProgressBar::new(dir.manifest.budget.as_secs()).with_style(style) };
        let (system, time) = (&dir.manifest.plan.system.name, clock(dir.manifest.remaining()));
        progress.note(&format!("validating {system} for {time} minutes; Ctrl-C stops early"));
        progress.note(&format!("results in {}", path.display()));
        progress
    }

    pub(super) fn note(&self, line: &str) {
        self.bar.suspend(|| note(&line.replace(char::is_control, " ")));
    }

    /// Runs `work` on another thread, and reports on the trials until it returns. `publish` writes
    /// the scorecard.
    pub(super) fn show_while<T: Send>(
        &self,
        dir: &mut ValidationDir,
        store: &Store,
        publish: impl Fn(&ValidationDir) -> Result<Scorecard, Failure>,
        work: impl FnOnce() -> T + Send,
    ) -> T {
        let keys = |dir: &ValidationDir| {
            BTreeSet::from_iter(group(&dir.records, store).iter().map(FindingGroup::key))
        };
        let (mut announced, mut updated) = (keys(dir), Instant::now());
        thread::scope(|scope| {
            let work = scope.spawn(work);
            while !work.is_finished() {
                thread::sleep(Duration::from_millis(500));
                let is_due = updated.elapsed() >= UPDATE_INTERVAL;
                let has_news = dir.refresh().is_ok() && !keys(dir).is_subset(&announced);
                if is_due || has_news {
                    match publish(dir) {
                        Ok(card) => self.announce(&card, &mut announced),
                        Err(error) => self.note(&error.to_string()),
                    }
                    // The scorecard shows findings that cannot be told apart as one.
                    announced.extend(keys(dir));
                }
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

    fn announce(&self, card: &Scorecard, announced: &mut BTreeSet<FindingKey>) {
        for finding in card.findings.iter().filter(|it| announced.insert(FindingKey::of(it))) {
            let time = clock(Duration::from_secs(finding.found_after_seconds));
            self.note(&format!(
                "{time} FOUND in trial {}: {} ({})",
                finding.first_trial, finding.signature, finding.impact
            ));
            self.note(&format!("      {}", finding.occurrence));
        }
    }
}

/// The time, the numbers of trials, finished experiments and proven faults, and the latest trial that is running.
fn status(dir: &ValidationDir) -> String {
    let ended = dir.records.iter().filter(|record| record.verdict().is_some()).count();
    let TrialCounts { finished_experiments, proven_faults } = dir.counts();
    let running = dir.records.iter().rfind(|record| record.outcome.is_none());
    let running = running.map(|record| describe(&record.trial)).unwrap_or_default();
    format!(
        "{} trials: {ended}  experiments: {finished_experiments}  faults: {proven_faults}  {running}",
        clock(dir.manifest.elapsed())
    )
}

fn describe(Trial { purpose, config, .. }: &Trial) -> String {
    match purpose {
        Purpose::Contention => "each workload alone".into(),
        Purpose::FullLoad => "full load".into(),
        Purpose::Baseline => "baseline".into(),
        Purpose::Timers => "leases and locks without faults".into(),
        Purpose::CrashPoints => "crash points".into(),
        Purpose::Stall { trial } => format!("repeating the stall of trial {trial}"),
        Purpose::Walk => format!("walk on {}", counted(config.nodes as u64, "node")),
        Purpose::Reduction { finding } => {
            format!("reducing the finding of trial {}", finding.trial)
        }
    }
}

/// Formats a duration as `MM:SS`.
pub(super) fn clock(time: Duration) -> String {
    format!("{:02}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
