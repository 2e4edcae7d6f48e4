//! The actions of the orchestrator that runs a store's containers, and the outages that they amount to.
//!
//! Each is an `info` event of [`Process::Nemesis`](crate::Process::Nemesis) with the function `orchestrator` and a value
//! such as `{"did": "exited", "member": "db-0", "code": 137, "stamp_ms": 1764434124000}`. It is recorded when deposed
//! learns of it. A host that is cut off reports minutes late, so that is not the time at which it happened.

use serde::{Deserialize, Serialize};

use super::monitor::{event, payload};
use crate::disturbance::{Disk, Processes};
use crate::{
    Disturbance, Effect, Evidence, History, Injection, Moment, Op, OpRef, Position, Value,
};

const ORCHESTRATOR: &str = "orchestrator";
/// The precision of the timestamps of Kubernetes.
const STAMP_NS: i64 = 1_000_000_000;
/// The time that a watch which works may take to tell of an action.
const WATCH_LAG_NS: i64 = 2_000_000_000;

/// One action, as the orchestrator has reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrchestratorEvent {
    /// The action.
    #[serde(flatten)]
    pub action: Action,
    /// The orchestrator's own timestamp in milliseconds since the Unix epoch, which may be up to a second early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp_ms: Option<i64>,
    /// The time from when deposed saw it until it was recorded, in milliseconds. That is long for those of the setup.
    #[serde(default)]
    pub queued_ms: u32,
}

/// Something that an orchestrator has done or noticed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "did", rename_all = "kebab-case")]
pub enum Action {
    /// A member has got a pod, or a container of an engine.
    Placed {
        /// The member.
        member: String,
        /// Its host.
        host: String,
        /// Whether it has had another before.
        is_replacement: bool,
    },
    /// A member's container was started.
    Started {
        /// The member.
        member: String,
        /// Whether it has a probe whose failure gets it killed.
        has_probe: bool,
    },
    /// The orchestrator has begun to end a container that it took to be running.
    Killed {
        /// The member.
        member: String,
        /// The occasion.
        cause: KillCause,
        /// The orchestrator's own words for it, if it has any.
        message: Option<String>,
    },
    /// The pod whose kill was reported just before has no persistent volume for the member's data.
    Wiped {
        /// The member.
        member: String,
    },
    /// A member's container has ended, for whatever reason.
    Exited {
        /// The member.
        member: String,
        /// The status as a shell shows it.
        code: u8,
    },
    /// The orchestrator is going to start a container again, but in its own time.
    BackingOff {
        /// The member.
        member: String,
    },
    /// A member's pod or container is gone.
    Deleted {
        /// The member.
        member: String,
    },
    /// A label of a member's pod has changed.
    Labelled {
        /// The member.
        member: String,
        /// The label's key.
        label: String,
        /// Its new value, unless it was removed.
        value: Option<String>,
        /// The field manager that has set it.
        by: Option<String>,
    },
    /// The members to which a Service leads have changed, or are seen for the first time.
    Routed {
        /// The Service.
        service: String,
        /// Its ready endpoints, sorted.
        members: Vec<String>,
        /// The field manager whose change of a label, of the selector or of the endpoints is the cause. `None` if
        /// that is not known, or a pod has merely come, gone or changed its readiness.
        by: Option<String>,
    },
    /// The control plane has changed its opinion of a host.
    Host {
        /// The host.
        host: String,
        /// Whether it counts as ready.
        is_ready: bool,
    },
    /// The kubelet has reported so much about a pod that it may drop further events, until that is replaced.
    Throttled {
        /// The member.
        member: String,
    },
    /// One of deposed's watches has broken.
    Blind {
        /// The watched objects, such as `pods`.
        to: String,
    },
    /// That watch works again, and what has changed meanwhile has been reported.
    Watching {
        /// As in [`Self::Blind`].
        to: String,
    },
}

/// The occasion on which an orchestrator ends a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KillCause {
    /// Its liveness or startup probe has failed.
    FailedProbe,
    /// Its pod is evicted or preempted.
    Eviction,
    /// Somebody, such as an operator, has deleted its pod or has had it stopped.
    Deletion,
}

