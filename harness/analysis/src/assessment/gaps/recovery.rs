//! The gaps of a run in which the store was not shown to serve again after its faults.
//!
//! How soon a store recovers is a question of availability. Only data that was never read casts doubt on its safety.

use deposed_checkers::Guarantee;
use deposed_core::scenario::{Attempt, Duty, ReadBackOccasion, ReadBackRecord, Repair};
use deposed_history::{Injection, Moment};

use super::{Gap, lacked_processor};
use crate::recovery::{Doubt, Failure, RecoveryResult, Subject, unread_in};
use crate::route::owed_by_entrance;
use crate::{Assessment, GapCause, Interval, RunRecord, Status};

impl Assessment<'_> {
    /// Returns the last attempt to see the store recovered.
    pub(crate) fn last_attempt(&self) -> Option<Attempt> {
        self.run.attempts().pop()
    }

    /// Returns the time in milliseconds at which a store that stayed down was given up. What could not be read from it
    /// concerns the faults that brought it down.
    pub(super) fn given_up_ms(&self) -> Option<u64> {
        self.last_attempt().filter(Attempt::needs_repair).map(|last| last.ended_ns / 1_000_000)
    }

    /// Returns whether a gap is a duty that the store had already failed when the run was cut off.
    pub(super) fn precedes_cut_off(&self, gap: &Gap) -> bool {
        let record = self.run.record;
        self.recovery.failures().any(|(result, duty, failure)| {
            // A signal that reaches the lab too makes the run fail.
            let precedes_signal =
                record.signalled_ns.is_some() && !record.follows_signal(failure.ended_ns);
            (record.ending.is_cut_off() || precedes_signal)
                && gap.duty.as_deref() == Some(duty)
                && result.is_problem()
        })
    }

    /// Returns whether a failure is put down to a death that is itself in doubt, and so settles nothing.
    fn follows_unexplained_death(&self, failure: &Failure) -> bool {
        let precedes_it = |death: &Gap| {
            let rest = self.rest_of_experiment(death);
            (rest.from..=rest.to).contains(&failure.ended_ns)
        };
        let gaps = self.run.crashes.gaps.iter();
        let mut deaths = gaps.filter(|gap| gap.guarantee == Some(Guarantee::NoCrash));
        failure.doubt == Some(Doubt::Died) && deaths.any(precedes_it)
    }

    /// Returns whether a fault excuses a failed duty. After a loss that is waived, consumers wait at offsets that
    /// their partitions no longer reach.
    pub fn is_excused(&self, result: &RecoveryResult) -> bool {
        let Some(failure) = result.failure() else { return false };
        let mut starts = self.experiments.iter().map(|experiment| experiment.began_ns);
        let during = starts.rfind(|&start| start < failure.ended_ns).unwrap_or(0)..failure.ended_ns;
        let follows_loss = |workload: &Option<String>| {
            self.findings.iter().any(|finding| {
                finding.is_loss()
                    && matches!(finding.status, Status::Waived(_))
                    && finding.workload == workload.as_deref()
                    && finding.times.iter().any(|time| during.contains(time))
            })
        };
        match &result.subject {
            Subject::Checkpoint { duty: Duty::Deliver { workload }, .. }
                if follows_loss(workload) =>
            {
                true
            }
            _ => failure.doubt == Some(Doubt::Fault),
        }
    }
}

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let problems = assessment.recovery.failures().filter(|(result, _, failure)| {
        let is_open = result.is_problem() || assessment.follows_unexplained_death(failure);
        is_open && !assessment.is_excused(result)
    });
    let mut gaps = Vec::from_iter(problems.map(|(result, duty, failure)| {
        unexplained(assessment.run.record, result, failure).failing(duty.clone())
    }));
    // What arrives only after a repair does not show that the store delivers everything.
    for gap in gaps.clone() {
        let Some(Duty::Deliver { workload }) = gap.duty.as_deref() else { continue };
        let tested = assessment.run.plan.workload.guarantees_of(workload.as_deref());
        let at_stake = [Guarantee::Delivery, Guarantee::ChangeEvents]
            .into_iter()
            .filter(|own| tested.contains(own));
        gaps.extend(at_stake.map(|guarantee| gap.clone().of(guarantee)));
    }
    if gaps.iter().all(|gap| gap.cause == GapCause::Starved) {
        gaps.extend(out_of_service(assessment));
    }
    gaps.extend(unread_data(assessment));
    gaps
}

