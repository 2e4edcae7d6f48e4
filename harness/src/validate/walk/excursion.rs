//! The parts of a walk. Each leads away from a healthy cluster and back to it.
//!
//! Moves that are drawn one by one rarely form the sequences that put a quorum to the test, because
//! the chances of their parts multiply. So an excursion fixes the shape of a few moves, and leaves
//! their faults, loads and durations to chance.

use deposed_core::FaultFamily;
use deposed_core::scenario::{Condition, Step, Victim};
use rand::seq::IndexedRandom;

use super::moves::Relation;
use super::{Fault, Planner, Target};
use crate::validate::ledger::Entry;

/// The greatest factor by which a kind of excursion is preferred for having fallen behind.
const BEHIND_MAX: f64 = 8.0;

/// The factor for crash points in a walk that sweeps them.
const SWEEP: f64 = 20.0;

/// The factor for operations until each has met every kind of fault.
const UNMET: f64 = 2.5;

/// A kind of excursion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Excursion {
    /// Any faults, in any relation to each other.
    Mix,
    /// One leader after another is removed, and each returns only when its successor has gone.
    Succession,
    /// A majority goes down at once, and mostly has to carry on from what it comes back with.
    Outage,
    /// A node starts while a fault is already in place.
    Start,
    /// Nodes that lag [learn from one](super::relay) that has just been through a fault.
    Relay,
    /// A fault strikes at a [crash point](super::crash_points).
    CrashPoint,
    /// An [administrative operation](super::operations) meets a fault.
    Operation,
    /// Nodes [leave the cluster and return](super::membership).
    Membership,
    /// The data of one node is [damaged](super::damage), and that node is made to lead.
    Damage,
}

impl Excursion {
    /// Every kind, with its name in the ledger and its share of the time.
    const ALL: [(Self, &'static str, f64); 9] = [
        (Self::Mix, "mix", 18.0),
        (Self::Succession, "succession", 12.0),
        (Self::Outage, "outage", 10.0),
        (Self::Start, "start", 4.0),
        (Self::Relay, "relay", 12.0),
        (Self::CrashPoint, "crash point", 16.0),
        (Self::Membership, "membership", 10.0),
        (Self::Operation, "operation", 6.0),
        (Self::Damage, "damage", 12.0),
    ];
}

impl Planner<'_> {
    /// Makes one excursion, and returns whether any was possible.
    pub(super) fn excursion(&mut self) -> bool {
        let mut kinds = self.excursion_weights();
        while let Ok(&(kind, name, _)) = kinds.choose_weighted(self.rng, |it| it.2) {
            let start = self.steps.len();
            match kind {
                Excursion::Mix => self.mix(),
                Excursion::Succession => self.succession(),
                Excursion::Outage => self.outage(),
                Excursion::Start => self.start_under_fault(),
                Excursion::Relay => self.relay(),
                Excursion::CrashPoint => self.crash_point(),
                Excursion::Membership => self.change_membership(),
                Excursion::Operation => self.operation_under_fault(),
                Excursion::Damage => self.damage_a_minority(),
            }
            // One that is not possible here adds no step.
            if self.steps.len() > start {
                self.entries.entry(start).or_insert(Entry::Excursion { kind: name.into() });
                self.recover();
                return true;
            }
            kinds.retain(|it| it.0 != kind);
        }
        false
    }