impl Action {
    /// Returns the one member that it concerns, if there is one.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::Placed { member, .. }
            | Self::Started { member, .. }
            | Self::Killed { member, .. }
            | Self::Exited { member, .. }
            | Self::BackingOff { member }
            | Self::Wiped { member }
            | Self::Deleted { member }
            | Self::Labelled { member, .. }
            | Self::Throttled { member } => Some(member),
            _ => None,
        }
    }

    /// Creates the event of an action that the orchestrator may have [dated](OrchestratorEvent::stamp_ms).
    pub const fn stamped(self, stamp_ms: Option<i64>) -> OrchestratorEvent {
        OrchestratorEvent { action: self, stamp_ms, queued_ms: 0 }
    }
}

impl From<Action> for OrchestratorEvent {
    fn from(action: Action) -> Self {
        action.stamped(None)
    }
}

impl OrchestratorEvent {
    /// Creates the event that records this.
    pub fn to_op(&self) -> Op {
        event(ORCHESTRATOR, self)
    }

    /// Decodes an event, or returns `None` if it is of another kind.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        payload(op, ORCHESTRATOR)
    }
}

/// An action with its times, in nanoseconds since the start of the run. Those of the setup are negative.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatedAction {
    /// The action.
    pub action: Action,
    /// The earliest time at which it can have happened.
    pub from_ns: i64,
    /// The latest.
    pub to_ns: i64,
    /// The time at which deposed learnt of it.
    pub seen_ns: i64,
    /// Whether a watch was blind just before, so that it may be seen late without a timestamp to say so.
    pub follows_blindness: bool,
}

/// Returns the orchestrator's actions, in the order in which they were seen.
pub fn actions(history: &History) -> Vec<DatedAction> {
    let mut actions = Vec::new();
    let mut blind: Vec<(String, i64)> = Vec::new();
    for op in history.ops() {
        let Some(event) = OrchestratorEvent::parse(op) else { continue };
        let recorded_ns = op.time().min(i64::MAX as u64) as i64;
        let seen_ns = recorded_ns - i64::from(event.queued_ms) * 1_000_000;
        let blind_since = blind.first().map(|(_, since_ns)| *since_ns);
        let (from_ns, to_ns) = match event.stamp_ms.zip(op.wall()) {
            Some((stamp_ms, wall_ns)) => {
                let age_ns = wall_ns.saturating_sub(stamp_ms.saturating_mul(1_000_000));
                let from_ns = recorded_ns.saturating_sub(age_ns).min(seen_ns);
                (from_ns, from_ns.saturating_add(STAMP_NS).min(seen_ns))
            }
            None => (blind_since.unwrap_or(seen_ns) - WATCH_LAG_NS, seen_ns),
        };
        match &event.action {
            Action::Blind { to } => blind.push((to.clone(), seen_ns)),
            Action::Watching { to } => blind.retain(|(objects, _)| objects != to),
            _ => {}
        }
        let follows_blindness = blind_since.is_some();
        actions.push(DatedAction {
            action: event.action,
            from_ns,
            to_ns,
            seen_ns,
            follows_blindness,
        });
    }
    actions
}

/// Returns the time from which some watch has stayed blind, so that the orchestrator may have done anything.
pub fn blind_from(actions: &[DatedAction]) -> Option<i64> {
    for (index, dated) in actions.iter().enumerate() {
        let Action::Blind { to } = &dated.action else { continue };
        let end = Action::Watching { to: to.clone() };
        if actions[index..].iter().all(|later| later.action != end) {
            return Some(dated.from_ns);
        }
    }
    None
}

/// The time from the end of a member's container until the orchestrator had started the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage<'a> {
    /// The member.
    pub member: &'a str,
    /// The occasion of the kill. `None` if the orchestrator has reported only the exit.
    pub cause: Option<KillCause>,
    /// That kill or exit.
    pub begin: &'a DatedAction,
    /// The latest time of the next start, or `i64::MAX` if none was reported.
    pub end_ns: i64,
    /// Whether the member's data ends with it.
    pub is_wipe: bool,
}

