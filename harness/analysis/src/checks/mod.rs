//! The checkers that every run gets, whatever its workload.

mod convergence;
mod crashes;
mod damage;
mod one_leader;
mod positions;
mod progress;
mod recovery;

use deposed_checkers::{Analysis, Checker, Guarantee, Guarantees, Stats};

pub(crate) use convergence::compared_reads;
pub(crate) use positions::compared_digests;

use crate::crashes::Crashes;
use crate::excuses::Excuses;
use crate::faults::refused_actions;
use crate::record::RunRecord;
use crate::recovery::Recovery;
use deposed_core::plan::Plan;
use deposed_history::{History, state_samples};

/// Returns the checkers that apply to every run, in addition to those of its workload.
pub fn checkers<'a>(
    plan: &'a Plan,
    record: &'a RunRecord,
    history: &History,
    crashes: &'a Crashes,
) -> Vec<Box<dyn Checker + 'a>> {
    let (limit, guarantees) = (plan.limits.convergence_time(), &plan.system.guarantees);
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
    let recovery = Recovery::new(plan, record, history, crashes);
    if recovery.stalls().any(|(_, stall)| stall.excuse.is_none()) {
        let (recovery, bound) = (recovery.clone(), plan.progress_bound().unwrap_or_default());
        checkers.push(Box::new(progress::Violations { recovery, bound, guarantees }));
    }
    if !recovery.violations().is_empty() {
        checkers.push(Box::new(recovery::Violations { recovery, guarantees }));
    }
    if damage::GarbledValues::reports(history).next().is_some() {
        checkers.push(Box::new(damage::GarbledValues));
    }
    if guarantees.damage && guarantees.repairs_damage {
        checkers.push(Box::new(damage::Repairs(Excuses::new(plan, record, history, &[]))));
    }
    if !damage::Differences::anomalies(history).is_empty() {
        checkers.push(Box::new(damage::Differences(guarantees)));
    }
    if state_samples(history).is_some() {
        checkers.push(Box::new(positions::Positions { limit, guarantees, record }));
    }
    if one_leader::OneLeader::applies_to(history) {
        let is_waived = guarantees.waives(Guarantee::OneLeader);
        checkers.push(Box::new(one_leader::OneLeader { is_waived }));
    }
    checkers
}

/// Turns the anomalies that break a waived guarantee into permitted ones.
fn apply_waivers(analysis: Analysis, guarantees: &Guarantees) -> Analysis {
    let Analysis { checker, summary, anomalies, undecided, mut figures, anomaly_count, .. } =
        analysis;
    // Only a checker with a single kind of anomaly counts more than it lists.
    let (mut unlisted, mut violations) = (anomaly_count - anomalies.len() as u64, Vec::new());
    for anomaly in anomalies {
        let guarantee = anomaly.kind.guarantees()[0];
        if !guarantees.waives(guarantee) {
            violations.push(anomaly);
            continue;
        }
        let permitted = figures.permitted.entry(anomaly.kind.clone()).or_default();
        permitted.count += 1 + std::mem::take(&mut unlisted);
        permitted.waived = guarantee.settings().first().map(|&name| name.into());
        permitted.examples.push(anomaly);
    }
    let anomaly_count = violations.len() as u64 + unlisted;
    Analysis {
        figures,
        anomaly_count,
        ..Analysis::from_findings(&checker, summary, violations, undecided)
    }
}
