//! The executor, which plays the experiments of a run one after another.
//!
//! Each injection has a task of its own (`injection`), which collects evidence and waits for restarts in
//! the background. The `sequencer` takes the steps in order and tells these tasks when to begin and when
//! to heal. The `assignment` finds the nodes of the roles. Once all tasks have ended, the `checkpoint`
//! has the store prove that it has recovered, and calls for a `repair` if it has not.

mod assignment;
mod checkpoint;
mod checks;
mod first_start;
mod injection;
mod losses;
mod pool;
mod progress;
mod reaction;
pub(super) mod repair;
mod sequencer;
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use deposed_core::plan::Plan;
use deposed_core::scenario::{
    Experiment, ExperimentEvent, ExperimentPart, Load, Place, ReadBackOccasion, Scenario, Step,
};
use deposed_core::{
    Effect, EventSender, FaultSpec, LoadControl, Node, Prolongation, Stop, System, Target,
    WaiverForecast,
};
use futures_util::future::{join, join_all};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use self::checkpoint::{Checker, Demands};
pub(crate) use self::checks::errors;
pub use self::first_start::FirstStart;
use self::injection::{Handle, Task};
use self::pool::NodeCheck;
pub(crate) use self::pool::{Pool, injections};
use self::sequencer::{Interruption, Sequencer};
use super::coordinator::Coordinator;
use super::driver::Driver;
use super::own_outages::OwnOutages;
use crate::Result;

/// The experiments of one run, with the faults that they need.
pub struct Executor {
    scenario: Scenario,
    /// Whether the experiments were drawn to fill the run's time, so that it does not end with them.
    is_drawn: bool,
    /// The faults without which the run is not `valid`.
    demanded: Vec<FaultSpec>,
    pool: Pool,
    run: Arc<Coordinator>,
    own_outages: Arc<OwnOutages>,
    load: LoadControl,
    demands: Demands,
    seed: u64,
    /// The effect of the fault in the first start, once that is over.
    first_start: Option<Effect>,
}

impl Executor {
    /// Creates the executor of a resolved plan, and lets its faults check the nodes.
    pub(crate) async fn new(plan: &Plan, mut pool: Pool, run: Arc<Coordinator>) -> Result<Self> {
        let own_outages = Arc::new(OwnOutages::new(run.clone()).await?);
        let demanded = Vec::from_iter(plan.faults.demanded().into_iter().cloned());
        pool.check_nodes(NodeCheck::Prepare, &run.cx, &demanded).await?;
        pool.revise_effects(&run.shared.guarantees, &demanded);
        let demands = Demands::of(plan, WaiverForecast::new(plan, &*run.cx.system));
        Ok(Self {
            scenario: plan.faults.experiments().cloned().unwrap_or_default(),
            is_drawn: plan.faults.scenario.is_none(),
            demanded,
            pool,
            run,
            own_outages,
            load: LoadControl::default(),
            demands,
            seed: plan.seed,
            first_start: None,
        })
    }

    /// Returns the link through which the executor directs the clients.
    pub fn load_control(&self) -> LoadControl {
        self.load.clone()
    }

    /// Returns the outages that the store brings about itself. They go on after the executor has ended.
    pub fn own_outages(&self) -> Arc<OwnOutages> {
        self.own_outages.clone()
    }

    /// Returns the optional faults that are left out because they cannot work on these nodes, with the reasons.
    pub const fn unsupported(&self) -> &BTreeMap<String, String> {
        &self.pool.unsupported
    }

    /// Moves its regions apart, and measures the healthy cluster. Call this after the setup, and before [`Self::run`].
    ///
    /// # Errors
    /// If a measurement fails, or shows that a demanded fault cannot work on this cluster.
    pub async fn baseline(&mut self) -> Result<()> {
        self.run.apply_standing_delays().await?;
        self.pool.check_nodes(NodeCheck::Baseline, &self.run.cx, &self.demanded).await
    }

