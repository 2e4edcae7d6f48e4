//! Decides whether the store is to blame for what it failed to do at a checkpoint.
//!
//! The executor has already waited for the recovery time, with every fault healed. So a shortfall is a
//! violation the first time, unless a fault, the store's `[recover]` or a starved machine explains it.

use deposed_core::plan::Plan;
use deposed_core::scenario::{
    Attempt, Duty, ExperimentRecord, Place, ReadBackOccasion, ReadBackRecord, Repair, Shortfall,
    last_checkpoint,
};
use deposed_core::{DAMAGED, Death, WrongTime, excessive_clock_offset, wrong_times};
use deposed_history::orchestrator::{self, DatedAction};
use deposed_history::{Effect, History, Injection, Position, injections};

use super::{Doubt, Failure, RecoveryResult, RecoveryState, Subject};
use crate::excuses::may_need_operator;
use crate::orchestration::backed_off_ns;
use crate::route::owed_by_entrance;
use crate::{Excuses, Interval, RunRecord, Symptom};

/// The checkpoints of a run.
pub(super) struct Checkpoints<'a> {
    plan: &'a Plan,
    record: &'a RunRecord,
    history: &'a History,
    all: Vec<Checkpoint>,
}

/// The attempts at one checkpoint or read-back.
struct Checkpoint {
    experiment: Option<usize>,
    /// The experiment whose faults the store had not been seen to get over before.
    follows: Option<usize>,
    attempts: Vec<Attempt>,
}

/// The faults of a run, which only a failed checkpoint needs.
struct Causes {
    faults: Vec<Injection>,
    excuses: Excuses,
    actions: Vec<DatedAction>,
}

/// An attempt in which the store fell short, and its surroundings.
struct FailedAttempt<'a> {
    /// As [`Checkpoint::follows`].
    experiment: Option<usize>,
    attempt: &'a Attempt,
    /// Whether no later attempt at its checkpoint is judged.
    is_last: bool,
    /// Whether its declared procedure was due, and the store served once that had been carried out.
    has_needed_operator: bool,
    /// Whether that procedure failed, timed out or was cut off, so that nobody knows whether it would have helped.
    has_procedure_failed: bool,
}

impl<'a> Checkpoints<'a> {
    pub(super) fn new(plan: &'a Plan, record: &'a RunRecord, history: &'a History) -> Self {
        let mut all = Vec::new();
        let mut unsettled = None;
        for record in ExperimentRecord::all(history) {
            for checkpoint in record.checkpoints {
                let experiment = Some(record.experiment);
                unsettled = experiment.filter(|_| !checkpoint.has_left_store_serving());
                all.push(Checkpoint {
                    experiment,
                    follows: experiment,
                    attempts: checkpoint.attempts,
                });
            }
        }
        let mut add =
            |follows, attempts| all.push(Checkpoint { experiment: None, follows, attempts });
        add(unsettled, last_checkpoint(history));
        let mut final_reads = Vec::new();
        for ReadBackRecord { occasion, attempt, .. } in ReadBackRecord::all(history) {
            match occasion {
                ReadBackOccasion::BeforeExperiment => add(None, vec![attempt]),
                // The checkpoint that has just failed says the same.
                ReadBackOccasion::BeforeRepair => {}
                ReadBackOccasion::Final => final_reads.push(attempt),
            }
        }
        add(unsettled, final_reads);
        let attempts = all.iter_mut().flat_map(|checkpoint| &mut checkpoint.attempts);
        for shortfall in attempts.flat_map(|attempt| &mut attempt.shortfalls) {
            shortfall.duty = owed_by_entrance(history, &shortfall.duty);
        }
        Self { plan, record, history, all }
    }

    /// Returns one result for each failed checkpoint: its first violation, or else its most serious shortfall.
    pub(super) fn results(&self) -> Vec<RecoveryResult> {
        if self.failed_times().is_empty() {
            return Vec::new();
        }
        let excuses = Excuses::new(self.plan, self.record, self.history);
        let causes = Causes {
            faults: injections(self.history),
            excuses,
            actions: orchestrator::actions(self.history),
        };
        let mut results = Vec::new();
        for checkpoint in &self.all {
            let mut own = self.judge(checkpoint, &causes);
            own.sort_by_key(|result| {
                let doubt = result.failure().and_then(|failure| failure.doubt);
                let was_only_late = result.failure().is_some_and(|failure| failure.has_ended);
                // Idle consumers may yet be excused, which must hide nothing else.
                let is_delivery = matches!(
                    result.subject,
                    Subject::Checkpoint { duty: Duty::Deliver { .. }, .. }
                );
                (doubt.is_some(), !result.is_problem(), is_delivery, was_only_late)
            });
            results.extend(own.into_iter().next());
        }
        results
    }

