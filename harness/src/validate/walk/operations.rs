//! The excursions in which an administrative operation meets a fault, and the use of the store
//! afterwards.

use std::time::Duration;

use deposed_core::scenario::{Condition, Load, Role, Scenario, Step, Victim};
use deposed_core::{ChaCha8Rng, FaultFamily, FaultPlan, Operation};
use deposed_nemeses::Usage;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{Fault, Planner, Target};
use crate::validate::ledger::Entry;

/// The factors by which a fault is preferred until it, and any of its kind, has met an operation.
const NEW_FAULT: f64 = 8.0;
const NEW_KIND: f64 = 8.0;
/// The least time from one operation to the next, in a walk that has nothing else.
const OPERATION_INTERVAL: Duration = Duration::from_millis(100);

/// Plans a walk that leaves the store alone for a third of `time`, and then runs its operations one
/// after another. Those that only a leader takes are left out, since they interrupt the load. The plan
/// is empty if no other is among the `faults`.
pub(in crate::validate) fn only_operations(
    faults: &[Fault],
    time: Duration,
    rng: &mut ChaCha8Rng,
) -> FaultPlan {
    let target = Target::Node(Victim::Follower);
    let is_usable = |it: &&Fault| it.operation.is_some() && it.targets.contains(&target);
    let mut operations = Vec::from_iter(faults.iter().filter(is_usable));
    if operations.is_empty() {
        return FaultPlan::default();
    }
    let can_lead = operations[0].targets.contains(&Target::Node(Victim::Leader));
    let mut steps = vec![Step::wait(Condition::Time(time / 3))];
    for _ in 0..time.div_duration_f64(OPERATION_INTERVAL * operations.len() as u32) as usize {
        operations.shuffle(rng);
        steps.push(Step::Victim(if can_lead && rng.random() {
            Victim::Leader
        } else {
            Victim::Follower
        }));
        for operation in &operations {
            let name = format!("{}-{}", operation.name, steps.len() + 1);
            steps.push(Step::Inject { fault: target.spec(&operation.name), name: name.clone() });
            steps.push(Step::wait(Condition::Done(name)));
            steps.push(Step::wait(Condition::Time(OPERATION_INTERVAL)));
        }
    }
    let scenario = Scenario { name: "operations".into(), walk: true, steps, ..Scenario::default() };
    FaultPlan { scenario: Some(scenario), ..FaultPlan::default() }
}

impl<'a> Planner<'a> {
    /// Lets an operation meet a fault on its node. A fault that leaves the store running comes first,
    /// and is shown to the other operations too. Any other may interrupt the operation.
    pub(super) fn operation_under_fault(&mut self) {
        let Some((operation, fault)) = self.draw_meeting() else { return };
        let victim = match operation.targets[..] {
            [Target::Node(only)] => only,
            _ if self.request.layout.can_move_leader() && self.chance(0.5) => Victim::Leader,
            _ => Victim::Follower,
        };
        self.steps.push(Step::Victim(victim));
        self.prepare_for(operation);
        let target = Target::Node(victim);
        if !fault.family.is_disruptive() {
            let mut others = self.request.faults.clone();
            others.retain(|it| it.operation.is_some() && it.name != operation.name);
            others.retain(|it| it.targets.contains(&Target::Node(Victim::Follower)));
            others.retain(|it| !self.ledger.has_move(&meeting_names(it, fault).0));
            others.shuffle(self.rng);
            self.run_into(operation, fault, target);
            // A store may rightly exit when its disk fails, so each operation gets a fresh start.
            for other in others {
                self.heal_where(|_| true);
                self.wait([Condition::Ready(Role::Victim)], self.patience());
                self.run_into(other, fault, target);
            }
        } else if fault.holds_network() && self.chance(0.5) {
            self.run_into(operation, fault, target);
        } else {
            self.inject(operation, target, "", None);
            let time = self.time(0.001, 0.1);
            self.steps.push(Step::wait(Condition::Time(time)));
            self.inject(fault, target, "", Some(meeting(operation, fault)));
            self.pause_briefly();
        }
        self.use_again();
    }

