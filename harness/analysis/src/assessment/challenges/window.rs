//! One injection as the definitions of challenges see it: whom it hit, how, and when.

use deposed_checkers::Guarantee;
use deposed_core::{FaultFamily, Instrument};
use deposed_history::disturbance::{Disk, Processes};
use deposed_history::{Effect, Injection};

use super::checkpoint::disk_decides_from;
use crate::orchestration::leak_free_until;
use crate::{Assessment, Finding, Interval, SECOND};

/// The time before a fault in which a store may not yet have synced or replicated a write.
const JUST_BEFORE: u64 = SECOND;
/// The shortest time after healing that counts as right after a fault. A longer failover time
/// replaces it.
const RIGHT_AFTER: u64 = 3 * SECOND;

/// Whether a situation challenged a guarantee. The error says what was missing, as a clause in which
/// "it" is the fault.
pub(super) type Challenged = Result<(), &'static str>;

/// The condition that most faults of a run miss, and so the least telling thing to report.
pub(super) const SPARED_LEADER: &str = "it hit neither the leader nor a majority";

/// States one condition of a challenge, and what is missing unless it holds.
pub(super) const fn require(holds: bool, missing: &'static str) -> Challenged {
    if holds { Ok(()) } else { Err(missing) }
}

/// The effect of a fault on the nodes that it hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// They stay in the cluster, with a wrong clock or a failing disk, for example.
    Serving,
    /// They run and clients reach them, but their peers do not, or they do not reach the API server.
    CutOff,
    /// They stand still, and then go on with the requests that have waited.
    Paused,
    /// They end, and start again from their disks.
    Stopped,
    /// They keep losing and regaining their peers, and may restart. They serve in between.
    InStorm,
}

/// A proven injection, or a whole run regardless of its faults. Times are in nanoseconds.
pub(super) struct FaultWindow<'a> {
    /// `None` for the whole run.
    pub(super) fault: Option<&'a Injection>,
    pub(super) family: FaultFamily,
    pub(super) state: State,
    /// The nodes that it hit. Empty if it concerns all alike.
    hit: Vec<&'a str>,
    /// Whether it hit most of the nodes.
    pub(super) hit_majority: bool,
    /// Whether it hit a node that is known to have led.
    pub(super) hit_leader: bool,
    /// Whether it is a pause from which a node never resumed, because the orchestrator killed it.
    pub(super) ended_in_kill: bool,
    /// For a pause of the leader in which the store powered that node off: the node, and when it was certainly off.
    pub(super) fenced_leader: Option<(String, u64)>,
    /// Whether it left the leader in office and a majority with it, so that little was at stake.
    pub(super) spared_leader: bool,
    /// Whether it put what its nodes have stored at risk, without damaging it on purpose.
    pub(super) strikes_storage: bool,
    /// For such a fault, the time from which reads depend on those nodes' disks, or else what is missing.
    pub(super) disk_decides_from: Result<u64, &'static str>,
    /// Whether even a single write that it interrupts may leave a lock behind.
    pub(super) writes_may_strand_locks: bool,
    /// The time just before it, up to the moment at which it had certainly struck.
    pub(super) before: Interval,
    /// The time for which it is known to have lasted.
    pub(super) during: Interval,
    /// The time at which it ended. That is later if nobody could check the last part of it.
    lifted: u64,
    /// The end of the time right after it.
    pub(super) end: u64,
}

impl<'a> FaultWindow<'a> {
    /// The whole run, in which the operations that a challenge needs must at least occur.
    pub(super) const WHOLE_RUN: Self = Self {
        fault: None,
        family: FaultFamily::Other,
        state: State::Serving,
        hit: Vec::new(),
        hit_majority: true,
        hit_leader: false,
        ended_in_kill: false,
        fenced_leader: None,
        spared_leader: false,
        strikes_storage: false,
        disk_decides_from: Ok(0),
        writes_may_strand_locks: false,
        before: Interval { from: 0, to: 0 },
        during: Interval { from: 0, to: u64::MAX },
        lifted: u64::MAX,
        end: u64::MAX,
    };

