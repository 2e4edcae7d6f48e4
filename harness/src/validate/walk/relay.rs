//! The excursion in which nodes that lag have to learn from one that has just been through a fault.
//!
//! The harm of a fault to one follower rarely shows, because the leader has the same data and repairs
//! it. Here the leader goes before it can, and those that remain have missed what the victim took:
//!
//! ```text
//! laggard  ──×                         ┌──  learns from the victim
//! victim   ──────── fault ── writes ───┴──
//! leader   ─────────────────────────×
//! ```

use deposed_core::FaultFamily;
use deposed_core::scenario::{Condition, Load, Role, Step, Victim};
use rand::seq::IndexedRandom;

use super::moves::Relation;
use super::{Fault, Planner, Target};
use crate::validate::ledger::Entry;

const VICTIM: Target = Target::Node(Victim::Follower);

impl<'a> Planner<'a> {
    /// Lets some nodes fall behind, puts another through a fault, and makes that one their source.
    pub(super) fn relay(&mut self) {
        let layout = self.request.layout;
        let kill = self.plain(FaultFamily::Crash);
        let Some(kill) = kill.filter(|_| layout.can_move_leader() && layout.replicas > 2) else {
            return;
        };
        // With all spares down, every write needs the victim. With one, the victim can miss some too.
        let is_bare_quorum = layout.replicas < 5 || self.chance(0.4);
        self.steps.push(Step::Victim(Victim::Follower));
        let lag = if is_bare_quorum {
            self.take_away(kill, Role::Spares)
        } else {
            let lag = self.inject(kill, VICTIM, "", None).name;
            self.steps.push(Step::Victim(Victim::Follower));
            lag
        };
        self.set_load(Load::Normal);
        self.await_writes(3, 100);
        for _ in 0..self.count(1, 4) {
            self.trouble_victim(is_bare_quorum);
            self.heal_where(|it| it.name != lag);
            self.wait([Condition::Ready(Role::Victim)], self.patience());
            if self.chance(0.6) {
                self.set_load(Load::Normal);
                self.await_writes(1, 50);
            }
        }
        if !is_bare_quorum {
            self.steps.push(Step::Lead { role: Role::Victim, within: Some(self.failovers(2)) });
            self.pause_briefly();
            return;
        }
        // Memory may hold what the disk lacks.
        if let Some(power_loss) = self.plain(FaultFamily::PowerLoss).filter(|_| self.chance(0.4)) {
            self.inject(power_loss, VICTIM, "", None);
        }
        let partners = self.take_away(kill, Role::Partners);
        self.heal_where(|it| it.name != partners);
        self.wait([Condition::Ready(Role::Spares)], self.patience());
        self.set_load(Load::Normal);
        self.await_writes(3, 50);
    }

    /// Injects a fault on the victim, and keeps it for some writes if there can be any.
    fn trouble_victim(&mut self, is_bare_quorum: bool) {
        let suits = |fault: &&'a Fault| {
            fault.targets.contains(&VICTIM) && (fault.leaves_machine_up() || fault.is_event)
        };
        let faults = self.request.faults.iter().copied().filter(suits);
        let weight = |fault| self.weight(Relation::Overlap, (fault, VICTIM));
        let weights = Vec::from_iter(faults.map(|fault| (fault, weight(fault))));
        let Ok(&(fault, _)) = weights.choose_weighted(self.rng, |it| it.1) else { return };
        if self.chance(0.3) && self.strike_at_work() {
            return;
        }
        let pair = self.pair_name(Relation::Overlap, fault, VICTIM);
        let entry = Entry::Move { name: fault.move_name(VICTIM), pair };
        let made = self.inject(fault, VICTIM, "", Some(entry));
        if fault.is_event {
            self.wait([Condition::Done(made.name)], self.failovers(2));
        } else if is_bare_quorum && fault.family.is_disruptive() {
            self.pause_briefly();
        } else {
            let count = self.count(1, 100);
            self.wait([Condition::Writes(count)], self.failovers(1));
        }
    }
}
