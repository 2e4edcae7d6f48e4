//! The rules on what each kind of fault explains.
//!
//! A fault *begins*, later its *healing* starts, and it is *healed* once its nodes are ready again.
//! Its nodes are its *own*. Some faults match several rows.
//!
//! | a fault that | explains | on nodes | from its beginning until |
//! |---|---|---|---|
//! | restarts the store | `Kill` | own | healed |
//! | stops the store | `Exit` | own | healing |
//! | fails a disk | `Abort` | own | 2 s after healed |
//! | | `Outage` | own | the store's process ends |
//! | starts the store on damage | `Abort`, `MemoryError` | own | 2 s after healed |
//! | and the store ran on it | `Damage` | all | healed |
//! | | `WrongContents` | all | the end |
//! | and the damage was kept | `LateCrash`, `Outage` | own | the end |
//! | | `Damage` | all | the end |
//! | wipes a node before its peers hold the data | `Amnesia` | all | the end |
//! | removes a member | `Abort`, `MemoryError` | own | healing |
//! | asked for a removal that it never saw | `LateCrash`, `Outage` | own | the end |
//! | puts clocks beyond their declared bounds | `Abort` | all | 2 s after healed |
//! | | `WrongClock` | all | the offset and the recovery time after healed |
//! | restarts a leader, or is followed by a failover | `Rollback` | all | the recovery time after healed |
//! | disturbs peers: any but a clock fault or an operation | `FailedStart` | all | healing |
//! | | `FailedJoin` | all | healed |
//! | and is followed by a `[recover]` that helped | `FailedStart`, `FailedJoin` | all | that begins |
//! | and is followed by a loss | `Rollback` | all | the recovery time after healed |
//! | may leave something behind | `Stall` | all | healed |
//! | was followed by a failed restart | `Unhealthy` | own | the next restart |
//! | is disruptive, and of an unknown kind | `Unhealthy` | own | the end |
//!
//! The lease checker also runs on histories without a plan, so the rule on when a lease cannot expire
//! is in [`deposed_history::leaderless`].

use deposed_core::plan::Plan;
use deposed_core::scenario::{Place, Repair};
use deposed_core::{DamageOutcome, Death, FaultFamily, Span, wrong_times};
use deposed_history::disturbance::{Clock, Disk, Processes};
use deposed_history::{
    Disturbance, Effect, History, Injection, Leadership, Moment, Outcome, failovers, leadership,
    polls_during, state_samples,
};

use super::symptom::Symptom;
use crate::checker_result::Check;
use crate::interval::Interval;
use crate::leadership::acknowledged_writes;
use crate::record::RunRecord;

/// The time that a store may take to notice a fault, or to pass a write on.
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
    plan: &'a Plan,
    deaths: &'a [Death],
    history: &'a History,
    faults: &'a [Injection],
    polls: Vec<Leadership>,
    /// The times at which the store changed its leader.
    failovers: Vec<Span>,
    /// The times at which it lost a write that it had just taken.
    losses: Vec<Span>,
}

/// Symptoms, each with the time until which a fault explains it.
type Until = Vec<(Symptom, i64)>;

impl<'a> Rules<'a> {
    pub(super) fn new(
        plan: &'a Plan,
        record: &'a RunRecord,
        history: &'a History,
        checks: &[Check],
        faults: &'a [Injection],
    ) -> Self {
        let polls = leadership(history);
        let (failovers, losses) = (changes_of_leader(history, &polls), losses(history, checks));
        Self { plan, deaths: &record.deaths, history, faults, polls, failovers, losses }
    }

    pub(super) fn excuses_of(&self, fault: &Injection) -> Vec<ExcusedSpan> {
        let from_ns = fault.begin.time as i64;
        let mut excuses = Vec::new();
        for (symptom, to_ns) in self.on_all_nodes(fault) {
            excuses.push(ExcusedSpan { symptom, node: None, time: Span { from_ns, to_ns } });
        }
        for node in &fault.nodes {
            for (symptom, to_ns) in self.on_own_node(fault, node) {
                let node = Some(node.clone());
                excuses.push(ExcusedSpan { symptom, node, time: Span { from_ns, to_ns } });
            }
        }
        excuses
    }

    fn on_own_node(&self, fault: &Injection, node: &str) -> Until {
        use Symptom::{Abort, Exit, Kill, LateCrash, MemoryError, Outage, Unhealthy};
        let (healing, healed) = (time(fault.heal), time(fault.healed));
        let noticed = healed.saturating_add(NOTICE_NS);
        let is_untried = DamageOutcome::of(fault, node) == Some(DamageOutcome::Untried);
        let disturbance = fault.disturbance_on(node);
        let mut until = if disturbance.damages_data() && !is_untried {
            vec![(Kill, healed), (Abort, noticed), (MemoryError, noticed)]
        } else if disturbance.disk == Disk::Failing {
            // A store may give up on a failing disk, but it does not follow a null pointer on purpose.
            vec![(Kill, healed), (Abort, noticed), (Outage, self.next_death(fault, node))]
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
            until.push((Unhealthy, THE_END));
        }
        until
    }