    pub(super) fn new(assessment: &Assessment<'_>, fault: &'a Injection) -> Self {
        use FaultFamily::{
            Clients, Damage, Membership, Operation, Other, Partition, Pause, Storm, Suspend,
            Upgrade,
        };
        let plan = assessment.run.plan;
        let family = FaultFamily::of_injection(fault);
        // A store on a failing disk may end too, but it need not.
        let stops = fault
            .has(|disturbance| disturbance.restarts_store() && disturbance.disk != Disk::Failing);
        let ends_pause = |outage: &Injection| {
            outage.is_by_orchestrator()
                && Interval::of_fault(fault).distance(outage.begin.time) == 0
                && outage.nodes.iter().any(|node| fault.absent_nodes().contains(&node.as_str()))
        };
        let ended_in_kill =
            matches!(family, Pause | Suspend) && assessment.faults.iter().any(ends_pause);
        let state = match (stops || ended_in_kill, family) {
            (_, Storm) => State::InStorm,
            (true, _) => State::Stopped,
            (_, Partition) => State::CutOff,
            // A leader that keeps its lease there is deposed as by a partition.
            (_, FaultFamily::ControlPlane) if fault.nodes.len() < plan.cluster.nodes.len() => {
                State::CutOff
            }
            (_, Pause | Suspend) if !fault.absent_nodes().is_empty() => State::Paused,
            _ => State::Serving,
        };

        // A fault that waited for a crash point was merely armed until it was recorded as applied.
        let applied = fault.applied.unwrap_or(fault.begin).time;
        let begin = if fault.hits().is_empty() { fault.begin.time } else { applied };
        // An upgrade or a command of the manual does its work while it is being applied.
        let from = if family.is_disruptive() { applied } else { begin };
        let healed = fault.healed.map_or(u64::MAX, |healed| healed.time);
        let to = match state {
            State::CutOff | State::Paused | State::InStorm => {
                fault.heal.map_or(healed, |heal| heal.time)
            }
            State::Serving | State::Stopped => healed,
        };
        // The member's next container is not under the fault.
        let replaced = replacement_time(assessment, fault)
            .filter(|_| matches!(state, State::CutOff | State::Paused));
        let lifted = replaced.map_or(to, |time| to.min(time.max(from)));
        let to = leak_free_until(fault).map_or(lifted, |time| lifted.min(time));
        let before = Interval { from: begin.saturating_sub(JUST_BEFORE), to: from };
        let failover_time = plan.system.failover_time.unwrap_or_default().as_nanos() as u64;

        let mut hit = fault.hit_nodes();
        // A trigger may have fired on only some of the nodes on which it was armed.
        let fired = fault.hits();
        hit.retain(|node| fired.is_empty() || fired.iter().any(|(on, _)| on == node));
        let clients = &plan.cluster.client_nodes;
        let hit_clients = clients.iter().filter(|node| hit.contains(&node.as_str())).count();
        let hit_majority =
            2 * hit.len() > plan.cluster.nodes.len() || 2 * hit_clients > clients.len();
        let terms = &assessment.timeline.terms;
        let knows_leader = !plan.system.failed_instruments.contains(&Instrument::Primaries);
        let hit_leader = knows_leader
            && terms.iter().any(|term| term.time.overlaps(before) && hit.contains(&&*term.node));
        // These change the cluster as a whole or concern its clients, whichever node they begin with.
        let is_general =
            matches!(family, Membership | Damage | Operation | Upgrade | Clients | Other);
        let is_crash_point = stops && !fault.hits().is_empty();
        let mut window = Self {
            fault: Some(fault),
            family,
            state,
            hit,
            hit_majority,
            hit_leader,
            ended_in_kill,
            fenced_leader: None,
            spared_leader: !(terms.is_empty() || hit_leader || hit_majority || is_general),
            strikes_storage: is_crash_point
                || matches!(family, FaultFamily::Disk | FaultFamily::PowerLoss),
            disk_decides_from: Ok(0),
            writes_may_strand_locks: plan.system.writes_may_strand_locks,
            before,
            during: Interval { from, to },
            lifted,
            end: healed.saturating_add(failover_time.max(RIGHT_AFTER)),
        };
        if state == State::Paused && !may_have_two_leaders(assessment) {
            window.fenced_leader = fenced_leader(assessment, fault, before);
        }
        if window.strikes_storage {
            window.disk_decides_from = disk_decides_from(assessment, &window, fault);
        }
        window
    }

