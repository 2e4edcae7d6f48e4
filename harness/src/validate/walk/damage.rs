//! The situation that damages the data of one node, the victim, and then relies on that node.
//!
//! Damage to a follower harms nobody until its data is served or its vote decides. The fault itself
//! keeps the move fair: it starts the victim only once the others have acknowledged writes without
//! it. If the victim then exits, the steps up to its healing are skipped.

use deposed_core::FaultFamily::{Crash, Damage};
use deposed_core::scenario::{Condition, Load, Role};
use deposed_nemeses::{DamageLog, WIPE_AT_ONCE};

use super::planner::{PlannedFault, Planner};
use crate::campaign::trial::Topic;
use crate::validate::cluster::{TargetRule, UsableFault};

/// The option of `corrupt` for the rows of the table of damage, and the name of their situation.
pub(in crate::validate) const FLIP: &str = "flip";

/// Damages one node after another in each way, since surviving a wipe says nothing about corruption.
pub(super) fn of_a_minority(p: &mut Planner<'_>) {
    p.faults.iter().filter(|fault| fault.family == Damage).for_each(|fault| play(p, fault, None));
}

/// Plays one experiment that damages a node in some way. Without an `option`, the fault draws the way.
pub(super) fn play<'a>(p: &mut Planner<'a>, fault: &'a UsableFault, option: Option<&str>) {
    let describe = |&target: &TargetRule| (fault.move_name(target), 1.0);
    let Some(target) = p.pick(Topic::Move, fault.targets.clone(), describe) else { return };
    let mut choice = std::mem::take(&mut p.pending);
    let kill = p.cluster.plain(Crash);
    p.aim_at(target);
    let damage = damage(p, fault, target, option, kill);
    // The choice is credited to the damage itself, and not to a kill before it.
    p.pending.append(&mut choice);
    p.credit(&damage);
    p.optionally(|p| rely_on_victim(p, target, kill));
    // There is no ending: the victim has been relied on, and healing restarts it.
    p.restore();
    p.finish();
}

/// Damages the victim and starts it. Sometimes its partners are gone by then, so that it stands for
/// election before any repair.
fn damage<'a>(
    p: &mut Planner<'a>,
    fault: &'a UsableFault,
    target: TargetRule,
    option: Option<&str>,
    kill: Option<&'a UsableFault>,
) -> PlannedFault<'a> {
    let of_peers = kill.and(p.cluster.plain(p.cluster.absence()));
    // Such a store waits for the partners even if the spares lack what the victim had.
    let may_forget = p.cluster.may_wipe_at_once && target == TargetRule::FOLLOWER;
    let mut lag = None;
    let mut option = option.map(String::from);
    if let Some(of_peers) = of_peers.filter(|_| may_forget && fault.erases_data()) {
        (lag, option) = (
            Some(p.prepare(|p| p.inject(of_peers, TargetRule::Role(Role::Spares)))),
            Some(WIPE_AT_ONCE.into()),
        );
        p.write(Load::Normal, 3, 100);
    }
    let kill = of_peers.and(kill).filter(|_| lag.is_some() || p.sometimes());
    let absence = kill.map(|kill| p.prepare(|p| p.inject(kill, target)));
    // The others write little, lest a snapshot replace the damage unseen.
    p.set_load(Load::Idle);
    let damage = p.inject_with(fault, target, option, None);
    if lag.is_none() {
        let count = DamageLog::WRITES_WITHOUT_NODE + p.count(1, 30);
        p.set_load(Load::Writes(count));
        p.wait([Condition::Fired(damage.name.clone())], p.patience());
    }
    if let Some((of_peers, absence)) = of_peers.zip(absence) {
        p.optionally(|p| p.inject(of_peers, TargetRule::Role(Role::Partners)));
        lag.iter().chain([&absence]).for_each(|injection| p.heal(injection));
        p.write(Load::Normal, 3, 30);
        p.heal_all_but(&damage);
        p.await_ready(Role::Others);
    }
    damage
}

/// Has the victim lead and serve, perhaps after another start, while the damage lasts.
fn rely_on_victim<'a>(p: &mut Planner<'a>, target: TargetRule, kill: Option<&'a UsableFault>) {
    p.await_ready(Role::Victim);
    // What a store makes of damage at one start, it has to read at the next.
    if let Some(kill) = kill.filter(|_| p.sometimes()) {
        let absence = p.inject(kill, target);
        p.heal(&absence);
        p.await_ready(Role::Victim);
    }
    // Reads come first, since writes would replace the damaged values.
    p.set_load(Load::Reads);
    p.lead(Role::Victim);
    p.sleep_briefly();
    p.write(Load::Normal, 10, 300);
    // A node that has to catch up from the victim may get the damage too.
    if let Some(of_peers) = p.cluster.plain(p.cluster.absence()).filter(|_| p.sometimes()) {
        let lag = p.inject(of_peers, TargetRule::Role(Role::Spares));
        p.write(Load::Normal, 30, 3000);
        p.heal(&lag);
        p.await_ready(Role::Spares);
    }
}
