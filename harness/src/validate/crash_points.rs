//! The table of crash points, which a validation works through row by row.
//!
//! Most of a store's file operations happen only in some [phase](Phase) of a node's life, such as catching
//! up. A *survey* takes a node through a phase while it is traced, and so lists the points of that *site*. A
//! [`Row`] is one action on one side of one of these points. Enumerating such short experiments finds most
//! known bugs of crash consistency (Mohan et al., "CrashMonkey", 2018; Lu et al., "CrashTuner", 2019).
//!
//! A real store has more rows than a default validation has time for, so their order matters:
//!
//! - Calls that are steps of a protocol, such as a rename, come before plain writes, and those before log
//!   lines.
//! - Sites take turns by time, so a slow one does not keep the others waiting.
//! - Actions take turns too, and about every other row is a kill.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::FaultFamily::{Crash, Pause, PowerLoss};
use deposed_core::{CrashPoint, PointCall, When};

use super::cluster::{SizedCluster, TargetRule, UsableFault};
use super::coverage::Coverage;
use super::timers::Timers;
use super::walk::Phase;

/// A phase, and the role of the node that goes through it.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) phase: Phase<'a>,
    pub(super) role: TargetRule,
}

/// The fault that strikes at a crash point.
#[derive(Clone, Copy)]
pub(super) struct Action<'a> {
    pub(super) fault: &'a UsableFault,
    /// A fault that strikes all nodes together, while `fault` holds the victim at its point.
    pub(super) outage: Option<&'a UsableFault>,
}

/// One experiment at a crash point.
#[derive(Clone)]
pub(super) struct Row<'a> {
    pub(super) site: Site<'a>,
    pub(super) point: CrashPoint,
    pub(super) side: When,
    pub(super) action: Action<'a>,
    /// The name in the coverage.
    pub(super) name: String,
    /// The time that it is expected to take.
    pub(super) time: Duration,
}

impl<'a> Site<'a> {
    /// Returns the sites of a cluster, those of everyday work first. It has none if no kill can wait for
    /// a crash point.
    pub(super) fn all(cluster: &'a SizedCluster) -> Vec<Self> {
        let Some(kill) = cluster.plain(Crash).filter(|kill| kill.at_crash_points) else {
            return Vec::new();
        };
        let mut phases = Phase::all(cluster);
        // Under load, an operation would show the points of the everyday work too.
        phases.retain(|phase| !matches!(phase, Phase::Operation { idle: false, .. }));
        phases.extend(kill.at_first_start.then_some(Phase::FirstStart));
        let sites = |phase: Phase<'a>| phase.roles(cluster).map(move |role| Self { phase, role });
        phases.into_iter().flat_map(sites).collect()
    }

    /// Returns the site of a node that acknowledges writes.
    pub(super) const fn taking_writes(cluster: &SizedCluster) -> Self {
        let role = if cluster.can_move_leader { TargetRule::LEADER } else { TargetRule::FOLLOWER };
        Self { phase: Phase::Serving, role }
    }

    /// The name in the coverage and on the scorecard: `catch-up on follower`.
    pub(super) fn name(self) -> String {
        format!("{} on {}", self.phase.name(), self.role.name())
    }

    pub(super) const fn is_first_start(self) -> bool {
        matches!(self.phase, Phase::FirstStart)
    }

    /// The time that a row here is expected to take, with its ending.
    pub(super) fn time(self, coverage: &Coverage, timers: Timers) -> Duration {
        coverage.usual_time(&self.name(), timers.failover + timers.ending())
    }
}

