//! The checkers that every run gets, whatever its workload.

mod convergence;
mod crashes;
mod damage;
mod epoch_leaders;
mod one_leader;
mod positions;
mod progress;
mod recovery;

use deposed_checkers::{Checker, Stats};

pub(crate) use convergence::compared_reads;
pub(crate) use positions::compared_digests;

use crate::crashes::Crashes;
use crate::excuses::Excuses;
use crate::faults::refused_actions;
use crate::record::RunRecord;
use crate::recovery::Recovery;
use deposed_core::plan::Plan;
use deposed_core::{Instrument, Waivers};
use deposed_history::{History, state_samples};

/// Returns the checkers that apply to every run, in addition to those of its workload, with its `waivers` applied.
pub fn checkers<'a>(
    plan: &'a Plan,
    record: &'a RunRecord,
    history: &History,
    crashes: &'a Crashes,
    waivers: &'a Waivers,
) -> Vec<Box<dyn Checker + 'a>> {
    let limit = plan.limits.convergence_time();
    let guarantees = &plan.system.guarantees;
    let mut checkers: Vec<Box<dyn Checker>> = vec![
        Box::new(Stats {
            excused: refused_actions(plan, history),
            faults_are_optional: plan.faults.faults_are_optional(),
        }),
        Box::new(crashes),
        Box::new(convergence::Convergence { limit, guarantees, nodes: plan.cluster.nodes.len() }),
    ];
    if record.ended_before_load(history) {
        checkers = vec![Box::new(crashes)];
    }
    let recovery = Recovery::new(plan, record, history);
    if recovery.stalls().any(|(_, stall)| stall.doubt.is_none()) {
        let recovery = recovery.clone();
        let bound = plan.progress_bound().unwrap_or_default();
        checkers.push(Box::new(progress::Violations { recovery, bound }));
    }
    if recovery.failures().any(|(.., failure)| failure.doubt.is_none()) {
        checkers.push(Box::new(recovery::Violations(recovery)));
    }
    if damage::GarbledValues::reports(history).next().is_some() {
        checkers.push(Box::new(damage::GarbledValues));
    }
    if guarantees.damage && guarantees.repairs_damage {
        checkers.push(Box::new(damage::Repairs(Excuses::new(plan, record, history))));
    }
    if !damage::Differences::anomalies(history).is_empty() {
        checkers.push(Box::new(damage::Differences));
    }
    if state_samples(history).is_some() {
        checkers.push(Box::new(positions::Positions { limit, guarantees, record }));
    }
    if one_leader::OneLeader::applies_to(history) {
        checkers.push(Box::new(one_leader::OneLeader));
    }
    let trusts_polls = !plan.system.failed_instruments.contains(&Instrument::Primaries);
    if guarantees.one_leader_per_epoch && trusts_polls {
        checkers.push(Box::new(epoch_leaders::EpochLeaders));
    }
    checkers.into_iter().map(|checker| waivers.apply(checker)).collect()
}
