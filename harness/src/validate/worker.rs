//! Runs the trials of a validation or a comparison one after another, on one set of nodes.

use std::future::pending;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use deposed_analysis::Ending;
use deposed_checkers::Verdict;

use super::admission::{Admission, CpuTimes};
use super::controls::ControlResults;
use super::dir::ValidationDir;
use super::search::Search;
use super::store::Target;
use super::tally::Tally;
use super::trial::{End, Purpose, Record};
use crate::cluster::inventory::NodeSpec;
use crate::event::Events;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::{self, Consent, Reports, Test};
use crate::run_dir::RunDir;
use crate::runner::{Conformance, ConformanceScope, check_conformance, run};
use crate::{Failure, Registry};

/// After this many failed trials in a row, the nodes themselves are taken to be broken.
const FAILURES_MAX: u32 = 3;
/// The number of times that the store is set up for its controls, if that fails.
const CONTROL_ATTEMPTS: u32 = 2;
/// The pause of a worker that has nothing to do until another's trial has ended.
const IDLE: Duration = Duration::from_secs(1);

/// The trials for each core with which a comparison begins. Its trials mostly wait for the store's timers, and
/// are too short to be watched before the next one starts.
pub(crate) const COMPARED_PER_CORE: usize = 2;

/// The context in which trials run.
pub(crate) struct Worker<'a> {
    /// The store of a validation, or one for each design of a comparison.
    pub(crate) targets: &'a [Target],
    pub(crate) registry: &'a Registry,
    pub(crate) consent: Consent,
    pub(crate) events: &'a Events,
    pub(crate) interrupt: &'a Interrupt,
    /// Whether the worker shares a machine with others, and starts a trial only if that has room for it.
    pub(crate) yields: bool,
    /// Called with each trial's run directory and test before the trial starts.
    pub(crate) on_start: &'a dyn Fn(&RunDir, &Test),
}