    /// Injects a fault, and runs an operation while it lasts.
    fn run_into(&mut self, operation: &'a Fault, fault: &'a Fault, target: Target) {
        // Under load, the clients' writes run into the fault first, and may end the process.
        if !self.ledger.has_move(&meeting_names(operation, fault).0) || self.chance(0.3) {
            self.set_load(Load::Idle);
            self.wait([Condition::Drained], self.failovers(1));
        }
        self.inject(fault, target, "", Some(meeting(operation, fault)));
        let running = self.inject(operation, target, "", None);
        self.wait([Condition::Done(running.name)], self.failovers(1));
        self.pause_briefly();
    }

    /// Whether some operation has yet to meet some kind of this walk's faults.
    pub(super) fn has_untried_meetings(&self) -> bool {
        let pair = |&(operation, fault): &(&Fault, &Fault)| meeting_names(operation, fault).1;
        self.meetings().iter().any(|meeting| !self.ledger.has_pair(&pair(meeting)))
    }

    /// Returns each operation with each fault that it can meet.
    fn meetings(&self) -> Vec<(&'a Fault, &'a Fault)> {
        let on_one_node =
            |fault: &&'a Fault| matches!(fault.targets.first(), Some(Target::Node(_)));
        let usable = self.request.faults.iter().copied().filter(on_one_node);
        let (operations, mut faults): (Vec<_>, Vec<_>) =
            usable.partition(|fault| fault.operation.is_some());
        faults.retain(|fault| fault.leaves_machine_up());
        let with_each = |operation| faults.iter().map(move |&fault| (operation, fault));
        operations.into_iter().flat_map(with_each).collect()
    }

    fn draw_meeting(&mut self) -> Option<(&'a Fault, &'a Fault)> {
        let mut weights = Vec::new();
        for (operation, fault) in self.meetings() {
            let (name, pair) = meeting_names(operation, fault);
            let time = self.ledger.overhead(&fault.name) + self.request.failover_time;
            let mut weight = time.as_secs_f64().recip();
            // Crash points and mixes interrupt operations too, but only here do they meet other faults.
            if fault.family.is_disruptive() {
                weight /= 4.0;
            }
            if !self.ledger.has_move(&name) {
                weight *= NEW_FAULT;
            }
            if !self.ledger.has_pair(&pair) {
                weight *= NEW_KIND;
            }
            weights.push(((operation, fault), weight));
        }
        weights.choose_weighted(self.rng, |it| it.1).ok().map(|it| it.0)
    }

    /// Perhaps gives an operation something to work on.
    fn prepare_for(&mut self, operation: &Fault) {
        for earlier in [Operation::Load, Operation::Delete] {
            if Some(earlier) < operation.operation && self.chance(0.5) {
                self.run_operations(earlier, Role::Victim);
            }
        }
    }

    /// Recovers, and goes on with the victim. What an interrupted operation has left behind may show
    /// only in the next operation, at the next start, or after some time.
    pub(super) fn use_again(&mut self) {
        self.recover();
        let mut kinds = [Operation::Load, Operation::Delete, Operation::Maintenance];
        kinds.shuffle(self.rng);
        for kind in kinds {
            if self.chance(0.5) {
                self.run_operations(kind, Role::Victim);
            }
        }
        if let Some(crash) = self.plain(FaultFamily::Crash)
            && self.chance(0.5)
        {
            self.inject(crash, Target::Node(Victim::Follower), "", None);
            self.recover();
        }
        if self.chance(0.15) {
            self.set_load(Load::Normal);
            let time = self.time(0.5, 12.0);
            self.steps.push(Step::wait(Condition::Time(time)));
        }
    }
}

impl Fault {
    /// Whether the fault lasts, and leaves its node's machine able to take a command.
    pub(super) fn leaves_machine_up(&self) -> bool {
        let is_usable = match self.usage {
            Usage::AnyNodes | Usage::OneNode | Usage::Links(_) => true,
            Usage::Alone => self.family == FaultFamily::Disk,
            _ => false,
        };
        is_usable && !self.is_event
    }
}

fn meeting(operation: &Fault, fault: &Fault) -> Entry {
    let (name, pair) = meeting_names(operation, fault);
    Entry::Move { name, pair: Some(pair) }
}

/// The names in the ledger of an operation under a fault, and under that kind of fault. All ways to
/// take a node away are alike within a family, but a full disk and a slow one reach different code.
fn meeting_names(operation: &Fault, fault: &Fault) -> (String, String) {
    let name = |under: &str| format!("{} under {under}", operation.name);
    let kind = if fault.family.is_disruptive() { fault.family.title() } else { &fault.name };
    (name(&fault.name), name(kind))
}
