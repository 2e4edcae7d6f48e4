//! Makes the outcome of an execution known: on the terminal, in files, and to the webhook.

use std::fs::File;
use std::io::Write;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use deposed_analysis::nightly::{Night, Triage};
use deposed_report::dashboard::{problem_notification, terminal};

use super::manifest::Manifest;
use super::night::{SUITES_DIR, SuiteDir};
use super::publish::{load_suite, write_dashboard, write_summaries};
use super::webhook::Webhook;
use crate::campaign::task::Task;
use crate::campaign::{Campaigns, Engine, Notifications, SuiteReport, child};
use crate::cluster::claim::claimant;
use crate::run_dir::UserOwned;
use crate::{Failure, exit};

pub(crate) struct Publisher<'a> {
    pub(crate) campaigns: &'a Campaigns,
    pub(crate) notifications: &'a Notifications,
}

/// The longest wait for a killed execution to let go of its locks. Its tasks in Slurm may never do so.
const EXIT_TIME: Duration = Duration::from_secs(10);

/// A process that reports the execution if this one is killed. It acts when its input ends.
pub(super) struct Deathwatch(Child);

impl Deathwatch {
    pub(super) fn dismiss(mut self) {
        if let Some(mut input) = self.0.stdin.take() {
            let _ = input.write_all(b"\n");
        }
        let _ = self.0.wait();
    }
}