/// Returns one outage for each kill, and for each exit that followed none.
pub fn outages(actions: &[DatedAction]) -> Vec<Outage<'_>> {
    let mut all = Vec::new();
    for (index, begin) in actions.iter().enumerate() {
        let (member, cause) = match &begin.action {
            Action::Killed { member, cause, .. } => (member.as_str(), Some(*cause)),
            Action::Exited { member, .. } => (member.as_str(), None),
            _ => continue,
        };
        let ends_it = |&(at, other): &(usize, &DatedAction)| {
            // The report of a probe takes another way than that of the pod, and may be overtaken.
            let is_later = match cause {
                Some(KillCause::FailedProbe) => {
                    other.from_ns > begin.from_ns.saturating_sub(STAMP_NS / 2)
                }
                _ => at > index,
            };
            is_later
                && matches!(&other.action, Action::Started { member: own, .. } if own == member)
        };
        let start = actions.iter().enumerate().find(ends_it);
        let end_ns = start.map_or(i64::MAX, |(_, start)| start.to_ns.max(begin.to_ns));
        let is_wipe =
            actions.get(index + 1).is_some_and(|next| matches!(next.action, Action::Wiped { .. }));
        all.push(Outage { member, cause, begin, end_ns, is_wipe });
    }
    let kills = Vec::from_iter(all.iter().copied().filter(|outage| outage.cause.is_some()));
    all.retain(|exit| {
        let is_its_cause = |kill: &Outage<'_>| {
            kill.member == exit.member
                && kill.begin.from_ns <= exit.begin.to_ns
                && exit.begin.from_ns <= kill.end_ns
        };
        exit.cause.is_some() || !kills.iter().any(is_its_cause)
    });
    all
}

impl Outage<'_> {
    /// The parameter `by` of the injection that stands for an outage.
    pub const BY: &'static str = "the orchestrator";
    /// The name of that injection if the orchestrator has only started the container again.
    pub const RESTART: &'static str = "container-restart";

    /// Returns whether it is the very effect of a recorded fault, and not a response to it.
    fn is_part_of(&self, fault: &Injection) -> bool {
        let effect = fault.disturbance_on(self.member);
        let fits = match self.cause {
            None => effect.restarts_store(),
            Some(KillCause::FailedProbe) => false,
            Some(_) => matches!(effect.processes, Processes::Restarted | Processes::TakenDown),
        };
        fits && fault.effect() != Effect::Skipped
            && fault.begin.time as i64 <= self.begin.to_ns
            && fault.healed.is_none_or(|healed| self.begin.from_ns <= healed.time as i64)
    }

    fn to_injection(self, id: u64, history: &History) -> Injection {
        let (name, summary) = match self.cause {
            Some(KillCause::FailedProbe) => ("probe-kill", "its probe failed"),
            Some(KillCause::Eviction) => ("eviction", "its pod was evicted"),
            Some(KillCause::Deletion) => ("deletion", "it was deleted or told to stop"),
            None => (Self::RESTART, "its container ended"),
        };
        let proven = |summary: &str| Evidence {
            effect: Effect::Proven,
            summary: summary.into(),
            figures: Value::Nil,
        };
        // A container can outlive its kill by minutes, so the member is never known to be absent.
        let end = (self.end_ns < i64::MAX).then(|| moment_at(history, self.end_ns));
        let effect: Disturbance =
            if self.is_wipe { Disk::WipedAtOnce.into() } else { Processes::Stopped.into() };
        Injection {
            fault: name.into(),
            id,
            spec: name.into(),
            choice: serde_json::json!({ "by": Self::BY }).into(),
            nodes: vec![self.member.into()],
            disturbances: [(self.member.into(), effect)].into(),
            begin: moment_at(history, self.begin.from_ns),
            applied: end,
            heal: end,
            healed: end,
            evidence: Some(proven(summary)),
            healing: end.map(|_| proven("started again")),
        }
    }
}

/// Returns a time, or the start of the run if that is later, with the first event from then on.
pub fn moment_at(history: &History, time_ns: i64) -> Moment {
    let time = time_ns.max(0) as u64;
    let event = history.ops().find(|op| op.time() >= time);
    Moment { position: event.map_or(Position::FIRST, |op| op.position()), time }
}

/// Adds the orchestrator's own outages to the recorded injections, so that they count like a store's.
///
/// They cannot be recorded as injections, which begin at the time of their first event.
pub(super) fn add_outages(history: &History, injections: &mut Vec<Injection>) {
    let actions = actions(history);
    let mut own = outages(&actions);
    own.retain(|outage| {
        outage.begin.to_ns >= 0 && !injections.iter().any(|fault| outage.is_part_of(fault))
    });
    let mut id = injections.iter().map(|injection| injection.id).max().unwrap_or(0);
    for outage in own {
        id += 1;
        let injection = outage.to_injection(id, history);
        let at = injections.partition_point(|other| other.begin.time <= injection.begin.time);
        injections.insert(at, injection);
    }
}

impl Injection {
    /// Returns whether it stands for an [`Outage`].
    pub fn is_by_orchestrator(&self) -> bool {
        self.caused_by() == Some(Outage::BY)
    }
}
