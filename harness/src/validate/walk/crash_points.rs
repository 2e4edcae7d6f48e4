//! The situations in which a fault strikes at a crash point.
//!
//! Most of a store's file operations are rare, and happen only in some [phase](Phase), such as
//! catching up. A walk arms a trigger for the first point that the ledger lacks, and then brings the
//! phase about. So the points need not be known in advance. Each visit has four parts:
//!
//! 1. The fault strikes in the phase.
//! 2. A phase that is quick to bring about is repeated, for the points that come later in it.
//! 3. After a kill, further kills strike in the recovery from it.
//! 4. The walk goes on as after any other fault.

use deposed_core::FaultFamily::{Crash, Disk, Pause, PowerLoss};
use deposed_core::PointCall;
use deposed_core::scenario::{Condition, Load, Role};
use deposed_nemeses::Usage;
use rand::seq::IndexedRandom;

use super::moves::{self, weight};
use super::operations;
use super::phase::Phase;
use super::planner::{Injection, Planner};
use crate::validate::layout::{Fault, Target};
use crate::validate::trial::{Entry, Site, Topic};

/// The faults that strike at a crash point. The ledger counts the points of each action on their own.
#[derive(Clone, Copy)]
struct Action<'a> {
    fault: &'a Fault,
    /// A fault that strikes all nodes together, while `fault` holds the victim at its point.
    outage: Option<&'a Fault>,
}

impl<'a> Action<'a> {
    fn all(p: &Planner<'a>) -> Vec<Self> {
        let outage = p.plain(PowerLoss).filter(|_| p.layout.replicas > 1);
        let mut actions = Vec::new();
        for fault in p.faults.iter().filter(|fault| fault.at_crash_points) {
            actions.push(Self { fault, outage: None });
            if fault.family == Pause && outage.is_some() {
                actions.push(Self { fault, outage });
            }
        }
        actions
    }

    fn name(self) -> String {
        self.outage.map_or(self.fault.name.clone(), |outage| format!("{}-on-all", outage.name))
    }

    fn site(self, phase: Phase<'_>) -> Site {
        Site { fault: self.name(), phase: phase.name() }
    }
}

/// Any fault strikes in any phase.
pub(super) fn any(p: &mut Planner<'_>) {
    let describe = |action: &Action<'_>| (format!("{} at a crash point", action.name()), 1.0);
    if let Some(action) = p.deal(Topic::Variant, Action::all(p), describe) {
        visit(p, action, u32::MAX);
    }
}

/// A kill strikes in a phase that may still have a point at which the store was never killed.
pub(super) fn sweep(p: &mut Planner<'_>) {
    if let Some(kill) = Action::all(p).into_iter().find(|action| action.fault.family == Crash) {
        visit(p, kill, 0);
    }
}

/// Fills the column of crash points. First a kill strikes amid the work for clients, since a crash in
/// a start or a shutdown challenges no guarantee about writes. Then [`any`] fault does.
pub(super) fn challenge(p: &mut Planner<'_>) {
    let kill = Action::all(p).into_iter().find(|action| action.fault.family == Crash);
    let (Some(kill), phase) = (kill, Phase::taking_writes(p.layout)) else { return any(p) };
    phase.bring_about(p, |p| {
        // A point that has been tried in another phase will do.
        let round = p.ledger.round(&kill.site(phase)).max(1);
        let trigger = trigger(p, kill.site(phase), round, true);
        p.inject_with(kill.fault, Target::FOLLOWER, None, &trigger)
    });
    p.write(Load::Normal, 100, 300);
    p.recover();
    any(p);
}

/// Has an action strike in one of the phases that are not beyond `last_round`.
fn visit<'a>(p: &mut Planner<'a>, action: Action<'a>, last_round: u32) {
    let with_round = |phase: Phase<'a>| (phase, p.ledger.round(&action.site(phase)));
    let mut phases = Vec::from_iter(Phase::all(p.layout).into_iter().map(with_round));
    phases.retain(|&(_, round)| round <= last_round);
    // The points of everyday work would fire first in any phase, and are cheapest to reach there.
    let describe = |&(phase, round): &(Phase<'_>, u32)| {
        let is_first = round == 0 && matches!(phase, Phase::Serving(_));
        (format!("{} in {}", action.name(), phase.name()), weight(is_first) / f64::from(round + 1))
    };
    let Some((phase, round)) = p.deal(Topic::Variant, phases, describe) else { return };
    let (family, mut choice) = (action.fault.family, std::mem::take(&mut p.pending));
    let mut strike = |p: &mut Planner<'a>| {
        phase.bring_about(p, |p| {
            p.pending.append(&mut choice);
            arm(p, action, phase, true)
        })
    };
    let mut armed = strike(p);
    let is_quick = matches!(phase, Phase::Serving(_) | Phase::Operation { .. });
    if round == 0 && is_quick && family != Pause {
        for _ in 1..p.count(2, 8) {
            p.restore();
            armed = strike(p);
        }
    }
    if family == Crash {
        let kills = match phase {
            // That absence was costly, and the node still needs the snapshot after each kill.
            Phase::CatchUp | Phase::Reconnect if round == 0 => p.count(16, 40),
            Phase::CatchUp | Phase::Reconnect | Phase::Restart => p.count(2, 16),
            _ if p.sometimes() => p.count(1, 8),
            _ => 0,
        };
        for _ in 0..kills {
            // The walk skips this if the kill before it never struck.
            let next = arm(p, action, Phase::Restart, false);
            p.heal(&armed);
            p.wait_unless_fired(&next, Condition::Ready(Role::Victim), p.patience());
            p.wait([Condition::Fired(next.name.clone())], p.timers.failover / 4);
            armed = next;
        }
    }
    go_on(p, action, phase, &armed);
}