/// Reports a failure at a checkpoint that is neither a violation nor explained.
fn unexplained(record: &RunRecord, result: &RecoveryResult, failure: &Failure) -> Gap {
    let gap = Gap::new(format!("recovery was not shown: {result}")).quoting(&failure.error);
    let during =
        Interval { from: failure.ended_ns.saturating_sub(failure.lasted_ns), to: failure.ended_ns };
    // Its end can share a millisecond with the start of the next experiment.
    let gap = gap.of(Guarantee::Recovery).at(during.from);
    let was_starved = failure.doubt == Some(Doubt::BusyMachine) || lacked_processor(record, during);
    match failure.doubt {
        // A busy machine makes a store late. That it never came back is odd all the same.
        _ if was_starved && failure.has_ended && record.cpu_waits.is_some() => {
            gap.caused_by(GapCause::Starved).advice("the machine was too busy to tell")
        }
        Some(Doubt::WrongClock) => {
            gap.advice("if the store relies on its clocks, declare the guarantee `clock_error`")
        }
        Some(Doubt::BackOff) => gap
            .caused_by(GapCause::TooLittleTested)
            .advice("the orchestrator was backing off from a restart; kill less often"),
        Some(Doubt::SlowReads) => {
            gap.advice("if a read only needs longer, have the client wait for its `patience_ms`")
        }
        _ if lacked_processor(record, during) => gap.advice(
            "the machine was busy; use fewer --jobs, and give a client that is slow to connect a `warm-up`",
        ),
        _ => gap,
    }
}

/// Reports a store that was not in service at the end, although no finding says so.
fn out_of_service(assessment: &Assessment<'_>) -> Option<Gap> {
    let mut violations =
        assessment.findings.iter().filter(|finding| finding.status == Status::Violation);
    if violations.any(|finding| finding.kind.guarantees().contains(&Guarantee::Recovery)) {
        return None;
    }
    let last = assessment.last_attempt().filter(Attempt::needs_repair);
    let gap = match (last, assessment.run.record.not_recovered.first_key_value()) {
        (Some(last), _) => {
            let shortfall = last.shortfalls.iter().find(|shortfall| shortfall.needs_repair())?;
            let duty = owed_by_entrance(assessment.run.history, &shortfall.duty);
            Gap::new(format!("recovery was not shown: {duty} at the end"))
                .quoting(&shortfall.error)
                .failing(duty)
                .at(last.ended_ns)
        }
        (None, Some((node, error))) => {
            Gap::new(format!("recovery was not shown: {node} was not ready at the end"))
                .quoting(error)
        }
        (None, None) => return None,
    };
    Some(gap.of(Guarantee::Recovery))
}

/// Reports acknowledged data that the last of the final reads did not get.
fn unread_data(assessment: &Assessment<'_>) -> Option<Gap> {
    let mut read_backs = ReadBackRecord::all(assessment.run.history).into_iter();
    let last = read_backs
        .rfind(|read_back| !assessment.run.record.follows_signal(read_back.ended.time))?;
    let unread = unread_in(&last.attempt).filter(|_| last.occasion == ReadBackOccasion::Final)?;
    let gap = Gap::new(format!("data may be lost, since {} at the end", unread.duty))
        .quoting(&unread.error);
    let gap = Gap { at_ms: assessment.given_up_ms(), ..gap };
    Some(gap.of(Guarantee::Durability).caused_by(GapCause::Suspicious))
}

