//! The situations that put a quorum to the test.
//!
//! Moves that are picked one by one rarely form these sequences, because the chances of their parts
//! multiply. So a situation fixes the shape of a few moves, and leaves the rest open.

use deposed_core::FaultFamily::{Crash, Disk, Partition, Pause, PowerLoss};
use deposed_core::scenario::{Condition, Load, Role};
use deposed_core::{CrashPoint, PointCall, When};
use rand::seq::IndexedRandom;

use super::crash_points;
use super::moves::{self, Relation, Work};
use super::planner::Planner;
use crate::campaign::trial::Topic;
use crate::validate::cluster::{TargetRule, UsableFault};

/// One leader after another is removed, and each returns only when its successor has gone. With two
/// leaders in a row that never meet, the node in between is all that links their majorities. This is
/// the shape of figure 8 in the Raft paper (Ongaro and Ousterhout, 2014).
pub(super) fn succession(p: &mut Planner<'_>) {
    // Only a leader that is cut off goes on taking requests.
    let mut families = vec![(Partition, 4), (Crash, 2), (Pause, 1), (PowerLoss, 1)];
    families.retain(|&(family, _)| p.plain(family).is_some() && p.cluster.can_move_leader);
    // With few writes in each term or none, no later write covers up what an election has decided.
    let works = [(Some(Work::FewWrites), 2.0), (Some(Work::Time(Load::Reads)), 1.0), (None, 1.0)];
    let describe = |&(work, weight): &_| (format!("succession: {work:?}"), weight);
    let works = works.into_iter().filter(|_| !families.is_empty());
    let Some((work, _)) = p.pick(Topic::Parameter, works, describe) else { return };
    let mut relation = Relation::AfterRecovery;
    for _ in 0..p.count(3, 10) {
        let Ok(&(family, _)) = families.choose_weighted(p.rng, |entry| entry.1) else { return };
        moves::make(p, relation, work, |fault, target| {
            fault.is_plain() && fault.family == family && target == TargetRule::LEADER
        });
        relation = Relation::Swap;
    }
}

/// A node that has just been deposed is relied on again. What it has kept from its old term, in its
/// memory or on its disk, does no harm while it only follows.
pub(super) fn comeback(p: &mut Planner<'_>) {
    let depose = |p: &mut Planner<'_>, work| {
        // A restart would clear its memory.
        let family = if p.sometimes() { Pause } else { Partition };
        moves::make(p, Relation::AfterRecovery, Some(work), |fault, target| {
            fault.is_plain() && fault.family == family && target == TargetRule::LEADER
        })
    };
    if !p.cluster.can_move_leader || !depose(p, Work::FewWrites) {
        return;
    }
    p.recover();
    if let Some(kill) = p.plain(Crash).filter(|_| p.coin()) {
        p.inject(kill, TargetRule::SameNode);
        p.recover();
    }
    p.lead(Role::Victim);
    if depose(p, Work::Writes) {
        // Its clients would otherwise spend their time waiting for writes that cannot succeed.
        p.set_load(Load::Reads);
        p.sleep(p.failovers(1));
    }
}

/// A majority goes down at once, and mostly has to carry on from what it comes back with. Data that
/// only a minority loses would be replaced by the others.
pub(super) fn outage(p: &mut Planner<'_>) {
    let may_pause = p.sometimes() || !p.cluster.tolerates_outage();
    let is_outage = |fault: &UsableFault, target| {
        (matches!(fault.family, Crash | PowerLoss) || may_pause && fault.family.is_disruptive())
            && matches!(target, TargetRule::Followers | TargetRule::Majority | TargetRule::All)
    };
    if !moves::make(p, Relation::AfterRecovery, None, is_outage) {
        return;
    }
    // The one node that is left goes before the others return.
    let mut swaps = moves::on(p, TargetRule::Majority, |fault| fault.family.is_disruptive());
    swaps.retain(|_| p.away() < p.cluster.replicas);
    if let Some(&(fault, _)) = swaps.choose(p.rng).filter(|_| !p.sometimes()) {
        let last = p.optionally(|p| p.inject(fault, TargetRule::FOLLOWER));
        p.heal_all_but(&last);
        moves::keep_active(p, &last, None, false);
    }
    moves::carry_on(p);
}

