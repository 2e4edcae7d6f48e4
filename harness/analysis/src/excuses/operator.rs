//! Decides whether a store was entitled to its `[recover]`.
//!
//! A manual that calls for an operator after the loss of a majority does not call for one after a single kill. The
//! procedure is run in either case, since the data has to be read, but it excuses the outage only in the first.

use deposed_core::ProcedureOccasion;
use deposed_core::plan::Plan;
use deposed_core::scenario::{Attempt, ExperimentRecord};
use deposed_history::{History, Injection};

/// Returns whether one of the declared occasions has come between the last checkpoint at which the store served and
/// `at_ns`, in nanoseconds since the start of the run.
pub(crate) fn may_need_operator(
    plan: &Plan,
    history: &History,
    faults: &[Injection],
    at_ns: u64,
) -> bool {
    let since_ns = last_attempt_ns(history, at_ns, Attempt::has_left_store_serving);
    let recent = || faults.iter().filter(|fault| (since_ns..at_ns).contains(&fault.begin.time));
    let mut replicas = Vec::from_iter(plan.cluster.nodes.iter().map(|node| node.name.to_string()));
    replicas.retain(|node| !plan.cluster.helpers.contains(node));
    let occasions =
        plan.system.recover_after.as_deref().unwrap_or(&[ProcedureOccasion::LostMajority]);
    occasions.iter().any(|occasion| occasion.has_come(recent(), &replicas))
}

/// Returns the attempts at all checkpoints of a run.
pub(crate) fn attempts(history: &History) -> impl Iterator<Item = Attempt> {
    let checkpoints = ExperimentRecord::all(history).into_iter().flat_map(|own| own.checkpoints);
    checkpoints.flat_map(|checkpoint| checkpoint.attempts)
}

/// Returns the end of the last attempt at a checkpoint before a time that `counts`, or else 0.
pub(crate) fn last_attempt_ns(
    history: &History,
    before_ns: u64,
    counts: fn(&Attempt) -> bool,
) -> u64 {
    let ends = attempts(history).filter(counts).map(|attempt| attempt.ended_ns);
    ends.filter(|&ended_ns| ended_ns < before_ns).max().unwrap_or(0)
}