    fn on_all_nodes(&self, fault: &Injection) -> Until {
        use FaultFamily::{Clock, Crash, Operation, Packets, Partition, Pause, PowerLoss, Suspend};
        let (healing, healed) = (time(fault.heal), time(fault.healed));
        let recovered = healed.saturating_add(self.recovery_ns());
        let mut until = Vec::new();
        let family = FaultFamily::of_injection(fault);
        let disturbs_peers =
            fault.has(Disturbance::restarts_store) || !matches!(family, Clock | Operation);
        if disturbs_peers {
            until.extend([(Symptom::FailedStart, healing), (Symptom::FailedJoin, healed)]);
            if let Some(operator_ns) = self.operator_after(fault) {
                until.extend([
                    (Symptom::FailedStart, operator_ns),
                    (Symptom::FailedJoin, operator_ns),
                ]);
            }
        }
        if !matches!(family, Partition | Crash | Pause | Suspend | PowerLoss | Packets) {
            until.push((Symptom::Stall, healed));
        }
        if self.may_restart_leader(fault)
            || self.is_followed_by(&self.failovers, fault)
            || disturbs_peers && self.is_followed_by(&self.losses, fault)
        {
            until.push((Symptom::Rollback, recovered));
        }
        if fault.has(Disturbance::damages_data) && self.ran_on_damage(fault) {
            let is_left = fault.nodes.iter().any(|node| is_damage_left(fault, node));
            until.push((Symptom::Damage, if is_left { THE_END } else { healed }));
            // Wrong contents stay until someone looks at them.
            until.push((Symptom::WrongContents, THE_END));
            if fault.has(|disturbance| disturbance.disk == Disk::WipedAtOnce)
                || self.peer_may_lag(fault)
            {
                until.push((Symptom::Amnesia, THE_END));
            }
        }
        if let Some(offset_ns) = self.excessive_clock_offset(fault) {
            until.push((Symptom::Abort, healed.saturating_add(NOTICE_NS)));
            // Deadlines and timestamps that the wrong clock gave outlast it by its offset.
            until.push((Symptom::WrongClock, recovered.saturating_add(offset_ns)));
        }
        until
    }

    /// Returns whether a peer of a damaged node may have lacked some of that node's data. A peer that
    /// was away is known to have caught up only by its position, or by following a leader's new writes.
    fn peer_may_lag(&self, damage: &Injection) -> bool {
        let took_peer_away = |other: &Injection| {
            let is_peer = |node: &&str| damage.nodes.iter().all(|damaged| damaged != node);
            other.begin.time < time(damage.heal) as u64 && other.absent_nodes().iter().any(is_peer)
        };
        self.polls.is_empty()
            && self.faults.iter().any(took_peer_away)
            && state_samples(self.history).unwrap_or_default().is_empty()
    }

    /// Returns the time at which the store's declared procedure began, if that came before the next experiment's
    /// faults and got all nodes going.
    fn operator_after(&self, fault: &Injection) -> Option<i64> {
        let experiment = Place::of(fault)?.experiment;
        let later = self.faults.iter().filter(|other| other.begin.time > fault.begin.time);
        let mut own = later.take_while(|other| {
            Place::of(other).is_none_or(|place| place.experiment == experiment)
        });
        let procedure = own.find(|other| Repair::is_procedure(other))?;
        let has_helped =
            procedure.effect() == Effect::Proven && procedure.failed_restarts().is_empty();
        has_helped.then_some(procedure.begin.time as i64)
    }

    fn recovery_ns(&self) -> i64 {
        self.plan.limits.recovery_time().as_nanos() as i64
    }

    /// Returns the time until which the process that met a failing disk is known to have lived.
    fn next_death(&self, fault: &Injection, node: &str) -> i64 {
        // A store can die of a call that fails before the fault is recorded as applied.
        let since = time(if fault.hits().is_empty() { fault.applied } else { Some(fault.begin) });
        let later = self.deaths.iter().filter(|it| it.node == node && it.at.to_ns >= since);
        later.map(|death| death.at.to_ns).min().unwrap_or(THE_END)
    }

    /// Returns the beginning of the next fault that restarts the store on a node.
    fn next_restart(&self, fault: &Injection, node: &str) -> i64 {
        let next = self.faults.iter().find(|other| {
            other.disturbance_on(node).restarts_store() && time(other.healed) > time(fault.healed)
        });
        time(next.map(|next| next.begin))
    }

    /// Returns whether a fault restarted the store on nodes that are not known to have followed.
    fn may_restart_leader(&self, fault: &Injection) -> bool {
        let Interval { from, to } = Interval::of_fault(fault);
        let polls = polls_during(&self.polls, from, to);
        let is_led_elsewhere = |poll: &Leadership| {
            !poll.leaders.is_empty()
                && poll.leaders.iter().all(|it| !fault.nodes.contains(&it.node))
        };
        fault.has(Disturbance::restarts_store)
            && (polls.is_empty() || !polls.iter().all(is_led_elsewhere))
    }

