//! The load and the waits around the moves of a walk.
//!
//! Under an even load a majority always outgrows a leader that is cut off, and later writes cover up
//! what a fault has lost. So the load varies as much as the faults do.

use std::time::Duration;

use deposed_core::scenario::{Condition, Load, Role, Step, Victim};
use deposed_core::{FaultFamily, Operation};
use rand::seq::IndexedRandom;

use super::moves::{Relation, Target};
use super::{Fault, Made, Planner, log_uniform};

/// The time that a store may need to start on a busy machine, besides its elections.
const START_TIME: Duration = Duration::from_secs(20);
/// The least time that a wait for the store allows, however quickly it fails over.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// The load under which a fault strikes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Approach {
    Usual,
    /// Only the victim's clients write, and go on doing so until it has a successor.
    Burst,
}

/// The things that the cluster can do while a fault lasts.
#[derive(Clone, Copy)]
enum Work {
    /// Nothing in particular, for less time than an election takes.
    Moment,
    /// A few writes, after which the store is idle.
    FewWrites,
    Writes,
    ManyWrites,
    /// As many writes as it takes to force a snapshot, and the store's own bulk load.
    Snapshot,
    /// This load, for up to several times the failover time.
    Time(Load),
}

impl Work {
    const WEIGHTS: [(Self, u32); 9] = [
        (Self::Moment, 20),
        (Self::FewWrites, 25),
        (Self::Writes, 25),
        (Self::ManyWrites, 8),
        (Self::Snapshot, 2),
        (Self::Time(Load::Normal), 12),
        (Self::Time(Load::Large), 5),
        (Self::Time(Load::Reads), 5),
        (Self::Time(Load::Idle), 3),
    ];
}