impl Publisher<'_> {
    /// Returns an engine for the tasks that need no nodes.
    fn engine(&self) -> Result<Engine<'_>, Failure> {
        Engine::new(self.campaigns, Vec::new(), claimant(String::new(), None))
    }

    /// Starts the [`Deathwatch`] of a suite. Without one, the next execution reports this one's death.
    pub(super) fn watch_for_death(&self, dir: &SuiteDir) -> Option<Deathwatch> {
        let task = Task::Deathwatch {
            suite: dir.manifest.name.clone(),
            notifications: self.notifications.clone(),
        };
        let input = self.engine().ok()?.input(task, &dir.path, None);
        child::spawn(child::command().stdout(Stdio::null()).stderr(Stdio::null()), &input)
            .ok()
            .map(Deathwatch)
    }

    /// Reports the execution that a [`Deathwatch`] belongs to. A dying process closes its files one by one,
    /// so its locks can outlast the watch's input, and it would still seem to run.
    pub(crate) fn report_death(&self, name: &str) -> bool {
        let suite = self.campaigns.results.join(SUITES_DIR).join(name);
        let has_died = |dir: &SuiteDir| dir.is_newly_dead() && dir.night().has_died;
        let deadline = Instant::now() + EXIT_TIME;
        while !SuiteDir::all(&suite, &|_| {}).iter().any(has_died) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(100));
        }
        self.report(name)
    }

    /// Completes the results of a suite's executions that have died, and posts every message that is due.
    /// Returns whether all of that has worked.
    pub(crate) fn report(&self, name: &str) -> bool {
        let results = &self.campaigns.results;
        let mut has_worked = true;
        let dirs =
            SuiteDir::all(&results.join(SUITES_DIR).join(name), &|line| self.campaigns.note(line));
        for dir in dirs.iter().filter(|dir| dir.is_newly_dead()) {
            let _owner = UserOwned::new(&dir.path);
            has_worked &= self
                .complete_dead(dir)
                .inspect_err(|error| self.campaigns.note(&error.to_string()))
                .is_ok();
        }
        let _turn = self.take_turn(name);
        let (dirs, mut nights) = load_suite(results, name, &|_| {});
        self.tell(&dirs, &mut nights) && has_worked
    }

    /// Checks the runs that a dead execution left behind, and writes what it would have written.
    fn complete_dead(&self, dir: &SuiteDir) -> Result<(), Failure> {
        self.engine()?.settle_orphans(&mut dir.clone(), &Vec::from_iter(0..dir.records.len()))?;
        let (_, nights) = self.load_until(dir);
        // It may have been resumed meanwhile, or its tasks may live on in Slurm.
        if nights.last().is_some_and(|night| night.has_died) {
            dir.record_death()?;
            write_summaries(dir, &triage(&nights))?;
        }
        write_dashboard(&self.campaigns.results, &|_| {}).map(drop)
    }

    /// Records an execution that could not start, so that the previous one stops counting as the
    /// latest. Returns the failure.
    pub(super) fn record_failure(&self, manifest: Manifest, failure: Failure) -> Failure {
        let parent = &self.campaigns.results.join(SUITES_DIR).join(&manifest.name);
        // A mistyped name would otherwise stay on the dashboard forever.
        let is_typo = failure.code() == exit::NOTHING_SELECTED && !parent.exists();
        let command = format!("suite {}", manifest.name);
        let Some(dir) = (!is_typo).then(|| SuiteDir::create(parent, manifest).ok()).flatten()
        else {
            return self.alert(&command, failure);
        };
        let _owner = UserOwned::new(&dir.path);
        self.report(&dir.manifest.name);
        self.publish(&dir, None, Some(failure.to_string()));
        failure
    }

    /// Tells the webhook of a failure that belongs to no execution. Returns the failure.
    pub(super) fn alert(&self, command: &str, failure: Failure) -> Failure {
        let text = problem_notification(command, &failure.to_string());
        if let Some(Err(error)) = self.webhook().map(|webhook| webhook.post(&text)) {
            self.campaigns.note(&format!("the webhook failed: {error}"));
        }
        failure
    }

    fn webhook(&self) -> Option<Webhook<'_>> {
        self.notifications.webhook.as_deref().filter(|url| !url.is_empty()).map(Webhook)
    }

    /// Keeps other processes from posting about a suite until the file is closed, where that can be done.
    fn take_turn(&self, name: &str) -> Option<File> {
        let suite = File::open(self.campaigns.results.join(SUITES_DIR).join(name)).ok()?;
        suite.lock().ok().map(|()| suite)
    }

    /// Reads the executions of a suite, up to and including one.
    fn load_until(&self, dir: &SuiteDir) -> (Vec<SuiteDir>, Vec<Night>) {
        let (mut dirs, mut nights) =
            load_suite(&self.campaigns.results, &dir.manifest.name, &|line| {
                self.campaigns.note(line)
            });
        let own = dirs.iter().position(|other| other.path == dir.path);
        // Its directory may have been deleted meanwhile.
        let count = own.map_or(dirs.len(), |position| position + 1);
        dirs.truncate(count);
        nights.truncate(count);
        if own.is_none() {
            nights.push(dir.night());
            dirs.push(dir.clone());
        }
        (dirs, nights)
    }

    /// Posts the messages that are due, if there is a webhook. Returns false if one did not arrive.
    fn tell(&self, dirs: &[SuiteDir], nights: &mut [Night]) -> bool {
        let results = &self.campaigns.results;
        let path = std::path::absolute(results).unwrap_or_else(|_| results.clone());
        let base =
            self.notifications.results_url.clone().unwrap_or_else(|| path.display().to_string());
        let told = self.webhook().map_or(Ok(()), |webhook| webhook.tell(dirs, nights, &base));
        told.inspect_err(|error| self.campaigns.note(&format!("the webhook failed: {error}")))
            .is_ok()
    }

    /// Publishes an execution that has ended. No step depends on the success of
    /// another, because a full disk fails all but the webhook.
    pub(super) fn publish(
        &self,
        dir: &SuiteDir,
        lock: Option<File>,
        problem: Option<String>,
    ) -> SuiteReport {
        let _turn = self.take_turn(&dir.manifest.name);
        let recorded = dir.record_end(problem.as_deref());
        drop(lock);
        let (dirs, mut nights) = self.load_until(dir);
        let last = nights.len() - 1;
        (nights[last].problem, nights[last].is_untold) = (problem, true);
        // A Slurm task may still hold the lock of its cell.
        nights[last].in_progress = false;
        let summarized = write_summaries(dir, &triage(&nights));
        let dashboard = write_dashboard(&self.campaigns.results, &|_| {});

        let mut paths = String::new();
        if summarized.is_ok() {
            paths += &format!(" summary    {}\n", dir.path.join("summary.md").display());
        }
        paths.extend(
            dashboard.iter().flatten().map(|path| format!(" dashboard  {}\n", path.display())),
        );
        if let Err(error) = recorded.and(summarized).and(dashboard) {
            self.campaigns.note(&error.to_string());
            nights[last].problem.get_or_insert(format!("the results could not be stored: {error}"));
        }

        let text = terminal(&triage(&nights)) + &paths;
        self.tell(&dirs, &mut nights);
        if self.webhook().is_none() {
            let _ = dir.mark_told();
        }
        let night = nights.swap_remove(last);
        SuiteReport { exit_code: dir.exit_code(night.status()), night, text }
    }
}

fn triage(nights: &[Night]) -> Triage<'_> {
    Triage::new(nights).expect("the execution itself is among the nights")
}
