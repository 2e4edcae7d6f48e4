//! The excursions that damage the data of one node, the victim, and then rely on that node.
//!
//! Damage to a follower harms nobody until its data is served or its vote decides. The fault itself
//! keeps the move fair: it starts the victim only once the others have acknowledged writes without
//! it. If the victim then exits, the steps up to its healing are skipped.

use deposed_core::FaultFamily;
use deposed_core::scenario::{Condition, Load, Role, Step, Victim};
use deposed_nemeses::{DamageLog, Usage};
use rand::seq::IndexedRandom;

use super::{Fault, Made, Planner, Target};
use crate::validate::ledger::Entry;

impl<'a> Planner<'a> {
    /// Damages one node in one of several ways, and relies on it.
    pub(super) fn damage_a_minority(&mut self) {
        let mut options = Vec::new();
        for &fault in self.request.faults.iter().filter(|fault| fault.usage == Usage::Damage) {
            for &target in &fault.targets {
                // There is one way to empty a disk, and there are many to corrupt it.
                let variety = if is_wipe(fault) { 1.0 } else { 3.0 };
                let is_new = !self.ledger.has_move(&fault.move_name(target));
                options.push((
                    fault,
                    target,
                    if is_new { variety * super::NEW_MOVE } else { variety },
                ));
            }
        }
        let Ok(&(fault, target, _)) = options.choose_weighted(self.rng, |it| it.2) else {
            return;
        };
        // A store refuses most corruptions within seconds, and each tries only one place in one file.
        let rounds = if is_wipe(fault) { 1 } else { self.count(2, 10) };
        for _ in 0..rounds {
            self.damage_and_rely(fault, target);
            self.recover();
        }
    }

    fn damage_and_rely(&mut self, fault: &'a Fault, target: Target) {
        self.steps.extend(target.victim().map(Step::Victim));
        let kill = self.request.layout.plain(FaultFamily::Crash);
        let may_forget = self.request.layout.survives_amnesia
            && is_wipe(fault)
            && target == Target::Node(Victim::Follower);
        let damage = match kill {
            Some(kill) if may_forget && self.chance(0.7) => self.wipe_beside_laggards(fault, kill),
            Some(kill) if self.chance(0.3) => self.damage_without_leader(fault, target, kill),
            _ => self.damage(fault, target),
        };
        self.rely_on_victim(&damage, kill);
    }

    /// Damages the victim while the others write little, lest a snapshot replace the damage unseen.
    fn damage(&mut self, fault: &'a Fault, target: Target) -> Made<'a> {
        self.set_load(Load::Idle);
        let entry = Entry::Move { name: fault.move_name(target), pair: None };
        let made = self.inject(fault, target, "", Some(entry));
        let count = DamageLog::WRITES_WITHOUT_NODE + self.count(1, 30);
        self.set_load(Load::Writes(count));
        self.wait([Condition::Fired(made.name.clone())], self.patience());
        made
    }

    /// Starts the victim when the leader is gone, so that it stands for election before any repair.
    fn damage_without_leader(
        &mut self,
        fault: &'a Fault,
        target: Target,
        kill: &'a Fault,
    ) -> Made<'a> {
        let absence = self.inject(kill, target, "", None);
        let damage = self.damage(fault, target);
        self.take_away(kill, Role::Partners);
        self.start_without_partners(&absence, &damage);
        damage
    }

    /// Lets the spares fall behind, and then leaves them alone with a victim that has lost its disk.
    /// A store that survives this waits for the partners.
    fn wipe_beside_laggards(&mut self, fault: &'a Fault, kill: &'a Fault) -> Made<'a> {
        let target = Target::Node(Victim::Follower);
        let lag = self.take_away(kill, Role::Spares);
        self.set_load(Load::Normal);
        self.await_writes(3, 100);
        let absence = self.inject(kill, target, "", None);
        let entry = Entry::Move { name: fault.move_name(target), pair: None };
        let damage = self.inject(fault, target, "", Some(entry));
        if let Some(Step::Inject { fault: spec, .. }) = self.steps.last_mut() {
            *spec = format!("{}:at-once:victim", fault.name);
        }
        self.take_away(kill, Role::Partners);
        self.heal_where(|it| it.name == lag);
        self.start_without_partners(&absence, &damage);
        damage
    }

    /// Ends the victim's absence, gives it and the spares time to elect a leader, and heals the rest.
    fn start_without_partners(&mut self, absence: &Made<'a>, damage: &Made<'a>) {
        self.heal_where(|it| it.name == absence.name);
        self.set_load(Load::Normal);
        self.await_writes(3, 30);
        self.heal_where(|it| it.name != damage.name);
        self.wait([Condition::Ready(Role::Others)], self.patience());
    }

    /// Has the victim lead and serve, perhaps after another start, while the damage lasts.
    fn rely_on_victim(&mut self, damage: &Made<'a>, kill: Option<&'a Fault>) {
        self.wait([Condition::Ready(Role::Victim)], self.patience());
        // What a store makes of damage at one start, it has to read at the next.
        if let Some(kill) = kill.filter(|_| self.chance(0.2)) {
            let absence = self.inject(kill, damage.target, "", None);
            self.heal_where(|it| it.name == absence.name);
            self.wait([Condition::Ready(Role::Victim)], self.patience());
        }
        // Reads come first, since writes would replace the damaged values.
        self.set_load(Load::Reads);
        if self.request.layout.can_move_leader() {
            self.steps.push(Step::Lead { role: Role::Victim, within: Some(self.failovers(2)) });
        }
        self.pause_briefly();
        self.set_load(Load::Normal);
        self.await_writes(10, 300);
        // A node that has to catch up from the victim may get the damage too.
        if let Some(kill) = kill.filter(|_| self.chance(0.2)) {
            let lag = self.take_away(kill, Role::Spares);
            self.await_writes(30, 3000);
            self.heal_where(|it| it.name == lag);
            self.wait([Condition::Ready(Role::Spares)], self.patience());
        }
    }

    /// Kills the nodes of a role, and returns the name of that injection.
    pub(super) fn take_away(&mut self, kill: &'a Fault, role: Role) -> String {
        let name = format!("{}-{}", kill.name, self.steps.len() + 1);
        self.steps
            .push(Step::Inject { fault: format!("{}:{role}", kill.name), name: name.clone() });
        // The planner has no way to know that the victim stays up, so this does not count as away.
        self.active.push(Made { fault: kill, target: Target::SameNode, name: name.clone() });
        name
    }
}

fn is_wipe(fault: &Fault) -> bool {
    fault.name == "wipe"
}