    /// Returns the times of the attempts in which the store fell short.
    pub(super) fn failed_times(&self) -> Vec<Interval> {
        let attempts = self.all.iter().flat_map(|checkpoint| &checkpoint.attempts);
        attempts.filter(|attempt| !attempt.shortfalls.is_empty()).map(time_of).collect()
    }

    fn judge(&self, checkpoint: &Checkpoint, causes: &Causes) -> Vec<RecoveryResult> {
        // The attempts after a restart only tell whether the run can go on.
        let is_judged = |attempt: &&Attempt| attempt.after != Some(Repair::Restart);
        let judged =
            &checkpoint.attempts[..checkpoint.attempts.iter().take_while(is_judged).count()];
        let ends = || judged.iter().map(|attempt| attempt.ended_ns);
        let repairs = ends().min().unwrap_or(0)..=ends().max().unwrap_or(0);
        let is_procedure_due =
            || may_need_operator(self.plan, self.history, &causes.faults, *repairs.start());
        let is_open = |attempt: &Attempt| {
            attempt.after == Some(Repair::Operator)
                && !attempt.has_served
                && !attempt.needs_repair()
        };
        let is_unproven = |fault: &Injection| {
            Repair::is_procedure(fault)
                && repairs.contains(&fault.begin.time)
                && fault.effect() != Effect::Proven
        };
        // The procedure's turn may have come after the part of the history that is judged.
        let is_awaited = self.record.has_lost_claim
            && checkpoint
                .attempts
                .iter()
                .all(|attempt| matches!(attempt.after, None | Some(Repair::Start)));
        let has_procedure_failed =
            (is_awaited || causes.faults.iter().any(is_unproven) || judged.iter().any(is_open))
                && is_procedure_due();
        let mut results = Vec::new();
        for (position, attempt) in judged.iter().enumerate() {
            let has_helped = |later: &Attempt| {
                later.after == Some(Repair::Operator) && later.has_left_store_serving()
            };
            let has_needed_operator =
                judged[position + 1..].iter().any(has_helped) && is_procedure_due();
            let failed = FailedAttempt {
                experiment: checkpoint.follows,
                attempt,
                is_last: position + 1 == judged.len(),
                has_needed_operator,
                has_procedure_failed,
            };
            for shortfall in &attempt.shortfalls {
                let failure = Failure {
                    attempts: shortfall.attempts,
                    lasted_ns: shortfall.lasted_ns,
                    ended_ns: attempt.ended_ns,
                    has_ended: shortfall.has_ended,
                    error: shortfall.error.clone(),
                    witness: self.witness(shortfall, attempt, causes),
                    doubt: self.doubt(shortfall, &failed, causes),
                };
                let subject = Subject::Checkpoint {
                    experiment: checkpoint.experiment,
                    duty: shortfall.duty.clone(),
                };
                results.push(RecoveryResult { subject, state: RecoveryState::Failing(failure) });
            }
        }
        results
    }

    fn doubt(
        &self,
        shortfall: &Shortfall,
        failed: &FailedAttempt<'_>,
        causes: &Causes,
    ) -> Option<Doubt> {
        let during = time_of(failed.attempt);
        let recovery_ns = self.plan.limits.recovery_time().as_nanos() as u64;
        let is_down = |other: &Shortfall| matches!(other.duty, Duty::Run { .. });
        // The repair stops the service right after the attempt, and the time of a death is not exact.
        let is_during =
            |death: &Death| death.at.overlaps(during.into()) && death.at.to_ns <= during.to as i64;
        // A read-back does not look for the nodes that the checkpoint before it has found down.
        let attempts = self.all.iter().flat_map(|checkpoint| &checkpoint.attempts);
        let before = attempts
            .filter(|other| other.ended_ns <= during.from)
            .max_by_key(|other| other.ended_ns);
        let before = before.filter(|_| matches!(shortfall.duty, Duty::ReadBack { .. }));
        let mut known =
            before.into_iter().chain([failed.attempt]).flat_map(|attempt| &attempt.shortfalls);
        let deaths = || self.record.deaths.iter().filter(|death| is_during(death));
        // The death of one node does not settle why another has stayed stuck.
        let is_settled_by = |death: &Death| {
            !failed.is_last
                || shortfall.has_ended
                || shortfall.duty.node().is_none_or(|node| node == death.node)
        };
        let has_death = known.any(is_down) || deaths().any(is_settled_by);
        let processor_ns = shortfall.lasted_ns as f64 * self.record.processor_share(during);
        if has_death {
            Some(Doubt::Died)
        } else if let Some(doubt) = self.doubt_by_fault(shortfall, failed, causes) {
            Some(doubt)
        } else if failed.has_needed_operator
            && !matches!(shortfall.duty, Duty::Grant { .. } | Duty::Agree)
        {
            Some(Doubt::Operator)
        } else if deaths().next().is_some() {
            Some(Doubt::Aftereffect)
        } else if shortfall.duty.is_partial() || !shortfall.has_worked {
            Some(Doubt::Partial)
        } else if failed.has_procedure_failed || shortfall.error.starts_with("no client") {
            Some(Doubt::Harness)
        } else if shortfall.lasted_ns < recovery_ns {
            Some(Doubt::Brief)
        } else if shortfall.error.starts_with(DAMAGED) {
            None
        } else if shortfall.lasted_ns < recovery_ns + backed_off_ns(&causes.actions, None, during) {
            Some(Doubt::BackOff)
        } else if shortfall.lasted_ns < recovery_ns + largest_clock_error(self.plan, failed, causes)
        {
            Some(Doubt::WrongClock)
        } else if processor_ns < recovery_ns as f64 {
            Some(Doubt::BusyMachine)
        } else if shortfall.has_timeouts && has_only_reads_failing(failed.attempt) {
            Some(Doubt::SlowReads)
        } else {
            None
        }
    }

