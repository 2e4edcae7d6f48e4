//! The excursion in which nodes leave the cluster and return.
//!
//! A removal and a return both go on in the background. So another move can strike in the middle of
//! either, and one that is already active can hold it up.

use deposed_core::FaultFamily;
use deposed_core::scenario::{Condition, Step};
use rand::seq::IndexedRandom;

use super::dwell::Approach;
use super::moves::Relation;
use super::{Fault, Made, Planner, Target};
use crate::validate::ledger::Entry;

impl<'a> Planner<'a> {
    /// Shrinks the cluster and lets it grow again, with other faults before, between and after.
    pub(super) fn change_membership(&mut self) {
        let mut usable = self.request.faults.iter().filter(|it| !it.targets.is_empty());
        let Some(&fault) = usable.find(|it| it.family == FaultFamily::Membership) else { return };
        let is_under_fault = self.chance(0.35)
            && self.draw_move(Relation::AfterRecovery, |other, target| {
                other.family.is_disruptive() && matches!(target, Target::Node(_) | Target::Link)
            });
        let relation = if is_under_fault { Relation::Overlap } else { Relation::AfterRecovery };
        let mut made = self.remove_member(fault, relation);
        // After two changes, the old and the new members need not have a majority in common.
        if self.request.layout.replicas >= 5 && self.chance(0.6) {
            made = self.remove_member(fault, Relation::Overlap);
        }
        if self.chance(0.7) {
            self.dwell(&made, Approach::Usual);
        }
        self.further_moves(0.4);
        if self.chance(0.5) {
            self.heal_where(|it| it.fault.family == FaultFamily::Membership);
            let time = self.time(0.05, 2.0);
            self.steps.push(Step::wait(Condition::Time(time)));
            self.draw_move(Relation::Overlap, |other, _| other.family.is_disruptive());
        }
    }

    /// Begins a removal, and mostly waits until the node is out.
    fn remove_member(&mut self, fault: &'a Fault, relation: Relation) -> Made<'a> {
        let is_cut_off = |it: &Made<'_>| it.fault.holds_network() && it.target.victim().is_some();
        let may_be_same =
            relation == Relation::Overlap && self.last.as_ref().is_some_and(is_cut_off);
        let targets = fault.targets.iter().filter(|&&it| it != Target::SameNode || may_be_same);
        let weights = Vec::from_iter(targets.map(|&it| (it, self.weight(relation, (fault, it)))));
        let target = weights.choose_weighted(self.rng, |it| it.1).expect("there are targets").0;
        self.steps.extend(target.victim().map(Step::Victim));
        let (name, pair) = (fault.move_name(target), self.pair_name(relation, fault, target));
        let made = self.inject(fault, target, "", Some(Entry::Move { name, pair }));
        // The return goes on after the step that heals it, like an operation.
        self.running.push(made.name.clone());
        let lacks_quorum = self.away() * 2 >= self.request.layout.replicas;
        if !lacks_quorum && self.chance(0.3) {
            self.pause_briefly();
            return made;
        }
        if lacks_quorum {
            self.wait([Condition::Fired(made.name.clone())], self.failovers(1));
            self.heal_where(|it| it.fault.family != FaultFamily::Membership);
        }
        self.wait([Condition::Fired(made.name.clone())], self.failovers(4));
        made
    }
}
