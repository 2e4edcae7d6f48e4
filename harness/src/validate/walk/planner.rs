//! The state of a walk while it is planned, and the steps that all situations are made of.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::scenario::{Condition, Experiment, ExperimentPart, Load, Role, Scenario, Step};
use deposed_core::{
    ChaCha8Rng, FaultFamily, FaultPlan, FaultSpec, Operation, Termination, Trigger,
};
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::campaign::trial::{Credit, Goal, Topic};
use crate::validate::cluster::{SizedCluster, TargetRule, UsableFault};
use crate::validate::coverage::Coverage;
use crate::validate::timers::{Skew, Timers};

/// The time that a store may need to start on a busy machine, besides its elections.
const START_TIME: Duration = Duration::from_secs(20);
/// The least time that a wait for the store allows, however quickly it fails over.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// The least time for which a graceful stop waits. The store may wait for peers that return only after it.
const GRACE_MIN: Duration = Duration::from_secs(5);
/// The share of the removals in which the node is restarted once it is out, and in which its return is interrupted.
const TROUBLED_REMOVALS: f64 = 0.3;

/// A planned walk.
pub(in crate::validate) struct Walk {
    pub(in crate::validate) faults: FaultPlan,
    /// The goals of each experiment.
    pub(in crate::validate) credits: Vec<Vec<Credit>>,
}

/// A fault that has been injected.
#[derive(Clone)]
pub(super) struct PlannedFault<'a> {
    pub(super) fault: &'a UsableFault,
    pub(super) target: TargetRule,
    /// The name by which later steps refer to it. No other injection of the walk has it.
    pub(super) name: String,
    /// Whether it waits for a crash point.
    has_trigger: bool,
}

