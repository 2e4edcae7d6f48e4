//! The rules on what each kind of fault explains.
//!
//! A fault *begins*, later its *healing* starts, and it is *healed* once its nodes are ready again.
//! Its nodes are its *own*. Some faults match several rows.
//!
//! A crash or an outage is excused only in the fault's own experiment, unless that lasts until the end. An abort that
//! comes in time, but in the next experiment, is a `LateCrash`.
//!
//! | a fault that | explains | on nodes | from its beginning until |
//! |---|---|---|---|
//! | restarts the store | `Kill` | own | healed |
//! | stops the store, and not by having its pods replaced | `Exit` | own | healing |
//! | is a storm that kills it | `ExitWhileStarting` | own | healing |
//! | fails a disk | `Abort` | own | 2 s after healed |
//! | | `Outage`, `Unhealthy` | own | the store's process ends |
//! | starts the store on damage | `Abort`, `MemoryError` | own | 2 s after healed |
//! | and the store ran on it | `Damage` | all | healed |
//! | | `WrongContents` | all | the end |
//! | and the damage was kept | `LateCrash`, `Outage` | own | the end |
//! | | `Damage` | all | the end |
//! | removes a member | `Abort`, `MemoryError` | own | healing |
//! | asked for a removal that it never saw | `LateCrash`, `Outage` | own | the end |
//! | puts clocks beyond their declared bounds | `Abort` | all | 2 s after healed |
//! | | `WrongClock` | all | the offset and the recovery time after healed |
//! | is anything but the store's own doing | `Shutdown` | all | the recovery time after healed |
//! | disturbs peers: any but a clock fault or an operation | `FailedStart` | all | healing |
//! | | `FailedJoin` | all | healed |
//! | and an orchestrator restarts whatever exits | `ExitWhileStarting` | all | healing |
//! | and is followed by a `[recover]` that was due and helped | `FailedStart`, `FailedJoin` | all | that begins |
//! | and the run was cut off while a `[recover]` was due | `FailedStart`, `FailedJoin` | all | the end |
//! | may leave something behind | `Stall` | all | healed |
//! | was followed by a failed restart | `Unhealthy` | own | the next restart |
//! | is disruptive, and of an unknown kind | `Unhealthy` | own | the end of its experiment |
//!
//! An outage by the orchestrator explains nothing on its own node: it may be the response to a crash.
//!
//! The lease checker also runs on histories without a plan, so the rule on when a lease cannot expire
//! is in [`deposed_history::leaderless`].

use deposed_core::plan::Plan;
use deposed_core::scenario::{Attempt, ExperimentRecord, Place, Repair};
use deposed_core::{DamageOutcome, FaultFamily, Span, excessive_clock_offset};
use deposed_history::disturbance::{Disk, Processes};
use deposed_history::orchestrator::{Action, DatedAction, KillCause};
use deposed_history::{Disturbance, Effect, History, Injection, Moment, Outcome};

use super::operator::{last_attempt_ns, may_need_operator};
use super::symptom::Symptom;
use crate::record::RunRecord;

/// The time that a store may take to notice a fault.
const NOTICE_NS: i64 = 2_000_000_000;
const THE_END: i64 = i64::MAX;

/// One symptom that a fault explains.
#[derive(Debug)]
pub(super) struct ExcusedSpan {
    symptom: Symptom,
    /// `None` stands for all nodes.
    node: Option<String>,
    time: Span,
}

impl ExcusedSpan {
    pub(super) fn covers(&self, symptom: Symptom, node: Option<&str>, during: Span) -> bool {
        let is_on_node = self.node.as_deref().zip(node).is_none_or(|(own, asked)| own == asked);
        self.symptom == symptom && is_on_node && self.time.overlaps(during)
    }
}

/// The facts of a run on which the rules depend.
pub(super) struct Rules<'a> {
    pub(super) plan: &'a Plan,
    pub(super) record: &'a RunRecord,
    pub(super) history: &'a History,
    pub(super) faults: &'a [Injection],
    pub(super) experiments: Vec<ExperimentRecord>,
    pub(super) actions: Vec<DatedAction>,
}

/// Symptoms, each with the time until which a fault explains it.
type Until = Vec<(Symptom, i64)>;