impl Planner<'_> {
    /// Lets every client work before the first fault, which gives the analysis its baseline.
    pub(super) fn warm_up(&mut self) {
        let time = self.time(0.1, 1.0).clamp(Duration::from_secs(1), Duration::from_secs(3));
        self.steps.push(Step::wait(Condition::Time(time)));
    }

    /// Sets the load under which a fault is injected.
    pub(super) fn approach(
        &mut self,
        relation: Relation,
        fault: &Fault,
        target: Target,
    ) -> Approach {
        let isolates_leader =
            fault.family == FaultFamily::Partition && target == Target::Node(Victim::Leader);
        if isolates_leader && self.chance(if self.is_sparse { 0.75 } else { 0.4 }) {
            self.set_load(Load::Burst(Role::Victim));
            return Approach::Burst;
        }
        // A fault that follows another closely finds the load as that one has left it.
        if relation == Relation::AfterRecovery {
            let loads = [(Load::Normal, 6), (Load::Full, 3), (Load::Idle, 1)];
            let load = loads.choose_weighted(self.rng, |it| it.1).expect("there are loads").0;
            self.set_load(load);
        }
        Approach::Usual
    }

    /// Lets the cluster spend some time with the fault that was just injected.
    pub(super) fn dwell(&mut self, made: &Made<'_>, approach: Approach) {
        if made.fault.is_event {
            // Sometimes the next move finds the operation under way.
            if self.chance(0.7) {
                self.wait([Condition::Done(made.name.clone())], self.failovers(2));
            }
            return;
        }
        // Without a majority there is no election and no write to wait for.
        if self.away() * 2 >= self.request.layout.replicas && self.request.layout.replicas != 2 {
            let most = if self.chance(0.2) { 2.0 } else { 0.2 };
            let time = self.time(0.01, most);
            return self.steps.push(Step::wait(Condition::Time(time)));
        }
        let work = match made.fault.lingers() && self.chance(0.25) {
            // A wrong clock or a slow link does its harm through the store's own timers.
            true => Work::Time(Load::Normal),
            false if self.is_sparse && self.chance(0.85) => Work::FewWrites,
            false => Work::WEIGHTS.choose_weighted(self.rng, |it| it.1).expect("there is work").0,
        };
        let deposes =
            made.fault.family.is_disruptive() && made.target == Target::Node(Victim::Leader);
        if deposes && (approach == Approach::Burst || !matches!(work, Work::Moment)) {
            self.wait([Condition::Failover], self.failovers(2));
        }
        self.work(work);
    }

    fn work(&mut self, work: Work) {
        match work {
            Work::Moment => self.pause_briefly(),
            Work::FewWrites => {
                let count = self.count(1, 5);
                self.set_load(Load::Writes(count));
                self.await_progress();
                self.wait([Condition::Drained], self.failovers(2));
            }
            Work::Writes => {
                self.set_load(Load::Normal);
                self.await_writes(3, 100);
            }
            Work::ManyWrites => {
                self.set_load(Load::Full);
                self.await_writes(100, 3000);
            }
            Work::Snapshot => self.outrun_log(),
            Work::Time(load) => {
                self.set_load(load);
                let most = if load == Load::Normal { 4.0 } else { 1.5 };
                let time = self.time(0.05, most);
                self.steps.push(Step::wait(Condition::Time(time)));
            }
        }
    }

    /// Writes until a node that is away can no longer catch up from the log.
    pub(super) fn outrun_log(&mut self) {
        self.set_load(Load::Full);
        let is_alone = self.request.layout.replicas == 1;
        self.run_operations(Operation::Load, if is_alone { Role::Victim } else { Role::Partners });
        self.wait([Condition::Snapshot], self.failovers(2) + START_TIME * 2);
    }

    /// Runs each of the store's operations of one kind to its end.
    pub(super) fn run_operations(&mut self, kind: Operation, role: Role) {
        for fault in self.request.layout.faults.iter().filter(|it| it.operation == Some(kind)) {
            let spec = match fault.targets.contains(&Target::Node(Victim::Follower)) {
                true => format!("{}:{role}", fault.name),
                false => fault.name.clone(),
            };
            let name = format!("{}-{}", fault.name, self.steps.len() + 1);
            self.steps.push(Step::Inject { fault: spec, name: name.clone() });
            self.wait([Condition::Done(name)], self.patience());
        }
    }

    /// Heals everything and waits until the store serves. Does nothing if it has just done so.
    pub(super) fn recover(&mut self) {
        if self.active.is_empty() && self.running.is_empty() {
            return;
        }
        let has_returns = self.away() > 0;
        self.heal_where(|_| true);
        for name in std::mem::take(&mut self.running) {
            self.wait([Condition::Done(name)], self.patience());
        }
        // The load stays as it is until then, so that no new write hides what the nodes come back with.
        self.wait([Condition::Ready(Role::Victim)], self.patience());
        if self.request.layout.replicas > 1 {
            self.wait([Condition::Ready(Role::Others)], self.patience());
        }
        // Most damage to a replica shows only once it leads.
        if has_returns && self.request.layout.can_move_leader() && self.chance(0.15) {
            let role = if self.chance(0.7) { Role::Returned } else { Role::FurthestBehind };
            self.steps.push(Step::Lead { role, within: Some(self.failovers(2)) });
        }
        self.set_load(Load::Normal);
        self.wait([Condition::Progress], self.lapse_time().unwrap_or(self.patience()));
        let count = self.count(3, 30);
        self.wait([Condition::Writes(count)], self.failovers(4));
        if has_returns {
            self.maybe_await_rest();
        }
        // A node that returns acts on what it believed before, and may take a while to do so.
        if has_returns && self.chance(0.15) {
            let time = self.time(0.1, 3.0);
            self.steps.push(Step::wait(Condition::Time(time)));
        }
    }

    pub(super) fn pause_briefly(&mut self) {
        let time = self.time(0.005, 0.5);
        self.steps.push(Step::wait(Condition::Time(time)));
    }

    /// Waits for a number of writes, but goes on without them: some stores need all their nodes.
    pub(super) fn await_writes(&mut self, least: usize, most: usize) {
        self.await_progress();
        let count = self.count(least, most);
        self.wait([Condition::Writes(count)], self.failovers(2));
    }

    /// Sets the load, unless it is that already. A counted load starts over each time.
    pub(super) fn set_load(&mut self, load: Load) {
        let current = self.steps.iter().rev().find_map(|step| match step {
            Step::Load(load) => Some(*load),
            _ => None,
        });
        if current.unwrap_or_default() != load || matches!(load, Load::Writes(_) | Load::Burst(_)) {
            self.steps.push(Step::Load(load));
        }
    }

    pub(super) fn wait<const N: usize>(&mut self, any: [Condition; N], within: Duration) {
        self.steps.push(Step::Wait { any: any.into(), within: Some(within) });
    }

    /// Draws a duration between two multiples of the failover time, in whole milliseconds.
    pub(super) fn time(&mut self, least: f64, most: f64) -> Duration {
        let time = self.request.failover_time.mul_f64(log_uniform(self.rng, least, most));
        Duration::from_millis(time.as_millis().max(1) as u64)
    }

    /// Draws a count from `least` up to, but not including, `most`.
    pub(super) fn count(&mut self, least: usize, most: usize) -> usize {
        (log_uniform(self.rng, least as f64, most as f64) as usize).max(least)
    }

    pub(super) fn failovers(&self, count: u32) -> Duration {
        (self.request.failover_time * count).max(WAIT_MIN)
    }

    /// The time after which a wait for a start or for an operation is given up.
    pub(super) fn patience(&self) -> Duration {
        self.failovers(3) + START_TIME
    }
}