    /// Plays the experiments until they are over or `stop` is set. The last one is healed even if events can
    /// no longer be recorded, and has its checkpoint if the clients still work. The last checkpoint and the
    /// final reads follow. Returns one message for each reason why those reads, or an experiment that is not optional,
    /// were not finished, or the plan's regions did not last.
    ///
    /// # Errors
    /// [`FaultError::NotHealed`](deposed_core::FaultError::NotHealed) if a fault may still be active. An
    /// injection that merely fails is recorded in the history instead.
    pub async fn run(self, events: EventSender, mut stop: Stop) -> Result<Vec<String>> {
        let mut course = Course::new(&self, events, stop.clone());
        course.begin().await;
        let result = course.play_all().await;
        course.record_missing_faults().await;
        course.prolongation = None;
        result?;
        if self.is_drawn && !course.is_beyond_repair {
            stop.wait().await;
        }
        if !course.checker.conclude().await? {
            course.unfinished.push("the final reads did not finish".into());
        }
        course.unfinished.extend(self.run.lost_standing_delays().await);
        Ok(course.unfinished)
    }
}

/// The state of an [`Executor`] while it runs.
struct Course<'a> {
    executor: &'a Executor,
    events: EventSender,
    stop: Stop,
    start: Instant,
    sequencer: Sequencer<'a>,
    checker: Checker<'a>,
    /// The number of injections so far that had each name.
    occurrences: BTreeMap<&'a str, u64>,
    /// The number of the next injection's lock.
    next_lock: u32,
    /// The faults of which the history has an injection, even if that was skipped.
    recorded: BTreeSet<FaultSpec>,
    /// The number of experiments for which the run is prolonged, and the request to do so until then.
    owed: usize,
    prolongation: Option<Prolongation>,
    unfinished: Vec<String>,
    is_beyond_repair: bool,
}

impl<'a> Course<'a> {
    fn new(executor: &'a Executor, events: EventSender, stop: Stop) -> Self {
        let Executor { scenario, run, load, seed, .. } = executor;
        let start = Instant::now();
        let owed = if executor.is_drawn { owed_experiments(scenario) } else { 0 };
        let until = start.into_std() + run.timing.latest_end();
        Self {
            executor,
            sequencer: Sequencer::new(scenario, run, events.clone(), load, stream(*seed, "", 0)),
            checker: Checker::new(executor, events.clone(), stop.clone()),
            prolongation: (owed > 0).then(|| events.activity().prolong(until)),
            events,
            stop,
            start,
            occurrences: BTreeMap::new(),
            next_lock: 0,
            recorded: BTreeSet::new(),
            owed,
            unfinished: Vec::new(),
            is_beyond_repair: false,
        }
    }

    async fn begin(&mut self) {
        for spec in &self.executor.demanded {
            let mut fault = self.executor.pool.get(spec, 0).lock().await;
            let run = &self.executor.run;
            Driver::new(&mut fault, run, 0, self.events.clone(), self.stop.clone())
                .record_plan()
                .await;
        }
        self.checker.sample_first_states().await;
    }

    async fn play_all(&mut self) -> Result<()> {
        let Executor { scenario, run, is_drawn, .. } = self.executor;
        if scenario.experiments.is_empty() {
            return Ok(());
        }
        // Without the sync, a power loss could undo the setup, and the store would be blamed for that.
        if let Err(error) = self.sequencer.begin().await {
            self.unfinished.push(format!("the scenario did not begin: {error}"));
            return Ok(());
        }
        for (index, experiment) in scenario.experiments.iter().enumerate() {
            if index == self.owed {
                self.prolongation = None;
            }
            let is_too_late =
                *is_drawn && index >= self.owed && !run.timing.fits(self.start.elapsed());
            if self.stop.is_set() || self.is_beyond_repair || is_too_late {
                if scenario.experiments[index..].iter().any(|later| !later.is_optional) {
                    let why = if self.is_beyond_repair {
                        Interruption::BeyondRepair
                    } else {
                        Interruption::Stopped
                    };
                    self.unfinished
                        .push(format!("the scenario ended before experiment {}: {why}", index + 1));
                }
                break;
            }
            // Nothing has been written before the first.
            if index > 0 {
                self.read_back_before(experiment, 0..experiment.ending_start()).await;
            }
            self.play(index, experiment).await?;
        }
        Ok(())
    }

