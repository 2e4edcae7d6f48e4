//! Decides whether a store was entitled to its `[recover]`.
//!
//! A manual that calls for an operator after the loss of a majority does not call for one after a single kill. The
//! procedure is run in either case, since the data has to be read, but it excuses the outage only in the first.

use deposed_core::plan::Plan;
use deposed_core::scenario::{ExperimentRecord, Repair};
use deposed_core::{ProcedureOccasion, majority};
use deposed_history::disturbance::Links;
use deposed_history::{Disturbance, Effect, History, Injection};

use super::rules::{failed_on, time};

/// Returns whether one of the declared occasions has come between the last checkpoint at which the store served and
/// `at_ns`, in nanoseconds since the start of the run.
pub(crate) fn may_need_operator(
    plan: &Plan,
    history: &History,
    faults: &[Injection],
    at_ns: u64,
) -> bool {
    let since_ns = last_served_ns(history, at_ns);
    let recent = Vec::from_iter(faults.iter().filter(|fault| {
        (since_ns..at_ns).contains(&fault.begin.time)
            && fault.effect() != Effect::Skipped
            && !Repair::is_repair(fault)
    }));
    let occasions = plan.system.recover_after.as_deref();
    occasions.unwrap_or(&[ProcedureOccasion::LostMajority]).iter().any(|occasion| match occasion {
        ProcedureOccasion::LostMajority => {
            recent.iter().any(|fault| lacks_majority(plan, &recent, fault.begin.time))
        }
        ProcedureOccasion::Fault(family) => {
            let mut effects = recent.iter().flat_map(|fault| fault.disturbances.values());
            effects.any(|&effect| family.is_part_of(effect))
        }
    })
}

pub(super) fn last_served_ns(history: &History, before_ns: u64) -> u64 {
    let checkpoints = ExperimentRecord::all(history).into_iter().flat_map(|own| own.checkpoints);
    let attempts = checkpoints.flat_map(|checkpoint| checkpoint.attempts);
    let served =
        attempts.filter(|attempt| attempt.ended_ns < before_ns && attempt.has_left_store_serving());
    served.map(|attempt| attempt.ended_ns).max().unwrap_or(0)
}

fn lacks_majority(plan: &Plan, faults: &[&Injection], at_ns: u64) -> bool {
    let is_away = |node: &str| {
        faults.iter().any(|fault| {
            let is_over = time(fault.healed) <= at_ns as i64 && !failed_on(fault, node);
            fault.begin.time <= at_ns && !is_over && may_take_node_away(fault.disturbance_on(node))
        })
    };
    let mut replicas = Vec::from_iter(plan.cluster.nodes.iter().map(|node| node.name.to_string()));
    replicas.retain(|node| !plan.cluster.helpers.contains(node));
    replicas.iter().filter(|node| !is_away(node)).count() < majority(replicas.len())
}

const fn may_take_node_away(effect: Disturbance) -> bool {
    effect.disables_node()
        || effect.restarts_store()
        || matches!(effect.links, Links::Cut | Links::Stormy)
}
