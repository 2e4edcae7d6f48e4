//! Runs the trials of a validation or a comparison one after another, on one set of nodes.

use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use deposed_analysis::Ending;
use deposed_core::scenario::{ExperimentEvent, ExperimentRecord, Place};
use deposed_history::{Effect, FaultAction, FaultEvent, Header, History, Op, Position};

use super::admission::{Admission, CpuTimes};
use super::controls::ControlResults;
use super::dir::ValidationDir;
use super::search::Search;
use super::store::Target;
use super::trial::{End, Purpose, Record, TrialCounts};
use crate::cluster::inventory::NodeSpec;
use crate::event::{Event, Events};
use crate::interpreter::RunEvent;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::{self, Consent, Reports, Test};
use crate::run_dir::RunDir;
use crate::runner::{Conformance, ConformanceScope, check_conformance, run};
use crate::suite::dir::write_json;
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
        while self.interrupt.level() == InterruptLevel::None {
            let claim = dir.claim(|ValidationDir { manifest, records, .. }| {
                let running = records
                    .iter()
                    .filter(|record| record.outcome.is_none())
                    .map(|record| record.number);
                if self.yields
                    && !admission.admits(running.collect(), Instant::now(), CpuTimes::now())
                {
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
                if dir.records.iter().all(|record| record.outcome.is_some()) {
                    break;
                }
                tokio::time::sleep(IDLE).await;
                continue;
            };
            let start = Instant::now();
            let end = self.run(dir, &claim.record, nodes).await?;
            let record = dir.finish(claim, end, start.elapsed())?;
            match record.end() {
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
            let Some(conformance) = self.run_controls(dir.manifest.remaining(), nodes).await?
            else {
                break;
            };
            match ControlResults::of(&conformance) {
                Ok(results) => dir.record_controls(&results)?,
                // The trials go ahead, since a store that crashes in its setup is a finding.
                Err(reason) if failures + 1 == CONTROL_ATTEMPTS => {
                    dir.record_controls(&ControlResults::untried(&reason))?
                }
                Err(_) => failures += 1,
            }
        }
        Ok(false)
    }

    /// Returns `None` if the controls are interrupted, or take longer than `limit`.
    async fn run_controls(
        &self,
        limit: Duration,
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
            self.interrupt.unless(InterruptLevel::Stop, tokio::time::sleep(limit)).await;
            own_interrupt.raise("the end of the validation");
            pending().await
        };
        let conformance = tokio::select! {
            result = check_conformance(&test, ConformanceScope::Controls, nodes, self.events, &own_interrupt) => result?,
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
        let has_finished_any = Arc::new(AtomicBool::new(false));
        let events =
            counting(self.events.clone(), dir.counts_path(*number), has_finished_any.clone());
        // A part of a trial that is counted would pass for a miss.
        let is_counted = matches!(
            trial.purpose,
            Purpose::Reduction { .. } | Purpose::Remedy { .. } | Purpose::Comparison { .. }
        );
        let is_worth_finishing = || !is_counted && has_finished_any.load(Ordering::Relaxed);
        let own_interrupt = Interrupt::new();
        let result = tokio::select! {
            result = run(&test, nodes, &run_dir, &events, &own_interrupt) => result,
            never = self.pass_on_interrupts(&own_interrupt, is_worth_finishing) => never,
        };
        let is_own_size = trial.config.nodes == store.clusters[0].nodes;
        Ok(match result.ending {
            // The signal that ends a worker may reach its lab first.
            _ if self.interrupt.level() != InterruptLevel::None => End::CutOff,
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
            trial.wind_up();
        } else {
            trial.raise(by);
        }
        self.interrupt.unless(InterruptLevel::HealOnly, pending::<()>()).await;
        while trial.raise(by) < InterruptLevel::HealOnly {}
        pending().await
    }
}

/// Returns a listener that passes a trial's events on, and keeps its [`TrialCounts`] in a file.
fn counting(events: Events, path: PathBuf, has_finished_any: Arc<AtomicBool>) -> Events {
    let mut experiments = Vec::new();
    let mut counts = TrialCounts::default();
    Events::new(move |event| {
        if let Event::Run { run: RunEvent::Fault { op } } = &event {
            let earlier = counts;
            if let Some(event) = ExperimentEvent::parse(op) {
                ExperimentRecord::add(&mut experiments, event, op.time);
            }
            counts.finished_experiments =
                experiments.iter().filter(|record| record.is_finished()).count();
            counts.proven_faults += usize::from(proves_planned_fault(op));
            if counts != earlier {
                has_finished_any.store(counts.finished_experiments > 0, Ordering::Relaxed);
                // Only the status line depends on it.
                let _ = write_json(&path, &counts);
            }
        }
        events.emit(event);
    })
}

fn proves_planned_fault(op: &Op) -> bool {
    let history = History::from_ops(Header::default(), [op]);
    let Some(event) = FaultEvent::parse(history.op(Position::FIRST)) else { return false };
    event.action == FaultAction::Inject
        && event.choice.get(Place::PARAMETER).is_some()
        && event.evidence.is_some_and(|evidence| evidence.effect == Effect::Proven)
}