    /// Reads everything back if one of some steps may begin a probe.
    async fn read_back_before(&mut self, experiment: &Experiment, positions: Range<usize>) {
        let steps = experiment.steps().take(positions.end).skip(positions.start);
        let may_end_durability = |spec| {
            let effect = self.executor.pool.effect(spec);
            self.executor.demands.forecast.may_end_durability(effect)
                || self.may_probe(experiment, spec)
        };
        if Vec::from_iter(steps.filter_map(Step::fault)).into_iter().any(may_end_durability) {
            self.checker.read_back_before_probe(ReadBackOccasion::BeforeExperiment).await;
        }
    }

    /// Returns whether a fault may go beyond what the store tolerates. The user asks for that by writing a scenario,
    /// or by listing a fault that is too much by itself.
    fn may_probe(&self, experiment: &Experiment, spec: &FaultSpec) -> bool {
        let Executor { pool, demands, is_drawn, .. } = self.executor;
        let exceeds = |target| demands.forecast.exceeds_tolerance(target, pool.effect(spec));
        if *is_drawn {
            return exceeds(if pool.hits_cluster(spec) {
                Some(&Target::All)
            } else {
                spec.target.as_ref()
            });
        }
        !experiment.is_optional && exceeds(Some(&Target::All))
    }

    async fn play(&mut self, index: usize, experiment: &'a Experiment) -> Result<()> {
        let began = ExperimentEvent::Began { experiment: index, name: experiment.name.clone() };
        // The interpreter ends the run itself if it cannot record.
        let _ = self.events.record(began.to_op()).await;
        let turns_so_far = self.prolongation.is_some().then_some(index as u64 + 1);
        self.sequencer.begin_experiment(index, experiment, turns_so_far);
        let ending = experiment.ending_start();
        let next = self.executor.scenario.experiments.get(index + 1);
        for (part, positions) in [
            (ExperimentPart::Checkpoint, 0..ending),
            (ExperimentPart::Ending, ending..experiment.step_count()),
        ] {
            if part == ExperimentPart::Ending && !self.is_beyond_repair {
                self.read_back_before(experiment, positions.clone()).await;
            }
            if self.take_steps(index, experiment, positions.clone()).await? {
                let is_last = positions.end == experiment.step_count();
                let needs_tracer =
                    is_last && next.is_some_and(|next| self.executor.pool.needs_tracer(next));
                self.is_beyond_repair = !self.checker.check(part, needs_tracer).await?;
            }
            if self.is_beyond_repair {
                self.sequencer.give_up();
            }
            if self.executor.load.order().load != Load::Normal {
                self.sequencer.reset_load().await;
            }
        }
        let interruption = self.sequencer.take_interruption();
        if let Some((position, why)) = interruption.as_ref().filter(|_| !experiment.is_optional) {
            let step =
                experiment.steps().nth(*position).map(ToString::to_string).unwrap_or_default();
            self.unfinished.push(format!(
                "the scenario ended at {}step {} of {} ({step}): {why}",
                self.executor.scenario.prefix_for(index),
                position + 1,
                experiment.step_count()
            ));
        }
        let is_cut_off = matches!(interruption, Some((_, Interruption::Stopped)));
        let _ = self.events.record(ExperimentEvent::Ended { is_cut_off }.to_op()).await;
        Ok(())
    }