    /// A node that may refuse service can hold up the others, for example as their leader. Once the store has
    /// passed a checkpoint in spite of that node, it concerns only its own shortfalls, and lasting damage leaves
    /// those in doubt.
    fn doubt_by_fault(
        &self,
        shortfall: &Shortfall,
        failed: &FailedAttempt<'_>,
        causes: &Causes,
    ) -> Option<Doubt> {
        let excuses = &causes.excuses;
        let during = time_of(failed.attempt);
        let is_recent = |fault: &Injection| is_in(fault, failed.experiment);
        let is_excused = |node: &str| excuses.explain(Symptom::Outage, node, during);
        let nodes = &self.plan.cluster.nodes;
        let excused = nodes.iter().filter(|node| is_excused(&node.name)).count();
        // A wrong clock explains an outage only for as long as it lasts itself.
        let lasted_until = (during.from + shortfall.lasted_ns).min(during.to);
        let has_wrong_clock = excuses
            .cause(Symptom::WrongClock, None, Interval { from: lasted_until, ..during })
            .is_some();
        if has_wrong_clock || excuses.causes(Symptom::Outage, None, during).any(is_recent) {
            return Some(Doubt::Fault);
        }
        let is_concerned =
            shortfall.duty.node().is_some_and(is_excused) || 2 * excused >= nodes.len();
        let is_late = excuses.cause(Symptom::LateCrash, None, during).is_some();
        is_concerned.then_some(if is_late { Doubt::Aftereffect } else { Doubt::Fault })
    }

    /// Returns the calls that failed or, if clients made none, the last healing before the attempt.
    fn witness(&self, shortfall: &Shortfall, attempt: &Attempt, causes: &Causes) -> Vec<Position> {
        let invocations = self.history.calls().iter().map(|call| call.invocation());
        let failed =
            invocations.filter(|&at| shortfall.witness.contains(&self.history.op(at).index()));
        let mut witness = Vec::from_iter(failed);
        if witness.is_empty() {
            let healings = causes.faults.iter().filter_map(|fault| fault.healed);
            let earlier = healings.filter(|healed| healed.time <= attempt.ended_ns);
            witness.extend(earlier.map(|healed| healed.position).max());
        }
        witness
    }
}

/// Returns the nanoseconds by which a clock was wrong in the experiment. A deadline that it gave is as far off.
/// An earlier clock beyond its bounds counts until such deadlines have passed.
fn largest_clock_error(plan: &Plan, failed: &FailedAttempt<'_>, causes: &Causes) -> u64 {
    let began_ns = time_of(failed.attempt).from;
    let has_open_deadlines = |fault: &Injection| {
        let offset_ns = excessive_clock_offset(fault, &causes.faults, &plan.system.guarantees);
        let since_ns = Interval::of_fault(fault).distance(began_ns);
        fault.begin.time < began_ns && offset_ns.is_some_and(|ns| since_ns < ns.unsigned_abs())
    };
    let matters = |fault: &&Injection| is_in(fault, failed.experiment) || has_open_deadlines(fault);
    let own = Vec::from_iter(causes.faults.iter().filter(matters).cloned());
    let errors = wrong_times(&own, failed.attempt.ended_ns).into_values().flatten();
    errors.map(WrongTime::error_ns).max().unwrap_or(0)
}

/// Returns whether the store took writes, and fell short only in reads or in single kinds of operation.
fn has_only_reads_failing(attempt: &Attempt) -> bool {
    attempt.shortfalls.iter().all(|shortfall| {
        matches!(
            shortfall.duty,
            Duty::Read { .. } | Duty::ReadBack { .. } | Duty::Perform { .. } | Duty::Deliver { .. }
        )
    })
}

fn is_in(fault: &Injection, experiment: Option<usize>) -> bool {
    Place::of(fault).is_some_and(|place| Some(place.experiment) == experiment)
}

const fn time_of(attempt: &Attempt) -> Interval {
    Interval { from: attempt.ended_ns.saturating_sub(attempt.took_ns), to: attempt.ended_ns }
}