impl<'a> Action<'a> {
    fn all(cluster: &'a SizedCluster) -> Vec<Self> {
        let outage =
            cluster.plain(PowerLoss).filter(|_| cluster.replicas > 1 && cluster.tolerates_outage());
        let mut actions = Vec::new();
        for fault in cluster.faults.iter().filter(|fault| fault.at_crash_points) {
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

    /// Returns the sides of a call on which the action is worth a row.
    fn sides(self, call: PointCall) -> &'static [When] {
        match call {
            _ if !self.fault.abilities.calls.contains(&call) => &[],
            // A log line only marks the gap between two file operations.
            PointCall::Log if self.fault.family == Crash => &[When::After],
            PointCall::Log => &[],
            // These replace or delay the call.
            _ if self.fault.abilities.needs_crash_point => &[When::Before],
            _ => &[When::Before, When::After],
        }
    }

    /// Returns a key that puts the calls first at which the action is most likely to do harm. Its first part
    /// is 0 for the steps of a protocol.
    fn rank(self, call: PointCall) -> (u8, u8) {
        match call {
            // A sync changes nothing that a killed process could notice.
            PointCall::Sync if self.fault.family == Crash => (1, 1),
            PointCall::Sync => (0, 0),
            PointCall::Rename => (0, 1),
            PointCall::Create | PointCall::Unlink | PointCall::Truncate | PointCall::Mkdir => {
                (0, 2)
            }
            PointCall::Write => (1, 0),
            PointCall::Log => (2, 0),
        }
    }

    /// The number of kills for each row of this action.
    const fn spacing(self) -> usize {
        match self.fault.family {
            Crash => 1,
            Pause => 12,
            _ => 4,
        }
    }
}

/// Returns the rows for the points that are known, in the order in which they are to be tried: first those
/// that have had the fewest attempts, and among them those that were done longest ago on another build.
pub(super) fn rows<'a>(
    cluster: &'a SizedCluster,
    coverage: &Coverage,
    timers: Timers,
) -> Vec<Row<'a>> {
    let points = points_by_site(cluster, coverage);
    let mut rows = Vec::new();
    for action in Action::all(cluster) {
        let mut queue = Vec::new();
        for (site, points) in &points {
            if !site.is_first_start() || action.fault.at_first_start && action.outage.is_none() {
                queue.extend(rows_at(*site, points, action, site.time(coverage, timers)));
            }
        }
        queue.sort_by_key(|(turn, _)| *turn);
        rows.extend((1..).zip(queue).map(|(turn, (_, row))| (turn * action.spacing(), row)));
    }
    rows.sort_by_cached_key(|(turn, row)| {
        (coverage.attempts(&row.name).turns(), coverage.last_build(&row.name), *turn)
    });
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Returns the rows of one action at one site, each with its class of call and the time until its turn.
fn rows_at<'a>(
    site: Site<'a>,
    points: &[&CrashPoint],
    action: Action<'a>,
    time: Duration,
) -> Vec<((u8, Duration), Row<'a>)> {
    let mut points = points.to_vec();
    let mut rows = Vec::new();
    let mut turn = Duration::ZERO;
    points.sort_by_key(|point| action.rank(point.call));
    for point in points {
        for &side in action.sides(point.call) {
            let name = format!("{} {} {point}, {}", action.name(), side.as_str(), site.name());
            let row = Row { site, point: point.clone(), side, action, name, time };
            turn += time;
            rows.push(((action.rank(point.call).0, turn), row));
        }
    }
    rows
}

/// Returns the points of each site. A rename can be a step of another protocol in each phase, but a plain
/// write, sync or log line counts only at the first site of a role that has it.
fn points_by_site<'a, 'c>(
    cluster: &'a SizedCluster,
    coverage: &'c Coverage,
) -> Vec<(Site<'a>, Vec<&'c CrashPoint>)> {
    let mut all = Vec::new();
    let mut plain = BTreeSet::new();
    for site in Site::all(cluster) {
        let is_own = |&point: &&'c CrashPoint| {
            let is_plain =
                matches!(point.call, PointCall::Write | PointCall::Sync | PointCall::Log);
            !is_plain || site.is_first_start() || plain.insert((site.role.name(), point))
        };
        all.push((site, coverage.points(&site.name()).filter(is_own).collect()));
    }
    all
}
