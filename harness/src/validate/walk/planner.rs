//! The state of a walk while it is planned, and the steps that all situations are made of.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::scenario::{Condition, Load, Role, Scenario, Step};
use deposed_core::{ChaCha8Rng, FaultFamily, FaultPlan, FaultSpec, Operation, Trigger};
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::validate::cluster::{SizedCluster, TargetRule, UsableFault};
use crate::validate::coverage::Coverage;
use crate::validate::timers::{Skew, Timers};
use crate::validate::trial::{Entry, Topic};

/// The time that a store may need to start on a busy machine, besides its elections.
const START_TIME: Duration = Duration::from_secs(20);
/// The least time that a wait for the store allows, however quickly it fails over.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// A planned walk.
pub(in crate::validate) struct Walk {
    pub(in crate::validate) faults: FaultPlan,
    /// The coverage's entries, each with the position of its step.
    pub(in crate::validate) entries: Vec<(usize, Entry)>,
}

/// A fault that has been injected.
#[derive(Clone)]
pub(super) struct PlannedFault<'a> {
    pub(super) fault: &'a UsableFault,
    pub(super) target: TargetRule,
    /// The name by which later steps refer to it.
    pub(super) name: String,
    pub(super) step: usize,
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
    pub(super) steps: Vec<Step>,
    pub(super) entries: Vec<(usize, Entry)>,
    /// The entries that the next injection gets.
    pub(super) pending: Vec<Entry>,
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
        let (steps, entries, pending, avoided, active, running, last) = Default::default();
        Self {
            cluster,
            faults,
            timers,
            coverage,
            rng,
            steps,
            entries,
            pending,
            avoided,
            active,
            running,
            last,
        }
    }

    /// A setup that does not sync would end every trial at its first power loss. So most trials `sync_first`.
    pub(super) fn into_walk(self, name: &str, sync_first: bool) -> Walk {
        let (Self { steps, entries, coverage, .. }, name) = (self, name.into());
        let scenario = Scenario { name, walk: true, sync_first, steps, ..Scenario::default() };
        let (scenario, corruptions) = (Some(scenario), coverage.corruptions);
        Walk { faults: FaultPlan { scenario, corruptions, ..FaultPlan::default() }, entries }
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
        self.pending.push(Entry::Choice { topic, name });
        Some(option)
    }

    /// Gives the pending entries to a step, and expects the choices among them to succeed.
    pub(super) fn credit(&mut self, step: usize) {
        for entry in std::mem::take(&mut self.pending) {
            if let Entry::Choice { topic, name } = &entry {
                let count = self.coverage.count_mut(*topic, name);
                count.tried += 1;
                // A situation is counted for its first step, which challenges nothing by itself.
                count.challenges += u32::from(*topic != Topic::Situation);
            }
            self.entries.push((step, entry));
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
        self.inject_with(fault, target, skew.and_then(|skew| self.timers.option(skew)), None)
    }

    /// Injects a fault with an option or a trigger.
    pub(super) fn inject_with(
        &mut self,
        fault: &'a UsableFault,
        target: TargetRule,
        option: Option<String>,
        trigger: Option<Trigger>,
    ) -> PlannedFault<'a> {
        let step = self.steps.len();
        let name = format!("{}-{}", fault.name, step + 1);
        let has_trigger = trigger.is_some();
        let spec = FaultSpec { option, trigger, ..target.spec(&fault.name) };
        self.steps.push(Step::Inject { fault: spec, name: name.clone() });
        self.credit(step);
        let injection = PlannedFault { fault, target, name, step, has_trigger };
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
        self.steps.extend(target.victim().map(Step::Victim));
    }

    pub(super) fn heal(&mut self, injection: &PlannedFault<'_>) {
        self.heal_where(|it| it.step == injection.step);
    }

    pub(super) fn heal_all_but(&mut self, injection: &PlannedFault<'_>) {
        self.heal_where(|it| it.step != injection.step);
    }

    /// Heals some faults in a random order.
    pub(super) fn heal_where(&mut self, select: impl Fn(&PlannedFault<'a>) -> bool) {
        let mut healed = Vec::from_iter(self.active.extract_if(.., |it| select(it)));
        healed.shuffle(self.rng);
        self.steps.extend(healed.into_iter().map(|it| Step::heal(it.name)));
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
        for fault in self.cluster.faults.iter().filter(|it| it.operation == Some(kind)) {
            let on_any_node = fault.targets.contains(&TargetRule::FOLLOWER);
            self.inject(
                fault,
                if on_any_node { TargetRule::Role(role) } else { TargetRule::Default },
            );
            let name = self.running.pop().expect("an operation is an event");
            self.wait([Condition::Done(name)], self.patience());
        }
    }

    /// Writes until a node that is away can no longer catch up from the log.
    pub(super) fn outrun_log(&mut self) {
        self.set_load(Load::Full);
        let role = if self.cluster.replicas == 1 { Role::Victim } else { Role::Partners };
        let last = self.last.clone();
        self.run_operations(Operation::Load, role);
        self.last = last;
        self.wait([Condition::Snapshot], self.failovers(2) + START_TIME * 2);
    }

    /// Tries to make the node of a role lead. Most harm to a replica shows only then.
    pub(super) fn lead(&mut self, role: Role) {
        if self.cluster.can_move_leader {
            self.steps.push(Step::Lead { role, within: Some(self.failovers(2)) });
        }
    }

    /// Sets the load, unless it is that already. A counted load starts over each time.
    pub(super) fn set_load(&mut self, load: Load) {
        if self.load() != load || matches!(load, Load::Writes(_) | Load::Burst(_)) {
            self.steps.push(Step::Load(load));
        }
    }

    fn load(&self) -> Load {
        let last = self.steps.iter().rfind(|step| matches!(step, Step::Load(_)));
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

    pub(super) fn await_ready(&mut self, role: Role) {
        self.wait([Condition::Ready(role)], self.patience());
    }

    pub(super) fn wait<const N: usize>(&mut self, any: [Condition; N], within: Duration) {
        self.steps.push(Step::Wait { any: any.into(), within: Some(within) });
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
        self.steps.push(Step::wait(Condition::Time(time)));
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
        self.faults.iter().find(|it| it.is_plain() && it.family == family && !it.targets.is_empty())
    }

    /// The number of replicas that the active faults have taken out of service.
    pub(super) fn away(&self) -> usize {
        let away = self.active.iter().filter(|it| !it.fault.lingers());
        away.map(|it| it.target.size(self.cluster.replicas)).sum()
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