/// A walk so far.
pub(super) struct Planner<'a> {
    /// The cluster, with all faults that work on it.
    pub(super) cluster: &'a SizedCluster,
    /// The faults of this walk. One that has no targets here strikes only at crash points.
    pub(super) faults: &'a [UsableFault],
    pub(super) timers: Timers,
    /// The coverage as it will be if all choices so far succeed.
    pub(super) coverage: Coverage,
    pub(super) rng: &'a mut ChaCha8Rng,
    /// The experiments that are complete, each with its goals.
    done: Vec<(Experiment, Vec<Credit>)>,
    /// The experiment that is being planned, its goals, and the part to which steps are added.
    experiment: Experiment,
    credits: Vec<Credit>,
    part: ExperimentPart,
    /// Whether an injection only prepares the strike, and whether the experiment can do without one.
    is_preparing: bool,
    is_optional: bool,
    /// The situation that the next experiments are counted for.
    pub(super) situation: Option<&'static str>,
    /// The number of injections so far.
    pub(super) injections: usize,
    /// The goals that the next injection gets.
    pub(super) pending: Vec<Goal>,
    /// The families of faults that the endings leave out, because a known finding needs them.
    pub(super) avoided: BTreeSet<FaultFamily>,
    /// The faults that are active, the oldest first.
    pub(super) active: Vec<PlannedFault<'a>>,
    /// The names of the operations and changes of membership that may still be running.
    pub(super) running: Vec<String>,
    pub(super) last: Option<PlannedFault<'a>>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        (cluster, faults): (&'a SizedCluster, &'a [UsableFault]),
        timers: Timers,
        coverage: Coverage,
        rng: &'a mut ChaCha8Rng,
    ) -> Self {
        Self {
            cluster,
            faults,
            timers,
            coverage,
            rng,
            done: Vec::new(),
            experiment: Experiment::default(),
            credits: Vec::new(),
            part: ExperimentPart::Setup,
            is_preparing: false,
            is_optional: false,
            situation: None,
            injections: 0,
            pending: Vec::new(),
            avoided: BTreeSet::new(),
            active: Vec::new(),
            running: Vec::new(),
            last: None,
        }
    }

    /// A setup that does not sync would end every trial at its first power loss. So most trials `sync_first`.
    pub(super) fn into_walk(mut self, name: &str, sync_first: bool) -> Walk {
        if self.experiment.step_count() > 0 {
            self.finish();
        }
        let (experiments, credits) = self.done.into_iter().unzip();
        let scenario =
            Scenario { name: name.into(), sync_first, experiments, ..Scenario::default() };
        Walk {
            faults: FaultPlan { corruptions: self.coverage.corruptions, ..FaultPlan::of(scenario) },
            credits,
        }
    }

    /// Adds a step to the present experiment.
    pub(super) fn push(&mut self, step: Step) {
        self.experiment.part_mut(self.part).push(step);
    }

    /// Adds the further steps to a later part. Everything is healed and checked before the ending.
    pub(super) fn enter(&mut self, part: ExperimentPart) {
        self.part = self.part.max(part);
    }

    /// Completes the present experiment, which the executor heals and checks. A search plans more than a trial
    /// has time for, so no experiment is demanded.
    pub(super) fn finish(&mut self) {
        if let Some(name) = self.situation {
            self.count_for(Topic::Situation, name);
        }
        let experiment = Experiment { is_optional: true, ..std::mem::take(&mut self.experiment) };
        self.done.push((experiment, std::mem::take(&mut self.credits)));
        self.part = ExperimentPart::Setup;
        self.active.clear();
        self.running.clear();
        self.last = None;
    }

    /// Counts the present experiment as a whole for a choice. It takes the name of the first one.
    pub(super) fn count_for(&mut self, topic: Topic, name: &str) {
        if self.experiment.name.is_empty() {
            self.experiment.name = name.into();
        }
        self.coverage.count_mut(topic, name).tried += 1;
        self.credits
            .push(Credit { goal: Goal::Choice { topic, name: name.into() }, injection: None });
    }

    /// Adds steps whose faults bring about the state in which the strike is to find the cluster.
    pub(super) fn prepare<T>(&mut self, add: impl FnOnce(&mut Self) -> T) -> T {
        let earlier = std::mem::replace(&mut self.is_preparing, true);
        let result = add(self);
        self.is_preparing = earlier;
        result
    }

    /// Adds steps whose faults may turn out to be impossible, without harm to the point of the experiment.
    pub(super) fn optionally<T>(&mut self, add: impl FnOnce(&mut Self) -> T) -> T {
        let earlier = std::mem::replace(&mut self.is_optional, true);
        let result = add(self);
        self.is_optional = earlier;
        result
    }

    /// Returns the steps of the present experiment so far.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.experiment.steps()
    }

    /// Returns whether the present experiment has a fault of a family.
    pub(super) fn has_injected(&self, family: FaultFamily) -> bool {
        let mut of_family = self.cluster.faults.iter().filter(|fault| fault.family == family);
        of_family.any(|fault| self.experiment.faults().any(|spec| spec.kind == fault.name))
    }

    /// Chooses the option that has had the fewest turns for its weight, and credits the next injection
    /// to it. So options are picked like cards: in a random order, but none is left out for long.
    /// `describe` gives an option's name in the coverage, and its weight.
    pub(super) fn pick<T>(
        &mut self,
        topic: Topic,
        options: impl IntoIterator<Item = T>,
        describe: impl Fn(&T) -> (String, f64),
    ) -> Option<T> {
        let rank = |option| {
            let (name, weight) = describe(&option);
            let turns = self.coverage.count(topic, &name).turns() + self.rng.random::<f64>();
            (turns / weight, name, option)
        };
        let (_, name, option) = options.into_iter().map(rank).min_by(|a, b| a.0.total_cmp(&b.0))?;
        self.pending.push(Goal::Choice { topic, name });
        Some(option)
    }

    /// Gives the pending goals to an injection, and expects the choices among them to succeed.
    pub(super) fn credit(&mut self, injection: &PlannedFault<'_>) {
        for goal in std::mem::take(&mut self.pending) {
            if let Goal::Choice { topic, name } = &goal {
                let count = self.coverage.count_mut(*topic, name);
                count.tried += 1;
                count.challenges += 1;
            }
            self.credits.push(Credit { goal, injection: Some(injection.name.clone()) });
        }
    }

    /// Injects a fault on the present victim's side of a target. A clock fault is picked its skew.
    pub(super) fn inject(
        &mut self,
        fault: &'a UsableFault,
        target: TargetRule,
    ) -> PlannedFault<'a> {
        let describe = |skew: &Skew| (format!("{}: {skew:?}", fault.move_name(target)), 1.0);
        let skew = self.pick(Topic::Parameter, fault.skews.clone(), describe);
        let mut option = skew.and_then(|skew| self.timers.option(skew));
        if fault.family == FaultFamily::Membership {
            option = self.removal_option();
        }
        self.inject_with(fault, target, option, None)
    }

    /// Draws what else happens to a node that is removed, if anything.
    fn removal_option(&mut self) -> Option<String> {
        let mut words = Vec::new();
        if !self.cluster.stops_before_removal && self.rng.random_bool(TROUBLED_REMOVALS) {
            words.push("restarted");
        }
        if self.rng.random_bool(TROUBLED_REMOVALS) {
            words.push("interrupted");
        }
        (!words.is_empty()).then(|| words.join("+"))
    }

    /// Injects a fault with an option or a trigger.
    pub(super) fn inject_with(
        &mut self,
        fault: &'a UsableFault,
        target: TargetRule,
        option: Option<String>,
        trigger: Option<Trigger>,
    ) -> PlannedFault<'a> {
        if !self.is_preparing {
            self.enter(ExperimentPart::Strike);
        }
        self.injections += 1;
        let name = format!("{}-{}", fault.name, self.injections);
        let has_trigger = trigger.is_some();
        let grace = (self.timers.failover * 2).max(GRACE_MIN).min(Termination::GRACE_PERIOD);
        let option =
            option.or(fault.abilities.takes_grace.then(|| format!("grace={}s", grace.as_secs())));
        let step =
            Step::inject_as(&name, FaultSpec { option, trigger, ..target.spec(&fault.name) });
        self.push(if self.is_optional { step.optional() } else { step });
        let injection = PlannedFault { fault, target, name, has_trigger };
        self.credit(&injection);
        if fault.is_event {
            self.running.push(injection.name.clone());
        } else {
            self.active.push(injection.clone());
        }
        self.last = Some(injection.clone());
        injection
    }

    /// Chooses a new victim, unless the target keeps the present one.
    pub(super) fn aim_at(&mut self, target: TargetRule) {
        if let Some(rule) = target.victim() {
            self.push(Step::Victim(rule));
        }
    }

    pub(super) fn heal(&mut self, injection: &PlannedFault<'_>) {
        self.heal_where(|planned| planned.name == injection.name);
    }

    pub(super) fn heal_all_but(&mut self, injection: &PlannedFault<'_>) {
        self.heal_where(|planned| planned.name != injection.name);
    }

    /// Heals some faults in a random order.
    pub(super) fn heal_where(&mut self, select: impl Fn(&PlannedFault<'a>) -> bool) {
        let mut healed = Vec::from_iter(self.active.extract_if(.., |planned| select(planned)));
        healed.shuffle(self.rng);
        for fault in healed {
            self.push(Step::heal(fault.name));
        }
    }

    /// Heals everything, and waits until all operations have ended and the victim is ready.
    pub(super) fn restore(&mut self) {
        self.heal_where(|_| true);
        for name in std::mem::take(&mut self.running) {
            self.wait([Condition::Done(name)], self.patience());
        }
        self.await_ready(Role::Victim);
    }

    /// Heals everything and waits until the store serves.
    pub(super) fn recover(&mut self) {
        // The load stays as it is at first, so that no new write hides what the nodes come back with.
        self.restore();
        if self.cluster.replicas > 1 {
            self.await_ready(Role::Others);
        }
        self.set_load(Load::Normal);
        self.wait([Condition::Progress], self.stall_time().unwrap_or(self.patience()));
        let count = self.count(3, 30);
        self.wait([Condition::Writes(count)], self.failovers(4));
    }

    /// Runs each of the store's operations of one kind to its end.
    pub(super) fn run_operations(&mut self, kind: Operation, role: Role) {
        for fault in self.cluster.faults.iter().filter(|fault| fault.operation == Some(kind)) {
            let on_any_node = fault.targets.contains(&TargetRule::FOLLOWER);
            self.inject(
                fault,
                if on_any_node { TargetRule::Role(role) } else { TargetRule::Default },
            );
            let name = self.running.pop().expect("an operation is an event");
            if self.is_optional {
                self.wait([Condition::Done(name)], self.patience());
            } else {
                self.require(Condition::Done(name), self.patience());
            }
        }
    }

    /// Writes until a node that is away can no longer catch up from the log.
    pub(super) fn outrun_log(&mut self) {
        self.set_load(Load::Full);
        let role = if self.cluster.replicas == 1 { Role::Victim } else { Role::Partners };
        let last = self.last.clone();
        self.optionally(|p| p.run_operations(Operation::Load, role));
        self.last = last;
        self.wait([Condition::Snapshot], self.failovers(2) + START_TIME * 2);
    }

    /// Tries to make the node of a role lead. Most harm to a replica shows only then.
    pub(super) fn lead(&mut self, role: Role) {
        if self.cluster.can_move_leader && self.cluster.plain(FaultFamily::Pause).is_some() {
            self.push(Step::Lead { role, within: Some(self.failovers(2)) });
        }
    }

    /// Sets the load, unless it is that already. A counted load starts over each time.
    pub(super) fn set_load(&mut self, load: Load) {
        if self.load() != load || matches!(load, Load::Writes(_) | Load::Burst(_)) {
            self.push(Step::Load(load));
        }
    }

    /// The load is normal at the start of an experiment, and again at that of its ending.
    fn load(&self) -> Load {
        let since =
            if self.part == ExperimentPart::Ending { self.experiment.ending_start() } else { 0 };
        let last = self.steps().skip(since).filter(|step| matches!(step, Step::Load(_))).last();
        if let Some(&Step::Load(load)) = last { load } else { Load::Normal }
    }

    /// Stops the clients, and waits until they have their answers.
    pub(super) fn idle(&mut self) {
        self.set_load(Load::Idle);
        self.wait([Condition::Drained], self.failovers(2));
    }

    /// Lets the clients make some writes, but goes on without them: some stores need all their nodes.
    pub(super) fn write(&mut self, load: Load, least: usize, most: usize) {
        self.set_load(load);
        self.await_progress();
        let count = self.count(least, most);
        self.wait([Condition::Writes(count)], self.failovers(2));
    }

    /// Waits for one write, if the faults at that moment leave a majority that must serve it. Other
    /// waits run out too soon to blame the store. This one outlasts the recovery time.
    pub(super) fn await_progress(&mut self) {
        let Some(within) = self.stall_time() else { return };
        match self.load() {
            Load::Writes(_) => self.wait([Condition::Progress, Condition::Drained], within),
            _ => self.wait([Condition::Progress], within),
        }
    }

    /// Waits until the orchestrator has replaced the members of a fault. That fault has a time limit of its own.
    pub(super) fn await_replacement(&mut self, of: &PlannedFault<'_>) {
        self.push(Step::wait(Condition::Done(of.name.clone())).optional());
    }

    pub(super) fn await_ready(&mut self, role: Role) {
        self.wait([Condition::Ready(role)], self.patience());
    }

    /// Waits for the first of some conditions, and goes on without them if the time runs out.
    pub(super) fn wait<const N: usize>(&mut self, any: [Condition; N], within: Duration) {
        self.push(Step::Wait { any: any.into(), within: Some(within), is_optional: true });
    }

    /// Waits for a condition without which the experiment is not finished.
    pub(super) fn require(&mut self, condition: Condition, within: Duration) {
        self.push(Step::Wait { any: vec![condition], within: Some(within), is_optional: false });
    }

    /// Waits for a condition, or until a fault that waits for a crash point has struck.
    pub(super) fn wait_unless_fired(
        &mut self,
        fault: &PlannedFault<'_>,
        until: Condition,
        within: Duration,
    ) {
        if fault.has_trigger {
            self.wait([Condition::Fired(fault.name.clone()), until], within);
        } else {
            self.wait([until], within);
        }
    }

    pub(super) fn sleep(&mut self, time: Duration) {
        self.push(Step::wait(Condition::Time(time)).optional());
    }

    /// Waits for less time than an election takes.
    pub(super) fn sleep_briefly(&mut self) {
        let time = self.time(0.005, 0.5);
        self.sleep(time);
    }

    /// Waits for about as long as one of the store's timers may take.
    pub(super) fn sleep_a_while(&mut self) {
        let time = self.time(0.2, 4.0);
        self.sleep(time);
    }

    /// Draws a duration between two multiples of the failover time, in whole milliseconds.
    pub(super) fn time(&mut self, least: f64, most: f64) -> Duration {
        let time = self.timers.failover.mul_f64(log_uniform(self.rng, least, most));
        Duration::from_millis(time.as_millis().max(1) as u64)
    }

    /// Draws a count from `least` up to, but not including, `most`.
    pub(super) fn count(&mut self, least: usize, most: usize) -> usize {
        (log_uniform(self.rng, least as f64, most as f64) as usize).max(least)
    }

    /// Returns true half of the time.
    pub(super) fn coin(&mut self) -> bool {
        self.rng.random()
    }

    /// Returns true a quarter of the time.
    pub(super) fn sometimes(&mut self) -> bool {
        self.rng.random_ratio(1, 4)
    }

    pub(super) fn failovers(&self, count: u32) -> Duration {
        (self.timers.failover * count).max(WAIT_MIN)
    }

    /// The time after which a wait for a start or for an operation is given up.
    pub(super) fn patience(&self) -> Duration {
        self.failovers(3) + START_TIME
    }

    /// The time in which a stall of progress shows. It allows for a restart after the wait has begun.
    pub(super) fn stall_time(&self) -> Option<Duration> {
        self.cluster.progress_bound.map(|bound| bound * 3 / 2)
    }

    /// Returns the first fault of a family that can hit any one node, unless this walk leaves it out.
    pub(super) fn plain(&self, family: FaultFamily) -> Option<&'a UsableFault> {
        self.faults
            .iter()
            .find(|fault| fault.is_plain() && fault.family == family && !fault.targets.is_empty())
    }

    /// The number of replicas that the active faults have taken out of service.
    pub(super) fn away(&self) -> usize {
        let away = self.active.iter().filter(|planned| !planned.fault.lingers());
        away.map(|planned| planned.target.size(self.cluster.replicas)).sum()
    }

    /// Returns whether the store tolerates a fault beside the active ones. The executor would skip it otherwise.
    pub(super) fn is_tolerated(&self, fault: &UsableFault, target: TargetRule) -> bool {
        let replicas = self.cluster.replicas;
        let moves = self.active.iter().map(|planned| (planned.fault, planned.target));
        let crashes =
            moves.chain([(fault, target)]).filter(|(fault, _)| fault.effect.restarts_store());
        let crashed: usize = crashes.map(|(_, target)| target.size(replicas).max(1)).sum();
        crashed.min(replicas) <= self.cluster.crashes_max
    }

    pub(super) fn has_majority(&self) -> bool {
        self.away() * 2 < self.cluster.replicas
    }

    /// Returns the leader half of the time if there is one, and otherwise a follower.
    pub(super) fn any_node(&mut self) -> TargetRule {
        if self.cluster.can_move_leader && self.coin() {
            TargetRule::LEADER
        } else {
            TargetRule::FOLLOWER
        }
    }
}

/// Draws a number so that every order of magnitude in the range is equally likely.
pub(in crate::validate) fn log_uniform(rng: &mut ChaCha8Rng, least: f64, most: f64) -> f64 {
    rng.random_range(least.ln()..most.ln()).exp()
}