    /// Returns whether one of some signs lies within a fault, or in the recovery from it and before
    /// the next fault.
    fn is_followed_by(&self, signs: &[Span], fault: &Injection) -> bool {
        let Span { from_ns, to_ns: healed } = active(fault);
        let next = self.faults.iter().find(|other| other.begin.time as i64 > healed);
        let to_ns = healed.saturating_add(self.recovery_ns()).min(time(next.map(|it| it.begin)));
        // A sign that reaches into the next fault is that one's.
        let is_own =
            |sign: &Span| from_ns <= sign.to_ns && (sign.from_ns <= healed || sign.to_ns <= to_ns);
        signs.iter().any(is_own)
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
            let node = self.history.op(call.invocation()).node();
            (from.position..to.position).contains(&call.invocation())
                && call.outcome() == Outcome::Ok
                && fault.nodes.iter().any(|name| Some(&**name) == node)
        })
    }

    /// Returns the greatest offset between two clocks during a clock fault, in nanoseconds, if that
    /// or the rate of a clock exceeds a bound that the system declares.
    fn excessive_clock_offset(&self, fault: &Injection) -> Option<i64> {
        if !fault.has(|disturbance| disturbance.clock != Clock::True) {
            return None;
        }
        let mut together = self.faults.to_vec();
        together.retain(|other| active(other).overlaps(active(fault)));
        let end_ns = self.history.op(self.history.last_position()).time();
        // The clocks of the clients are right.
        let (mut behind, mut ahead) = (0, 0);
        for wrong in wrong_times(&together, end_ns).values().flatten() {
            (behind, ahead) = (wrong.ahead_min_ns.min(behind), wrong.ahead_max_ns.max(ahead));
        }
        if fault.has(|disturbance| disturbance.clock == Clock::Stopped) {
            let lost_ns = time(fault.healed).min(end_ns as i64) - fault.begin.time as i64;
            behind = behind.min(-lost_ns);
        }
        let offset_ns = ahead.saturating_sub(behind);
        let rate = |disturbance: &Disturbance| match disturbance.clock {
            Clock::DriftPpm(ppm) => ppm.unsigned_abs(),
            _ => 0,
        };
        let drift = fault.disturbances.values().map(rate).max().unwrap_or(0) as f64;

        let bounds = &self.plan.system.guarantees;
        let exceeds = |value: f64, bound: f64| bound > 0.0 && value > bound;
        let is_excessive = exceeds(offset_ns as f64 / 1e6, bounds.clock_error_ms as f64)
            || exceeds(drift / 1e6, bounds.clock_drift);
        is_excessive.then_some(offset_ns)
    }
}

/// Returns the times of the failovers that polls show, or else the primaries that replies name.
fn changes_of_leader(history: &History, polls: &[Leadership]) -> Vec<Span> {
    let span = |from, to| Span::from(Interval { from, to });
    if !polls.is_empty() {
        return failovers(history).iter().map(|it| span(it.earliest, it.time)).collect();
    }
    let mut writes = acknowledged_writes(history);
    writes.retain(|write| write.primary.is_some());
    let changes = writes.windows(2).filter(|two| two[0].node != two[1].node);
    changes.map(|two| span(two[1].time.from, two[1].time.to)).collect()
}

/// Returns, for each write that a checker found lost, the time in which it was fresh.
fn losses(history: &History, checks: &[Check]) -> Vec<Span> {
    let mut writes = Vec::new();
    for Check { analysis, .. } in checks {
        writes.extend(analysis.figures.lost_writes.iter().copied());
        let losses = analysis.anomalies.iter().filter(|anomaly| anomaly.kind.is_loss());
        writes.extend(losses.filter_map(|loss| loss.witness.first()));
    }
    let acknowledged = writes.into_iter().filter_map(|at| Interval::of_event(history, at));
    let fresh = |at: Interval| Span { from_ns: at.to as i64, to_ns: at.to as i64 + NOTICE_NS };
    acknowledged.map(fresh).collect()
}

/// Returns whether a fault damaged the data of a node, and was not seen to be undone or repaired.
fn is_damage_left(fault: &Injection, node: &str) -> bool {
    fault.disturbance_on(node).damages_data()
        && !DamageOutcome::of(fault, node).is_some_and(DamageOutcome::ends_damage)
}

/// Returns the time from the beginning of a fault until its nodes were ready again.
pub(crate) fn active(fault: &Injection) -> Span {
    Interval::of_fault(fault).into()
}

/// Returns whether the store did not become ready on `node` after a fault, with no other one active.
pub(crate) fn failed_on(fault: &Injection, node: &str) -> bool {
    fault.failed_restarts().iter().any(|(name, _)| *name == node)
}

/// Returns the time of a step of a fault. One that the run never reached lies at infinity.
pub(crate) fn time(moment: Option<Moment>) -> i64 {
    moment.map_or(THE_END, |moment| moment.time as i64)
}