impl Rules<'_> {
    pub(super) fn excuses_of(&self, fault: &Injection) -> Vec<ExcusedSpan> {
        let from_ns = fault.begin.time as i64;
        let mut excuses = Vec::new();
        for (symptom, to_ns) in self.on_all_nodes(fault) {
            let time = Span { from_ns, to_ns };
            if !fault.is_by_orchestrator() {
                excuses.push(ExcusedSpan { symptom, node: None, time });
                continue;
            }
            let names = self.plan.cluster.nodes.iter().map(|node| node.name.to_string());
            let peers = names.filter(|name| !fault.nodes.contains(name));
            excuses.extend(peers.map(|peer| ExcusedSpan { symptom, node: Some(peer), time }));
        }
        for node in fault.nodes.iter().filter(|_| !fault.is_by_orchestrator()) {
            for (symptom, to_ns) in self.on_own_node(fault, node) {
                let node = Some(node.clone());
                excuses.push(ExcusedSpan { symptom, node, time: Span { from_ns, to_ns } });
            }
        }
        let end_ns = self.end_of_experiment(fault);
        let mut late = Vec::new();
        for ExcusedSpan { symptom, node, time } in &mut excuses {
            let is_crash = matches!(symptom, Symptom::Abort | Symptom::MemoryError);
            if is_crash && end_ns < time.to_ns {
                let time = Span { from_ns: end_ns, ..*time };
                late.push(ExcusedSpan { symptom: Symptom::LateCrash, node: node.clone(), time });
            }
            if is_crash || *symptom == Symptom::WrongClock {
                time.to_ns = time.to_ns.min(end_ns);
            }
        }
        excuses.extend(late);
        excuses
    }

    /// Returns the last moment before the experiment after a fault. The last one includes the final phase.
    fn end_of_experiment(&self, fault: &Injection) -> i64 {
        let mut starts = self.experiments.iter().map(|experiment| experiment.began_ns as i64);
        starts.find(|&start| start > time(fault.healed)).map_or(THE_END, |next| next - 1)
    }

    fn on_own_node(&self, fault: &Injection, node: &str) -> Until {
        use Symptom::{Abort, Exit, Kill, LateCrash, MemoryError, Outage, Unhealthy};
        let healing = time(fault.heal);
        let healed = time(fault.healed);
        let noticed = healed.saturating_add(NOTICE_NS);
        let is_untried = DamageOutcome::of(fault, node) == Some(DamageOutcome::Untried);
        let disturbance = fault.disturbance_on(node);
        let mut until = if disturbance.damages_data() && !is_untried {
            vec![(Kill, healed), (Abort, noticed), (MemoryError, noticed)]
        } else if disturbance.disk == Disk::Failing {
            // A store may give up on a failing disk, but it does not follow a null pointer on purpose.
            let death = self.next_death(fault, node);
            vec![
                (Kill, healed),
                (Abort, noticed),
                (Outage, death.min(self.end_of_experiment(fault))),
                (Unhealthy, death),
            ]
        } else if disturbance.processes == Processes::KilledRepeatedly {
            vec![(Kill, healed), (Symptom::ExitWhileStarting, healing)]
        } else if self.has_pods_replaced(fault) {
            vec![(Kill, healed)]
        } else if disturbance.restarts_store() {
            vec![(Kill, healed), (Exit, healing)]
        } else {
            Vec::new()
        };
        let is_removal = disturbance.is_removed;
        if is_removal && fault.effect() == Effect::Proven {
            // Whatever ends a node that has been removed does the cluster no harm.
            until.extend([(Abort, healing), (MemoryError, healing)]);
        } else if is_removal || is_damage_left(fault, node) {
            until.extend([(LateCrash, THE_END), (Outage, THE_END)]);
        }
        if failed_on(fault, node) {
            until.push((Unhealthy, self.next_restart(fault, node)));
        }
        use Processes::{Restarted, TakenDown, Unknown};
        if matches!(disturbance.processes, Unknown | Restarted | TakenDown) {
            until.push((Unhealthy, self.end_of_experiment(fault)));
        }
        until
    }

    fn on_all_nodes(&self, fault: &Injection) -> Until {
        use FaultFamily::{Clock, Crash, Operation, Packets, Partition, Pause, PowerLoss, Suspend};
        use Symptom::{FailedJoin, FailedStart};
        let healing = time(fault.heal);
        let healed = time(fault.healed);
        let recovered = healed.saturating_add(self.recovery_ns());
        let mut until = Vec::new();
        let family = FaultFamily::of_injection(fault);
        let disturbs_peers =
            fault.has(Disturbance::restarts_store) || !matches!(family, Clock | Operation);
        if disturbs_peers
            && self.plan.system.orchestrator.is_some()
            && fault.caused_by().is_none()
            && !self.has_pods_replaced(fault)
        {
            until.push((Symptom::ExitWhileStarting, healing));
        }
        if disturbs_peers {
            until.extend([(FailedStart, healing), (FailedJoin, healed)]);
            let awaited = || self.still_awaits_operator(fault).then_some(THE_END);
            if let Some(operator_ns) = self.operator_after(fault).or_else(awaited) {
                until.extend([(FailedStart, operator_ns), (FailedJoin, operator_ns)]);
            }
        }
        if !matches!(
            family,
            Partition | Crash | Pause | Suspend | PowerLoss | Packets | FaultFamily::ControlPlane
        ) {
            until.push((Symptom::Stall, healed));
        }
        if fault.caused_by().is_none() || Repair::is_repair(fault) {
            until.push((Symptom::Shutdown, recovered));
        }
        if fault.has(Disturbance::damages_data)
            && !fault.is_by_orchestrator()
            && self.ran_on_damage(fault)
        {
            let is_left = fault.nodes.iter().any(|node| is_damage_left(fault, node));
            until.push((Symptom::Damage, if is_left { THE_END } else { healed }));
            // Wrong contents stay until someone looks at them.
            until.push((Symptom::WrongContents, THE_END));
        }
        if let Some(offset_ns) =
            excessive_clock_offset(fault, self.faults, &self.plan.system.guarantees)
        {
            until.push((Symptom::Abort, healed.saturating_add(NOTICE_NS)));
            // Deadlines and timestamps that the wrong clock gave outlast it by its offset.
            until.push((Symptom::WrongClock, recovered.saturating_add(offset_ns)));
        }
        until
    }

    /// Returns the time at which the store's declared procedure began, if that came before the next experiment's
    /// faults, was due, and got all nodes going.
    fn operator_after(&self, fault: &Injection) -> Option<i64> {
        let experiment = Place::of(fault)?.experiment;
        let later = self.faults.iter().filter(|other| other.begin.time > fault.begin.time);
        let mut own = later.take_while(|other| {
            Place::of(other).is_none_or(|place| place.experiment == experiment)
        });
        let procedure = own.find(|other| Repair::is_procedure(other))?;
        let has_helped =
            procedure.effect() == Effect::Proven && procedure.failed_restarts().is_empty();
        let was_due = may_need_operator(self.plan, self.history, self.faults, procedure.begin.time);
        (has_helped && was_due).then_some(procedure.begin.time as i64)
    }

    /// Returns whether the run was cut off before the declared procedure began, which was due when a fault was healed.
    fn still_awaits_operator(&self, fault: &Injection) -> bool {
        let served_ns = || last_attempt_ns(self.history, u64::MAX, Attempt::has_left_store_serving);
        let has_come =
            |other: &Injection| other.begin.time >= fault.begin.time && Repair::is_procedure(other);
        (self.record.ending.is_cut_off() || self.record.has_lost_claim)
            && self.plan.system.recover_after.is_some()
            && !self.faults.iter().any(has_come)
            && fault.begin.time >= served_ns()
            && may_need_operator(self.plan, self.history, self.faults, time(fault.healed) as u64)
    }

    /// Returns whether the orchestrator carried a fault out. Its reports then tell which exits it has asked for.
    fn has_pods_replaced(&self, fault: &Injection) -> bool {
        let during = Span { from_ns: fault.begin.time as i64, to_ns: time(fault.healed) };
        fault.has(|effect| matches!(effect.processes, Processes::Restarted | Processes::TakenDown))
            && self.actions.iter().any(|dated| {
                matches!(&dated.action, Action::Killed { member, cause, .. }
                    if *cause != KillCause::FailedProbe && fault.nodes.contains(member))
                    && during.overlaps(Span { from_ns: dated.from_ns, to_ns: dated.to_ns })
            })
    }

    fn recovery_ns(&self) -> i64 {
        self.plan.limits.recovery_time().as_nanos() as i64
    }

    /// Returns the time until which the process that met a failing disk is known to have lived.
    fn next_death(&self, fault: &Injection, node: &str) -> i64 {
        // A store can die of a call that fails before the fault is recorded as applied.
        let since = time(if fault.hits().is_empty() { fault.applied } else { Some(fault.begin) });
        let later =
            self.record.deaths.iter().filter(|other| other.node == node && other.at.to_ns >= since);
        later.map(|death| death.at.to_ns).min().unwrap_or(THE_END)
    }

    /// Returns the beginning of the next fault that restarts the store on a node.
    fn next_restart(&self, fault: &Injection, node: &str) -> i64 {
        let next = self.faults.iter().find(|other| {
            other.disturbance_on(node).restarts_store() && time(other.healed) > time(fault.healed)
        });
        time(next.map(|next| next.begin))
    }

    /// Returns false if the store gave up on the damage before it had served anyone.
    fn ran_on_damage(&self, fault: &Injection) -> bool {
        let gave_up = |node: &String| {
            let outcome = DamageOutcome::of(fault, node);
            matches!(outcome, Some(DamageOutcome::Refused | DamageOutcome::Untried))
        };
        if !fault.nodes.iter().all(gave_up) {
            return true;
        }
        let Some((from, to)) = fault.applied.zip(fault.heal) else { return false };
        self.history.calls().iter().any(|call| {
            let node = self.history.op(call.invocation()).addressee();
            (from.position..to.position).contains(&call.invocation())
                && call.outcome() == Outcome::Ok
                && fault
                    .nodes
                    .iter()
                    .any(|name| Some(&**name) == node || self.history.header().service.is_some())
        })
    }
}

/// Returns whether a fault damaged the data of a node, and was not seen to be undone or repaired.
fn is_damage_left(fault: &Injection, node: &str) -> bool {
    fault.disturbance_on(node).damages_data()
        && !DamageOutcome::of(fault, node).is_some_and(DamageOutcome::ends_damage)
}

/// Returns whether the store did not become ready on `node` after a fault, with no other one active.
pub(crate) fn failed_on(fault: &Injection, node: &str) -> bool {
    fault.failed_restarts().iter().any(|(name, _)| *name == node)
}

/// Returns the time of a step of a fault. One that the run never reached lies at infinity.
pub(crate) fn time(moment: Option<Moment>) -> i64 {
    moment.map_or(THE_END, |moment| moment.time as i64)
}
