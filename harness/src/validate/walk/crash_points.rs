//! The steps that survey a site of the [table of crash points](crate::validate::crash_points), and those
//! that play one of its rows.

use deposed_core::FaultFamily::{Crash, Disk, Pause};
use deposed_core::scenario::{Condition, ExperimentPart, Load, Role};
use deposed_core::{CrashPoint, PointCall, Trigger, When};
use rand::seq::IndexedRandom;

use super::ending;
use super::phase::Phase;
use super::planner::{PlannedFault, Planner};
use crate::campaign::trial::{Goal, Topic};
use crate::validate::cluster::TargetRule;
use crate::validate::crash_points::{self, Row, Site};

/// Lists the points of a site.
pub(super) fn survey<'a>(p: &mut Planner<'a>, site: Site<'a>) {
    let Some(kill) = p.cluster.plain(Crash) else { return };
    // This never fires, since nothing can be renamed to the root. Its tracer lists the points.
    let never = CrashPoint { call: PointCall::Rename, subject: "/".into() };
    let goal = Goal::Survey { site: site.name() };
    let trigger = never.trigger(When::Before, 1);
    arm(p, site, false, |p, target| {
        p.pending.push(goal);
        p.optionally(|p| p.inject_with(kill, target, None, Some(trigger)))
    });
    p.restore();
    p.finish();
}

/// Plays a row, and counts it for the table.
pub(super) fn play_row<'a>(p: &mut Planner<'a>, row: &Row<'a>) {
    play(p, row, Some(Goal::Row { site: row.site.name(), name: row.name.clone() }));
}

/// The situation of any row in a walk, where it meets other sizes of cluster, settings and histories.
pub(super) fn any_row(p: &mut Planner<'_>) {
    if let Some(row) = draw_row(p, |row| !row.site.is_first_start()) {
        play(p, &row, None);
    }
}

/// Strikes at a point of the present victim's everyday work, and returns whether any is known.
pub(super) fn strike_at_work(p: &mut Planner<'_>) -> bool {
    let is_at_work =
        |row: &Row<'_>| matches!(row.site.phase, Phase::Serving) && row.action.outage.is_none();
    let Some(row) = draw_row(p, is_at_work) else { return false };
    let armed = p.inject_with(row.action.fault, TargetRule::FOLLOWER, None, Some(trigger(&row)));
    let count = p.count(100, 1000);
    p.wait_unless_fired(&armed, Condition::Writes(count), p.failovers(3));
    p.sleep_briefly();
    true
}

/// Draws one of the rows that `suits` accepts, and whose fault the walk has.
fn draw_row<'a>(p: &mut Planner<'a>, suits: impl Fn(&Row<'_>) -> bool) -> Option<Row<'a>> {
    let has_fault = |row: &Row<'_>| {
        p.faults.iter().any(|fault| fault.name == row.action.fault.name && fault.at_crash_points)
    };
    let mut rows = crash_points::rows(p.cluster, &p.coverage, p.timers);
    rows.retain(|row| suits(row) && has_fault(row));
    rows.choose(p.rng).cloned()
}

/// Plays the experiment of a row. The step that arms its trigger gets the `goal`.
fn play<'a>(p: &mut Planner<'a>, row: &Row<'a>, goal: Option<Goal>) {
    let Row { site, action, .. } = *row;
    // A node that stands still loses nothing, and the others must be able to replace it.
    let may_lose_data = action.fault.family != Pause;
    let struck = arm(p, site, may_lose_data, |p, target| {
        p.pending.extend(goal);
        p.inject_with(action.fault, target, None, Some(trigger(row)))
    });
    if site.is_first_start() {
        // The setup chose that node, and no role names it.
        p.recover();
        p.enter(ExperimentPart::Ending);
        if p.cluster.tolerates_outage() {
            p.inject(p.cluster.plain(Crash).expect("there is a table"), TargetRule::All);
        }
        p.finish();
    } else if may_lose_data {
        if action.fault.family == Disk {
            // The store may go on as if the call had succeeded.
            p.set_load(Load::Normal);
            p.sleep(p.timers.failover / 2);
        }
        ending::after_storage_fault(p, &struck);
    } else {
        if let Some(outage) = action.outage {
            p.inject(outage, TargetRule::All);
        } else {
            // The other threads go on, so the node may keep its role until one of its timers runs out.
            p.set_load(Load::Normal);
            p.sleep(p.timers.long());
        }
        p.last = Some(struck.clone());
        ending::after_fault(p);
    }
}

/// Takes a new victim through the phase of a site, whose time is measured. `inject` arms a fault on a target.
fn arm<'a>(
    p: &mut Planner<'a>,
    site: Site<'a>,
    needs_victim: bool,
    inject: impl FnOnce(&mut Planner<'a>, TargetRule) -> PlannedFault<'a>,
) -> PlannedFault<'a> {
    p.count_for(Topic::Situation, &site.name());
    if site.is_first_start() {
        let armed = inject(p, TargetRule::Role(Role::FirstStart));
        // The setup heals it too.
        p.active.clear();
        return armed;
    }
    site.phase.bring_about(p, site.role, needs_victim, |p| inject(p, TargetRule::FOLLOWER))
}

fn trigger(row: &Row<'_>) -> Trigger {
    row.point.trigger(row.side, 1)
}