/// Lets the fault that has struck do its harm.
fn go_on<'a>(p: &mut Planner<'a>, action: Action<'a>, phase: Phase<'_>, struck: &Injection<'a>) {
    if let Some(outage) = action.outage {
        p.inject(outage, Target::All);
        return p.sleep_briefly();
    }
    match action.fault.family {
        // The other threads go on, so the node may keep its role until one of its timers runs out.
        Pause if p.coin() => {
            p.set_load(Load::Normal);
            p.sleep(p.timers.long());
        }
        // Healing a failed call restarts the node, which would undo any other fault on it.
        Disk => {
            moves::dwell(p, struck, None, false);
            p.recover();
        }
        _ if p.coin() => moves::dwell(p, struck, None, false),
        _ => {}
    }
    match phase {
        Phase::Operation { .. } => operations::use_again(p),
        _ => moves::carry_on(p),
    }
}

/// Strikes at a point of the present victim's everyday work, and returns whether any fault can.
pub(super) fn strike_at_work(p: &mut Planner<'_>) -> bool {
    let mut actions = Action::all(p);
    actions.retain(|action| action.outage.is_none());
    let Some(&action) = actions.choose(p.rng) else { return false };
    let armed = arm(p, action, Phase::Serving(Target::FOLLOWER), false);
    let count = p.count(100, 1000);
    p.wait_unless_fired(&armed, Condition::Writes(count), p.failovers(3));
    p.sleep_briefly();
    true
}

/// Has the setup strike at a point of one node's very first start, if any fault can. It must be the
/// first step.
pub(super) fn interrupt_first_start(p: &mut Planner<'_>) {
    let faults = p.faults.iter().filter(|fault| fault.at_crash_points && fault.at_first_start);
    // A walk has only one such start. The faults that leave files incomplete come first.
    let describe = |fault: &&Fault| {
        let tears = fault.family == PowerLoss && fault.usage == Usage::AtCrashPoints;
        (format!("{} in the first start", fault.name), weight(tears || fault.family == Crash))
    };
    let Some(fault) = p.deal(Topic::Variant, faults, describe) else { return };
    let site = Site { fault: fault.name.clone(), phase: Role::FirstStart.to_string() };
    // That start creates the files which any other finds, so a point that has been tried elsewhere is
    // still new here.
    let round = p.ledger.round(&site).max(1);
    let trigger = trigger(p, site, round, true);
    p.inject_with(fault, Target::Role(Role::FirstStart), None, &trigger);
    // The setup heals it too.
    (p.active, p.last) = (Vec::new(), None);
}

/// Arms an action on the victim, for a point that it lacks in a phase.
fn arm<'a>(
    p: &mut Planner<'a>,
    action: Action<'a>,
    phase: Phase<'_>,
    is_first: bool,
) -> Injection<'a> {
    let site = action.site(phase);
    let (round, list) = (p.ledger.round(&site), site.fault.clone());
    let trigger = trigger(p, site, round, is_first);
    // Log lines are many, and only mark the gaps between file operations. Kills try those first.
    if round == 0 && action.fault.family != Crash {
        let lines = p.ledger.seen.iter().filter(|point| point.call == PointCall::Log);
        p.tried.entry(list).or_default().extend(lines.cloned());
    }
    p.inject_with(action.fault, Target::FOLLOWER, None, &trigger)
}

/// Returns the next injection's trigger, for the points that a site lacks in a round.
fn trigger(p: &mut Planner<'_>, site: Site, round: u32, is_first: bool) -> String {
    let (list, points) = p.ledger.list(&site, round);
    // A crash before a call is much like one after the call before it, so that side comes later.
    let side = if round > 0 && round.is_multiple_of(2) { "before" } else { "after" };
    let trigger = format!(" {side} untried {list}");
    p.tried.insert(list, points);
    p.pending.push(Entry::CrashPoint { site, round, is_first });
    trigger
}
