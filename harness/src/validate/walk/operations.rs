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

/// The factors by which a fault is preferred until it, and any of its family, has met an operation.
const NEW_FAULT: f64 = 8.0;
const NEW_FAMILY: f64 = 8.0;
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
    /// so that this operation and then the others run into it. Any other interrupts the operation.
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
        let (name, pair) = meeting_names(operation, fault);
        let entry = Some(Entry::Move { name, pair: Some(pair) });
        if !fault.family.is_disruptive() || fault.holds_network() && self.chance(0.5) {
            // Under load, the clients' writes run into the fault first, and may end the process.
            if self.chance(0.6) {
                self.set_load(Load::Idle);
                self.wait([Condition::Drained], self.failovers(1));
            }
            self.inject(fault, target, "", entry);
            let mut others = self.request.faults.clone();
            others.retain(|it| {
                it.operation.is_some() && it.name != operation.name && it.targets.contains(&target)
            });
            others.shuffle(self.rng);
            // A node that is cut off would only keep each of them waiting.
            others.retain(|_| !fault.family.is_disruptive());
            for operation in [operation].into_iter().chain(others) {
                let running = self.inject(operation, target, "", None);
                self.wait([Condition::Done(running.name)], self.failovers(1));
            }
        } else {
            self.inject(operation, target, "", None);
            let time = self.time(0.001, 0.1);
            self.steps.push(Step::wait(Condition::Time(time)));
            self.inject(fault, target, "", entry);
        }
        self.pause_briefly();
        self.use_again();
    }

    /// Whether some operation has yet to meet some family of this walk's faults.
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
            let mut weight = self.ledger.overhead(&fault.name).as_secs_f64().recip();
            if !self.ledger.has_move(&name) {
                weight *= NEW_FAULT;
            }
            if !self.ledger.has_pair(&pair) {
                weight *= NEW_FAMILY;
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

/// The names in the ledger of an operation under a fault, and under any of that fault's family.
fn meeting_names(operation: &Fault, fault: &Fault) -> (String, String) {
    let name = |under: &str| format!("{} under {under}", operation.name);
    (name(&fault.name), name(fault.family.title()))
}