    /// Takes some steps of an experiment, heals their faults and waits for the restarts. Returns whether any
    /// fault may have struck.
    async fn take_steps(
        &mut self,
        index: usize,
        experiment: &'a Experiment,
        positions: Range<usize>,
    ) -> Result<bool> {
        let Executor { pool, run, seed, first_start, .. } = self.executor;
        let mut handles = BTreeMap::<usize, Vec<Handle>>::new();
        let mut uses = BTreeMap::<FaultSpec, usize>::new();
        let mut tasks = Vec::new();
        for planned in
            injections(experiment).filter(|planned| positions.contains(&planned.position))
        {
            let earlier_uses = uses.entry(planned.spec.clone()).or_default();
            let fault = pool.get(&planned.spec, *earlier_uses);
            *earlier_uses += 1;
            let (handle, link) = Handle::new(&planned.spec, &*fault.lock().await);
            handles.entry(planned.position).or_default().push(handle);
            if let Some(reason) = pool.obstacle(&planned.spec) {
                link.conclude(Effect::Skipped, reason);
                continue;
            }
            if planned.spec.is_at_first_start() {
                link.conclude(
                    first_start.unwrap_or(Effect::Skipped),
                    "it did not strike in the setup",
                );
                self.recorded.insert(planned.spec);
                continue;
            }
            let occurrence = self.occurrences.entry(planned.name).or_default();
            *occurrence += 1;
            self.next_lock += 1;
            let task = Task {
                fault,
                run,
                lock: self.next_lock,
                rng: stream(*seed, planned.name, *occurrence),
                events: self.events.clone(),
                stop: self.stop.clone(),
                place: Place { experiment: index, part: planned.part, position: planned.position },
                is_required: planned.is_required,
                may_probe: self.may_probe(experiment, &planned.spec),
            };
            tasks.push(task.perform(link));
        }
        let taking = self.sequencer.take_steps(positions, handles, self.stop.clone());
        let ((), results) = join(taking, join_all(tasks)).await;
        let handles = self.sequencer.record_injections().await;
        let begun = handles.iter().filter(|handle| handle.has_begun());
        self.recorded.extend(begun.map(|handle| handle.spec.clone()));
        results.into_iter().collect::<Result<()>>()?;
        for handle in handles.iter().filter(|handle| handle.may_have_struck()) {
            let effect = pool.effect(&handle.spec);
            self.checker.note_strike(effect);
            // A spare may take over the replica of a member that leaves.
            if effect.is_removed {
                self.events.activity().forget_positions(&handle.progress.borrow().nodes);
            }
        }
        Ok(handles.iter().any(Handle::may_have_struck))
    }

    /// Records why a demanded fault has no injection, so that the report can tell.
    async fn record_missing_faults(&self) {
        let Executor { demanded, pool, run, is_drawn, .. } = self.executor;
        let why = if *is_drawn {
            "the run ended before this fault's turn; raise --time"
        } else {
            "the scenario ended before this step"
        };
        for spec in demanded.iter().filter(|spec| !self.recorded.contains(spec)) {
            let mut fault = pool.get(spec, 0).lock().await;
            let mut driver =
                Driver::new(&mut fault, run, 0, self.events.clone(), self.stop.clone());
            driver.record_skipped(why.into()).await;
        }
    }
}

/// Returns the number of drawn experiments until every fault has had a turn, and an upgrade all its steps.
fn owed_experiments(scenario: &Scenario) -> usize {
    let mut seen = BTreeSet::new();
    let mut owed = 0;
    for (index, experiment) in scenario.experiments.iter().enumerate() {
        for fault in experiment.faults() {
            if seen.insert(fault) || fault.is_upgrade() {
                owed = index + 1;
            }
        }
    }
    owed
}

/// Returns the random numbers of one injection. They depend on its name and not on its place, so it makes
/// the same choices in a replay that leaves other steps out.
fn stream(seed: u64, name: &str, occurrence: u64) -> ChaCha8Rng {
    // FNV-1a, which unlike the standard library's hashers is the same in every release.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(name.bytes().chain(occurrence.to_le_bytes()).fold(0xcbf2_9ce4_8422_2325, mix));
    rng
}

/// Returns the nodes that can have a role: those that run the store itself.
pub(super) fn replicas<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    system: &dyn System,
) -> Vec<String> {
    let replicas = nodes.into_iter().filter(|node| system.is_replica(node));
    replicas.map(|node| node.name.to_string()).collect()
}
