//! The steps that survey a site of the [table of crash points](crate::validate::crash_points), and those
//! that play one of its rows.

use deposed_core::FaultFamily::{Crash, Disk, Pause};
use deposed_core::scenario::{Condition, Load, Role};
use deposed_core::{CrashPoint, PointCall, Trigger, When};
use rand::seq::IndexedRandom;

use super::ending;
use super::phase::Phase;
use super::planner::{PlannedFault, Planner};
use crate::validate::cluster::{TargetRule, UsableFault};
use crate::validate::crash_points::{self, Row, Site};
use crate::validate::trial::{Entry, Topic};

/// Lists the points of a site.
pub(super) fn survey<'a>(p: &mut Planner<'a>, site: Site<'a>) {
    let Some(kill) = p.cluster.plain(Crash) else { return };
    // This never fires, since nothing can be renamed to the root. Its tracer lists the points.
    let never = CrashPoint { call: PointCall::Rename, subject: "/".into() };
    let tracer = arm(p, site, kill, never.trigger(When::Before, 1), false);
    p.entries.push((tracer.step, Entry::Survey { site: site.name() }));
    p.recover();
}

/// Plays a row, and counts it for the table.
pub(super) fn play_row<'a>(p: &mut Planner<'a>, row: &Row<'a>) {
    let step = play(p, row);
    let (site, name, last_step) = (row.site.name(), row.name.clone(), p.steps.len() - 1);
    p.entries.push((step, Entry::Row { site, name, last_step }));
}

/// The situation of any row in a walk, where it meets other sizes of cluster, settings and histories.
pub(super) fn any_row(p: &mut Planner<'_>) {
    if let Some(row) = draw_row(p, |row| !row.site.is_first_start()) {
        play(p, &row);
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

/// Plays a row with its ending, and returns the position of the step that arms its trigger.
fn play<'a>(p: &mut Planner<'a>, row: &Row<'a>) -> usize {
    let Row { site, action, .. } = *row;
    // A node that stands still loses nothing, and the others must be able to replace it.
    let may_lose_data = action.fault.family != Pause;
    let struck = arm(p, site, action.fault, trigger(row), may_lose_data);
    if site.is_first_start() {
        // The setup chose that node, and no role names it.
        p.recover();
        p.inject(p.cluster.plain(Crash).expect("there is a table"), TargetRule::All);
        p.recover();
        p.entries.push((struck.step, Entry::Experiment { last_step: p.steps.len() - 1 }));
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
    struck.step
}

/// Arms a fault on a new victim and takes that through the phase of a site, whose time is measured.
fn arm<'a>(
    p: &mut Planner<'a>,
    site: Site<'a>,
    fault: &'a UsableFault,
    trigger: Trigger,
    needs_victim: bool,
) -> PlannedFault<'a> {
    p.entries.push((p.steps.len(), Entry::Choice { topic: Topic::Situation, name: site.name() }));
    if site.is_first_start() {
        let armed = p.inject_with(fault, TargetRule::Role(Role::FirstStart), None, Some(trigger));
        // The setup heals it too.
        p.active.clear();
        return armed;
    }
    let strike =
        |p: &mut Planner<'a>| p.inject_with(fault, TargetRule::FOLLOWER, None, Some(trigger));
    site.phase.bring_about(p, site.role, needs_victim, strike)
}

fn trigger(row: &Row<'_>) -> Trigger {
    row.point.trigger(row.side, 1)
}