impl Worker<'_> {
    /// Runs trials until the budget is used up or the worker is interrupted.
    pub(crate) async fn work(
        &self,
        dir: &mut ValidationDir,
        nodes: &[NodeSpec],
    ) -> Result<(), Failure> {
        let is_comparison = dir.manifest.comparison.is_some();
        // The trials of a comparison are judged as plain runs are, by their own evidence.
        if !is_comparison && !self.await_controls(dir, nodes).await? {
            return Ok(());
        }
        let mut failures = 0;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut admission =
            Admission::new(if is_comparison { cores * COMPARED_PER_CORE } else { cores });
        // The store may have been mended since the trials of an earlier execution.
        let earlier = dir.records.iter().take_while(|record| record.outcome.is_some()).count();
        while self.interrupt.level() == InterruptLevel::None {
            dir.refresh()?;
            if let Some(reason) = dead_end(dir, &dir.records[earlier..]) {
                return Err(Failure::infrastructure(anyhow!("{reason}")));
            }
            let claim = dir.claim(|ValidationDir { manifest, records, .. }| {
                if self.yields && !has_room(&mut admission, records) {
                    return None;
                }
                if let Some(comparison) = &manifest.comparison {
                    return comparison.next(records, manifest.remaining());
                }
                let search = Search {
                    store: &self.targets[0].store,
                    seed: manifest.plan.seed,
                    records,
                    earlier: &manifest.earlier,
                    budget: manifest.budget,
                    remaining: manifest.remaining(),
                    focus: manifest.focus,
                };
                search.next()
            })?;
            let Some(claim) = claim else {
                admission.release();
                if dir.records.iter().all(|record| record.outcome.is_some()) {
                    break;
                }
                tokio::time::sleep(IDLE).await;
                continue;
            };
            let start = Instant::now();
            let end = self.run(dir, &claim.record, nodes).await?;
            let record = dir.finish(claim, end.clone(), start.elapsed())?;
            // A failed trial is kept for what was odd in it, but has failed all the same.
            let has_failed =
                matches!(end, End::Failed { .. }) && record.verdict() == Some(Verdict::Unknown);
            let end = if has_failed { Some(&end) } else { record.end() };
            match end {
                Some(End::OtherBuild) => {
                    return Err(Failure::usage(anyhow!(
                        "the nodes now run another build of the store than the earlier trials did; \
                         start again, without --resume"
                    )));
                }
                Some(End::Failed { reason } | End::Unsupported { reason })
                    if failures + 1 == FAILURES_MAX =>
                {
                    return Err(Failure::infrastructure(anyhow!("{reason}")));
                }
                Some(End::Failed { .. } | End::Unsupported { .. }) => failures += 1,
                Some(End::Checked { .. }) => failures = 0,
                _ => {}
            }
        }
        Ok(())
    }

    /// Carries out the controls, or waits for the worker that does. Returns whether they were done in time.
    async fn await_controls(
        &self,
        dir: &mut ValidationDir,
        nodes: &[NodeSpec],
    ) -> Result<bool, Failure> {
        let mut failures = 0;
        while self.interrupt.level() == InterruptLevel::None && !dir.manifest.remaining().is_zero()
        {
            let lock = dir.try_lock_controls()?;
            dir.refresh()?;
            if dir.manifest.controls.is_some() {
                return Ok(true);
            }
            if lock.is_none() {
                tokio::time::sleep(IDLE).await;
                continue;
            }
            let Some(conformance) = self.run_controls(dir, nodes).await? else {
                break;
            };
            match ControlResults::of(&conformance) {
                Ok(results) => dir.record_controls(&results)?,
                // One trial goes ahead, since a store that crashes in its setup is a finding.
                Err(reason) if failures + 1 == CONTROL_ATTEMPTS => {
                    dir.record_controls(&ControlResults::untried(&reason))?
                }
                Err(_) => failures += 1,
            }
        }
        Ok(false)
    }

    /// Returns `None` if the controls are interrupted, or take longer than the budget.
    async fn run_controls(
        &self,
        dir: &ValidationDir,
        nodes: &[NodeSpec],
    ) -> Result<Option<Conformance>, Failure> {
        let mut plan = self.targets[0].base.clone();
        // No one workload has to check what the user asks for, and the controls check none of it.
        plan.system.guarantee_overrides.clear();
        plan.system.upgrade = None;
        let test = plan::validate(plan, self.registry, self.consent)?;
        let nodes = &nodes[..test.plan.cluster.nodes.len()];
        let own_interrupt = Interrupt::new();
        let stop = async {
            self.interrupt
                .unless(InterruptLevel::Stop, tokio::time::sleep(dir.manifest.remaining()))
                .await;
            own_interrupt.raise("the end of the validation");
            pending().await
        };
        let tally = Tally::new(dir.controls_counts_path());
        let events = &tally.listener(self.events.clone());
        let controls = check_conformance(
            &test,
            ConformanceScope::Controls,
            nodes,
            events,
            &own_interrupt,
            &|_| {},
        );
        let conformance = tokio::select! {
            never = tally.publish(|| ()) => never,
            result = controls => result?,
            never = stop => never,
        };
        Ok((own_interrupt.level() == InterruptLevel::None).then_some(conformance))
    }

    /// Runs one trial, and returns the way in which it ended unless its run directory has a verdict.
    async fn run(
        &self,
        dir: &ValidationDir,
        Record { number, trial, .. }: &Record,
        nodes: &[NodeSpec],
    ) -> Result<End, Failure> {
        let Target { base, store, .. } = &self.targets[trial.purpose.design()];
        let offset = match trial.purpose {
            Purpose::Comparison { round, .. } => round,
            _ => *number,
        };
        let seed = dir.manifest.plan.seed.wrapping_add(offset as u64);
        let mut plan = store.plan(&trial.config, base, seed);
        plan.fail_fast &= !trial.goes_on;
        let failed = dir.manifest.controls.iter().flat_map(|controls| controls.failed.keys());
        plan.system.failed_instruments = failed.copied().collect();
        let test: Test = match plan::validate(plan, self.registry, self.consent) {
            Ok(test) => Test { reports: Reports::UnlessValid, ..test },
            Err(refusal) => return Ok(End::Unsupported { reason: refusal.to_string() }),
        };
        let run_dir = RunDir::create_at(&dir.run_path(*number))?;
        (self.on_start)(&run_dir, &test);
        let tally = Tally::new(dir.counts_path(*number));
        let events = tally.listener(self.events.clone());
        // A part of a trial that is counted would pass for a miss.
        let is_counted = matches!(
            trial.purpose,
            Purpose::Reduction { .. } | Purpose::Remedy { .. } | Purpose::Comparison { .. }
        );
        let is_worth_finishing = || !is_counted && tally.counts().finished_experiments > 0;
        let own_interrupt = Interrupt::new();
        let never_served = |time| tally.never_served(time).filter(|_| !has_served(dir));
        let stop_unless_served = || {
            let is_running = own_interrupt.level() == InterruptLevel::None;
            if is_running && never_served(test.plan.limits.recovery_time()).is_some() {
                own_interrupt.raise("a store that serves nothing");
            }
        };
        let result = tokio::select! {
            never = tally.publish(stop_unless_served) => never,
            result = run(&test, nodes, &run_dir, &events, &own_interrupt) => result,
            never = self.pass_on_interrupts(&own_interrupt, is_worth_finishing) => never,
        };
        let is_own_size = trial.config.nodes == store.clusters[0].nodes;
        Ok(match result.ending {
            // The signal that ends a worker may reach its lab first.
            _ if self.interrupt.level() != InterruptLevel::None => End::CutOff,
            _ if let Some(reason) = never_served(Duration::ZERO) => {
                End::NeverServed { reason: test.redactor.text(&reason) }
            }
            // A description may be written for one size of cluster without saying so.
            Ending::CrashedInSetup if !is_own_size => End::Unsupported {
                reason: format!("the store did not start on {} nodes", trial.config.nodes),
            },
            Ending::Infrastructure { reason } if result.unsupported => End::Unsupported { reason },
            Ending::Infrastructure { reason }
            | Ending::Client { reason }
            | Ending::Bug { reason } => End::Failed { reason },
            Ending::Normal
            | Ending::CrashedInSetup
            | Ending::Interrupted { .. }
            | Ending::Unknown => End::CutOff,
        })
    }

    /// Interrupts a trial when the worker is interrupted. One that has finished experiments is first given the
    /// time for its final reads, without which they would show nothing.
    async fn pass_on_interrupts<T>(
        &self,
        trial: &Interrupt,
        is_worth_finishing: impl Fn() -> bool,
    ) -> T {
        self.interrupt.unless(InterruptLevel::Stop, pending::<()>()).await;
        let by = self.interrupt.by().unwrap_or_default();
        if is_worth_finishing() {
            trial.wind_up(by);
        } else {
            trial.raise(by);
        }
        self.interrupt.unless(InterruptLevel::HealOnly, pending::<()>()).await;
        while trial.raise(by) < InterruptLevel::HealOnly {}
        pending().await
    }
}

