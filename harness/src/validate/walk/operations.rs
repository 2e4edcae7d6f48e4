//! The excursions in which an administrative operation meets a fault, and the use of the store
//! afterwards.

use deposed_core::scenario::{Condition, Load, Role, Step, Victim};
use deposed_core::{FaultFamily, Operation};
use deposed_nemeses::Usage;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{Fault, Planner, Target};
use crate::validate::ledger::Entry;

/// The factors by which a fault is preferred until it, and any of its family, has met an operation.
const NEW_FAULT: f64 = 8.0;
const NEW_FAMILY: f64 = 8.0;

impl<'a> Planner<'a> {
    /// Lets one operation meet one fault on its node. A fault that leaves the store running comes
    /// first, so that the operation runs into it. Any other interrupts the operation.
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
            self.inject(fault, target, "", entry);
            let running = self.inject(operation, target, "", None);
            self.wait([Condition::Done(running.name)], self.failovers(1));
        } else {
            self.inject(operation, target, "", None);
            let time = self.time(0.001, 0.1);
            self.steps.push(Step::wait(Condition::Time(time)));
            self.inject(fault, target, "", entry);
        }
        self.pause_briefly();
        self.use_again();
    }

    fn draw_meeting(&mut self) -> Option<(&'a Fault, &'a Fault)> {
        let on_one_node =
            |fault: &&'a Fault| matches!(fault.targets.first(), Some(Target::Node(_)));
        let usable = self.request.faults.iter().copied().filter(on_one_node);
        let (operations, mut faults): (Vec<_>, Vec<_>) =
            usable.partition(|fault| fault.operation.is_some());
        faults.retain(|fault| fault.can_meet_operations());
        let mut meetings = Vec::new();
        for &operation in &operations {
            for &fault in &faults {
                let (name, pair) = meeting_names(operation, fault);
                let mut weight = self.ledger.overhead(&fault.name).as_secs_f64().recip();
                if !self.ledger.has_move(&name) {
                    weight *= NEW_FAULT;
                }
                if !self.ledger.has_pair(&pair) {
                    weight *= NEW_FAMILY;
                }
                meetings.push(((operation, fault), weight));
            }
        }
        meetings.choose_weighted(self.rng, |it| it.1).ok().map(|it| it.0)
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
    fn can_meet_operations(&self) -> bool {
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