/// Reports data that is missing in the probe of durability, and may have been so before that began.
pub(super) fn unread_before_probe(assessment: &Assessment<'_>) -> Option<Gap> {
    let probe = assessment.waivers.probe_of(Guarantee::Durability)?;
    let before = assessment.waivers.read_back_before_probe(assessment.run.history);
    let read_ns = before.as_ref().map_or(0, |record| record.began.time);
    let has_succeeded = before
        .is_none_or(|record| record.attempt.has_served && unread_in(&record.attempt).is_none());
    let was_read =
        has_succeeded && !has_preempted_read_back(&assessment.faults, probe.begin, read_ns);
    // A loss also shows as a stale read, or as whatever else the probe waives.
    let is_probed = |&guarantee: &Guarantee| assessment.waivers.probe_of(guarantee).is_some();
    let has_loss = assessment.findings.iter().any(|finding| {
        let is_waived = matches!(finding.status, Status::Waived(_));
        finding.kind.is_loss() || is_waived && finding.guarantees.iter().any(is_probed)
    });
    if was_read || !has_loss && unread_data(assessment).is_none() {
        return None;
    }
    let fault = &probe.fault;
    let gap = Gap::new(format!(
        "data may be lost, since it could not all be read before the {fault} that would excuse its loss"
    ));
    Some(gap.of(Guarantee::Durability).caused_by(GapCause::Suspicious))
}

/// Returns whether a probe began before the effect of an earlier fault was read back. The executor cannot foresee an
/// outage by the store or its orchestrator, nor a broken watch. `read_ns` is the beginning of the last read-back before
/// the probe, or 0.
fn has_preempted_read_back(faults: &[Injection], probe: Moment, read_ns: u64) -> bool {
    let is_planned = |fault: &Injection| fault.caused_by().is_none() || Repair::is_repair(fault);
    let is_foreseen = faults.iter().any(|fault| fault.begin == probe && is_planned(fault));
    let is_unread =
        |fault: &Injection| fault.begin.time < probe.time && read_ns < Interval::of_fault(fault).to;
    !is_foreseen && faults.iter().any(is_unread)
}

/// Reports the stalls that are no violations only because the run had no second one. They leave the verdict of that
/// run alone, but a validation has to find out whether they recur. Those that are `known` are left out.
pub(super) fn single_stalls(assessment: &Assessment<'_>, known: &[Gap]) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for (_, stall) in assessment.recovery.stalls() {
        let is_promised = !assessment.waivers.at(stall.from_ns).contains(Guarantee::Progress);
        let gap = Gap::new(&stall.summary).of(Guarantee::Progress).at(stall.from_ns);
        let is_same = |other: &Gap| (other.guarantee, other.at_ms) == (gap.guarantee, gap.at_ms);
        if is_promised && stall.doubt == Some(Doubt::Once) && !known.iter().any(is_same) {
            gaps.push(gap);
        }
    }
    gaps
}

/// Reports stalls of writes that would be a violation but for the machine's load, or for clients that could not connect.
pub(super) fn recurring_stalls(assessment: &Assessment<'_>) -> Vec<Gap> {
    // Missing records are a gap of their own.
    if assessment.waivers.always().contains(Guarantee::Progress)
        || !assessment.run.record.missing.is_empty()
    {
        return Vec::new();
    }
    let stalls = Vec::from_iter(assessment.recovery.stalls().filter(|(subject, stall)| {
        matches!(subject, Subject::Majority)
            && matches!(stall.doubt, Some(Doubt::BusyMachine | Doubt::Once | Doubt::Harness))
    }));
    if stalls.len() < 2 {
        return Vec::new();
    }
    // Each has a gap, since a busy machine explains only those at its own time.
    let mut gaps = Vec::new();
    for (_, stall) in stalls {
        let reason = format!("{}, beside another stall", stall.summary);
        let gap = match stall.doubt {
            Some(Doubt::BusyMachine) => {
                Gap::new(reason + " and on a busy machine").caused_by(GapCause::Starved)
            }
            Some(Doubt::Harness) => Gap::new(reason + ", and clients could not connect"),
            _ => Gap::new(reason),
        };
        gaps.push(gap.of(Guarantee::Progress).at(stall.from_ns));
    }
    gaps
}