/// Returns whether the store has served an operation in any trial, as of now.
fn has_served(dir: &ValidationDir) -> bool {
    let Ok(mut now) = ValidationDir::open(&dir.path) else { return true };
    now.refresh().is_err() || now.records.iter().any(Record::has_served) || now.counts().served > 0
}

/// Returns whether this machine can carry another trial. The one that measures the store has it to itself, since
/// the load of all later trials follows from that.
fn has_room(admission: &mut Admission, records: &[Record]) -> bool {
    let running = records.iter().filter(|record| record.outcome.is_none());
    if running.clone().any(|record| record.trial.purpose == Purpose::Contention) {
        return false;
    }
    admission.admits(running.map(|record| record.number).collect(), Instant::now(), CpuTimes::now())
}

/// Returns the reason why no further trial can show anything, if one of the `recent` ones has found that out.
fn dead_end<'a>(dir: &ValidationDir, recent: &'a [Record]) -> Option<&'a str> {
    if dir.records.iter().any(Record::has_served) {
        return None;
    }
    let was_never_set_up =
        dir.manifest.controls.as_ref().is_some_and(|controls| controls.has_setup_failed);
    recent.iter().find_map(|record| match record.end()? {
        End::NeverServed { reason } => Some(&**reason),
        End::Failed { reason } if was_never_set_up => Some(reason),
        End::Checked { .. } if was_never_set_up => Some(&record.checked_run()?.title),
        _ => None,
    })
}