/// Nodes that lag have to learn from one that has just been through a fault. The harm to one follower
/// rarely shows, because the leader has the same data and repairs it. Here the leader goes first:
///
/// ```text
/// laggard  ──×                         ┌──  learns from the victim
/// victim   ──────── fault ── writes ───┴──
/// leader   ─────────────────────────×
/// ```
pub(super) fn relay(p: &mut Planner<'_>) {
    let is_possible = p.cluster.can_move_leader && p.cluster.replicas > 2;
    let Some(absence) = p.plain(p.cluster.absence()).filter(|_| is_possible) else { return };
    // With all spares down, every write needs the victim. With one, the victim can miss some too.
    let is_bare_quorum = p.cluster.replicas < 5 || p.coin();
    p.aim_at(TargetRule::FOLLOWER);
    let laggards =
        if is_bare_quorum { TargetRule::Role(Role::Spares) } else { TargetRule::FOLLOWER };
    let lag = p.prepare(|p| p.inject(absence, laggards));
    if !is_bare_quorum {
        p.aim_at(TargetRule::FOLLOWER);
    }
    p.write(Load::Normal, 3, 100);
    for _ in 0..p.count(1, 4) {
        if !(p.sometimes() && p.optionally(crash_points::strike_at_work)) {
            trouble_victim(p, is_bare_quorum, |fault| {
                fault.leaves_machine_up() || fault.is_event && !fault.abilities.needs_orchestrator
            });
        }
        p.heal_all_but(&lag);
        if p.cluster.tolerates_outage() {
            p.await_ready(Role::Victim);
        } else {
            // It may need the laggards in order to rejoin.
            p.wait([Condition::Ready(Role::Victim)], p.failovers(2));
        }
        if p.coin() {
            p.write(Load::Normal, 1, 50);
        }
    }
    if !is_bare_quorum {
        p.lead(Role::Victim);
        return p.sleep_briefly();
    }
    // Memory may hold what the disk lacks: while the disk fails, or just before a sync.
    if p.sometimes() {
        // Healing a disk that has failed restarts its node.
        trouble_victim(p, true, |fault| fault.family == Disk && fault.leaves_machine_up());
    } else if let Some(power_loss) = p.plain(PowerLoss).filter(|_| !p.sometimes()) {
        if power_loss.at_crash_points && !p.sometimes() {
            p.write(Load::Full, 3, 50);
            let any_sync = CrashPoint { call: PointCall::Sync, subject: "*".into() };
            let trigger = any_sync.trigger(When::Before, 1);
            let cut = p.optionally(|p| {
                p.inject_with(power_loss, TargetRule::FOLLOWER, None, Some(trigger))
            });
            p.wait([Condition::Fired(cut.name)], p.failovers(2));
        } else {
            p.optionally(|p| p.inject(power_loss, TargetRule::FOLLOWER));
        }
    }
    let partners = p.inject(absence, TargetRule::Role(Role::Partners));
    p.set_load(Load::Normal);
    p.heal_all_but(&partners);
    p.await_ready(Role::Spares);
    p.write(Load::Normal, 3, 50);
}

/// Injects a fault on the victim, and keeps it for some writes if there can be any.
fn trouble_victim(p: &mut Planner<'_>, is_bare_quorum: bool, suits: fn(&UsableFault) -> bool) {
    let troubles = moves::on(p, TargetRule::FOLLOWER, suits);
    let Some((fault, target)) = moves::pick(p, Relation::Overlap, troubles) else { return };
    let trouble = p.optionally(|p| p.inject(fault, target));
    if fault.is_event {
        p.wait([Condition::Done(trouble.name)], p.failovers(2));
    } else if is_bare_quorum && fault.family.is_disruptive() {
        p.sleep_briefly();
    } else {
        let count = p.count(1, 100);
        p.wait([Condition::Writes(count)], p.failovers(1));
    }
}