    /// Returns whether it hit a node.
    pub(super) fn hits(&self, node: &str) -> bool {
        self.hit.is_empty() || self.hit.contains(&node)
    }

    /// Returns whether it hit a node while another fault hit the same one.
    pub(super) fn coincides_with(&self, other: &Self) -> bool {
        self.during.overlaps(other.during) && other.hit.iter().any(|node| self.hits(node))
    }

    /// Returns the time for which it may have lasted.
    pub(super) const fn extent(&self) -> Interval {
        Interval { from: self.during.from, to: self.lifted }
    }

    /// Returns the time during it and right after it.
    pub(super) const fn and_after(&self) -> Interval {
        Interval { from: self.during.from, to: self.end }
    }

    /// Returns the time from which the nodes that it hit were in the cluster, and could do harm.
    pub(super) const fn back(&self) -> u64 {
        match self.state {
            State::Serving | State::InStorm => self.during.from,
            _ => self.lifted,
        }
    }
}

/// Returns whether the store has had two leaders in this run, or does not promise otherwise. Then it does not always
/// power its old leader off first, and that it once did shows nothing.
fn may_have_two_leaders(assessment: &Assessment<'_>) -> bool {
    let shows_two =
        |finding: &Finding<'_>| finding.kind.guarantees().contains(&Guarantee::OneLeader);
    assessment.waivers.at_end().contains(Guarantee::OneLeader)
        || assessment.findings.iter().any(shows_two)
}

/// Returns the node that led just `before` a fault, and the time of its power-off, if that answered the fault.
fn fenced_leader(
    assessment: &Assessment<'_>,
    fault: &Injection,
    before: Interval,
) -> Option<(String, u64)> {
    let mut leaders = assessment.timeline.terms.iter().filter(|term| term.time.overlaps(before));
    leaders.find_map(|term| {
        let mut outages = assessment.faults.iter();
        let fence = outages
            .find(|outage| is_fencing_for(outage, fault) && outage.nodes.contains(&term.node))?;
        Some((term.node.clone(), fence.applied?.time))
    })
}

/// Returns whether an outage is the store's own power-off of a node that was out of touch because of a fault.
///
/// In a partition either side may power the other off. Two nodes of the far side are still in touch.
pub(super) fn is_fencing_for(outage: &Injection, fault: &Injection) -> bool {
    use FaultFamily::{Partition, Pause, Suspend};
    let healing = fault.heal.map_or(u64::MAX, |heal| heal.time);
    let Some(by) = outage.caused_by() else { return false };
    let hit = fault.hit_nodes();
    let is_out_of_touch = |node: &String| {
        hit.contains(&node.as_str()) || hit.contains(&by) && fault.nodes.contains(node)
    };
    outage.effect() == Effect::Proven
        && outage.has(|disturbance| disturbance.processes == Processes::PoweredOff)
        && matches!(FaultFamily::of_injection(fault), Partition | Pause | Suspend)
        && (fault.begin.time..healing).contains(&outage.begin.time)
        && outage.nodes.iter().any(is_out_of_touch)
}

/// Returns the first time after the beginning of a fault at which one of its nodes got another container.
fn replacement_time(assessment: &Assessment<'_>, fault: &Injection) -> Option<u64> {
    use deposed_history::orchestrator::Action;
    let all = assessment.timeline.orchestrator.iter();
    let placed = all.filter(|dated| {
        matches!(&dated.action, Action::Placed { member, is_replacement: true, .. } if fault.nodes.contains(member))
    });
    placed
        .filter(|dated| dated.to_ns >= fault.begin.time as i64)
        .map(|dated| dated.from_ns.max(0) as u64)
        .min()
}