    /// Weighs the kinds so that each gets its share of the time. A validation has too few excursions
    /// to leave that to chance, so a kind that has fallen behind the others is preferred.
    fn excursion_weights(&self) -> Vec<(Excursion, &'static str, f64)> {
        let guess = self.request.failover_time * 3;
        let usual = |name| self.ledger.usual_time(name).unwrap_or(guess).as_secs_f64();
        let share = |kind, share| match kind {
            Excursion::Operation if self.has_untried_meetings() => share * UNMET,
            _ => share,
        };
        // The seconds that a kind has had for each part of its share, the planned ones included.
        let had = Excursion::ALL.map(|(kind, name, own)| {
            let is_own =
                |entry: &&Entry| matches!(entry, Entry::Excursion { kind } if kind == name);
            let count = self.ledger.played(name) + self.entries.values().filter(is_own).count();
            (count as f64 + 0.5) * usual(name) / share(kind, own)
        });
        let mut sorted = had;
        sorted.sort_by(f64::total_cmp);
        let median = sorted[sorted.len() / 2];
        let is_sweeping = self.request.sweeps && self.has_untried_crash_points();
        let weigh = |((kind, name, own), had): ((Excursion, &'static str, f64), f64)| {
            let factor = match kind {
                Excursion::CrashPoint if is_sweeping => SWEEP,
                _ => (median / had).powi(2).clamp(1.0, BEHIND_MAX),
            };
            (kind, name, share(kind, own) * factor / usual(name))
        };
        Excursion::ALL.into_iter().zip(had).map(weigh).collect()
    }

    fn mix(&mut self) {
        if self.draw_move(Relation::AfterRecovery, |_, _| true) {
            self.further_moves(0.75);
        }
    }

    /// Adds moves in any relation, each with this probability.
    pub(super) fn further_moves(&mut self, probability: f64) {
        while self.chance(probability) {
            let possible =
                Relation::CLOSE.into_iter().filter(|it| !self.candidates(it.0).is_empty());
            let possible = Vec::from_iter(possible);
            let Ok(&(relation, _)) = possible.choose_weighted(self.rng, |it| it.1) else { return };
            self.draw_move(relation, |_, _| true);
        }
    }

    /// With two leaders in a row that never meet, the node in between is all that links their
    /// majorities. This is the shape of figure 8 in the Raft paper (Ongaro and Ousterhout, 2014).
    fn succession(&mut self) {
        if !self.request.layout.can_move_leader() {
            return;
        }
        // Only a leader that is cut off goes on taking requests.
        let mut families = vec![
            (FaultFamily::Partition, 4),
            (FaultFamily::Crash, 2),
            (FaultFamily::Pause, 1),
            (FaultFamily::PowerLoss, 1),
        ];
        families.retain(|&(family, _)| self.plain(family).is_some());
        self.is_sparse = self.chance(0.7);
        let mut relation = Relation::AfterRecovery;
        for _ in 0..self.count(2, 7) {
            let Ok(&(family, _)) = families.choose_weighted(self.rng, |it| it.1) else { break };
            if family == FaultFamily::Partition {
                self.free_network();
            }
            self.draw_move(relation, |fault, target| {
                fault.is_plain() && fault.family == family && target == Target::Node(Victim::Leader)
            });
            relation = Relation::Swap;
        }
        self.is_sparse = false;
    }

    /// Replaces a partition of the victim by a crash, which keeps it away until the next is in place.
    fn free_network(&mut self) {
        if self.active.iter().any(|it| it.fault.holds_network())
            && let Some(crash) = self.plain(FaultFamily::Crash)
        {
            self.inject(crash, Target::Node(Victim::Leader), "", None);
            self.heal_where(|it| it.fault.holds_network());
        }
    }

    /// Stops a node, and starts it with a failing disk, a bad network or a wrong clock.
    fn start_under_fault(&mut self) {
        use FaultFamily::{Clock, Crash, Disk, Packets, Partition};
        let target = Target::Node(Victim::Follower);
        let mut faults = self.request.faults.clone();
        faults.retain(|fault| {
            matches!(fault.family, Disk | Partition | Packets | Clock)
                && fault.leaves_machine_up()
                && fault.targets.contains(&target)
        });
        let weights = faults.into_iter().map(|it| (it, self.weight(Relation::Swap, (it, target))));
        let weights = Vec::from_iter(weights);
        let Ok(&(fault, _)) = weights.choose_weighted(self.rng, |it| it.1) else { return };
        let is_kill = |other: &Fault, target| {
            other.is_plain() && other.family == Crash && matches!(target, Target::Node(_))
        };
        if !self.draw_move(Relation::AfterRecovery, is_kill) {
            return;
        }
        let pair = Some(format!("{} during a start", fault.family.title()));
        let entry = Entry::Move { name: fault.move_name(target), pair };
        let made = self.inject(fault, target, "", Some(entry));
        self.heal_where(|it| it.name != made.name);
        let time = self.time(0.3, 2.0);
        self.steps.push(Step::wait(Condition::Time(time)));
    }

    /// Takes down a majority or all nodes. Data that only a minority loses is replaced by the others.
    fn outage(&mut self) {
        let may_pause = self.chance(0.2);
        let is_made = self.draw_move(Relation::AfterRecovery, |fault, target| {
            let loses_state = matches!(fault.family, FaultFamily::Crash | FaultFamily::PowerLoss);
            (loses_state || may_pause && fault.family.is_disruptive())
                && matches!(target, Target::Followers | Target::Majority | Target::All)
        });
        if !is_made {
            return;
        }
        if self.chance(0.8) {
            self.draw_move(Relation::Swap, |fault, target| {
                fault.is_plain() && target == Target::LastNode
            });
        }
        self.further_moves(0.25);
    }
}
