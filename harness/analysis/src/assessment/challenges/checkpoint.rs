//! The conditions of a challenge that are read from the record of a fault's experiment.
//!
//! A store serves from its memory what its disk has lost, and a healthy peer repairs a node that returns. So
//! a fault of storage counts only if its node was restarted and then had its turn without those peers. A
//! restart also repairs a store that is stuck. So a fault counts for recovery and convergence only if the
//! store passed the checkpoint after it, and no node was restarted in between. Only the store's own
//! power-off of a node that is out of touch does not count as a restart, since that is its way to recover.

use deposed_core::scenario::{Attempt, Checkpoint, ExperimentPart, ExperimentRecord, Place};
use deposed_history::disturbance::Disk;
use deposed_history::{Disturbance, Effect, Injection};

use super::window::{FaultWindow, State, is_fencing_for, require};
use crate::assessment::NOT_PROMISED;
use crate::recovery::{Doubt, RecoveryResult, Subject};
use crate::{Assessment, Interval};

/// Returns the time from which reads depend on what a fault has left on the disks of its nodes.
pub(super) fn disk_decides_from(
    assessment: &Assessment<'_>,
    window: &FaultWindow<'_>,
    fault: &Injection,
) -> Result<u64, &'static str> {
    let cluster = &assessment.run.plan.cluster;
    let names = cluster.nodes.iter().map(|node| &*node.name);
    let replicas =
        Vec::from_iter(names.filter(|name| cluster.helpers.iter().all(|helper| helper != name)));
    let experiment = experiment_of(assessment, fault);

    let mut restarted = window.during.from;
    if window.state != State::Stopped {
        let end = experiment.and_then(|(record, _)| record.ended_ns);
        let in_experiment = Interval { from: fault.begin.time, to: end.unwrap_or(window.end) };
        for node in replicas.iter().filter(|node| window.hits(node)) {
            let stop = first_stop(assessment, node, in_experiment);
            restarted = restarted.max(stop.ok_or("the node was not restarted right after it")?);
        }
    }
    // No peer can outvote the nodes that were hit.
    if window.hit_majority || replicas.len() < 3 {
        return Ok(restarted);
    }
    let turn = experiment.and_then(|(record, place)| record.turn_after(place.position));
    let turn = turn.ok_or("the node never had to serve without the peers that could repair it")?;
    Ok(turn.max(restarted))
}

/// Returns the attempt in which the store showed that it had recovered from a fault by itself.
pub(super) fn recovery_from<'a>(
    assessment: &'a Assessment<'_>,
    fault: &Injection,
) -> Result<&'a Attempt, &'static str> {
    let experiment = experiment_of(assessment, fault);
    let (record, place) = experiment.ok_or("no checkpoint followed it")?;
    let checkpoint = record.checkpoint_after(place.part).ok_or("no checkpoint followed it")?;
    let Some(passed) = checkpoint.passed() else {
        return Err(why_not_passed(assessment, record, checkpoint));
    };
    let healing = fault.heal.map_or(u64::MAX, |heal| heal.time);
    let hit = fault.hit_nodes();
    let hides_it = |other: &Injection| {
        let restarted = other.nodes_where(Disturbance::restarts_store);
        // The peers of a node that has its turn have been down since before that node was healed.
        let is_for_turn = Place::of(other)
            .is_some_and(|place| place.part == ExperimentPart::Checkpoint)
            && other.begin.time < healing
            && restarted.iter().all(|node| !hit.contains(node));
        let is_between =
            other.heal.is_some_and(|heal| healing < heal.time && heal.time < passed.ended_ns);
        !restarted.is_empty() && is_between && !is_for_turn && !is_fencing_for(other, fault)
    };
    let healed = fault.healed.map_or(i64::MAX, |healed| healed.time as i64);
    let mut deaths = assessment.run.record.deaths.iter();
    let has_death = deaths.any(|death| {
        let died =
            Interval { from: death.at.from_ns.max(0) as u64, to: death.at.to_ns.max(0) as u64 };
        let is_planned = |other: &Injection| {
            other.disturbance_on(&death.node).restarts_store()
                && Interval::of_fault(other).overlaps(died)
        };
        healed < death.at.from_ns
            && died.to < passed.ended_ns
            && !assessment.faults.iter().any(is_planned)
    });
    let is_hidden = assessment.faults.iter().any(hides_it);
    require(!is_hidden, "a node was restarted between its healing and the checkpoint")?;
    require(
        !has_death,
        "a process was restarted by the store or its supervisor before the checkpoint",
    )?;
    Ok(passed)
}

fn why_not_passed(
    assessment: &Assessment<'_>,
    record: &ExperimentRecord,
    checkpoint: &Checkpoint,
) -> &'static str {
    let is_no_defect = |result: &RecoveryResult| {
        let doubt = result.failure().and_then(|failure| failure.doubt);
        matches!(result.subject, Subject::Checkpoint { experiment, .. } if experiment == Some(record.experiment))
            && (assessment.is_excused(result) || doubt == Some(Doubt::Operator))
    };
    if checkpoint.attempts[0].shortfalls.is_empty() {
        "the checkpoint after it was not completed"
    } else if assessment.recovery.results.iter().any(is_no_defect) {
        NOT_PROMISED
    } else {
        "the store did not pass the checkpoint after it"
    }
}

fn experiment_of<'a>(
    assessment: &'a Assessment<'_>,
    fault: &Injection,
) -> Option<(&'a ExperimentRecord, Place)> {
    let place = Place::of(fault)?;
    let record =
        assessment.experiments.iter().find(|record| record.experiment == place.experiment)?;
    Some((record, place))
}

/// Returns the first time in an interval at which a process of the store ended on a node.
fn first_stop(assessment: &Assessment<'_>, node: &str, during: Interval) -> Option<u64> {
    let mut stops = Vec::new();
    for death in assessment.run.record.deaths.iter().filter(|death| death.node == node) {
        stops.push(death.at.from_ns.max(0) as u64);
    }
    for fault in assessment.faults.iter().filter(|fault| fault.effect() == Effect::Proven) {
        // A store on a failing disk may end too, but it need not.
        let disturbance = fault.disturbance_on(node);
        if disturbance.restarts_store() && disturbance.disk != Disk::Failing {
            stops.push(fault.applied.unwrap_or(fault.begin).time);
        }
    }
    stops.into_iter().filter(|time| (during.from..=during.to).contains(time)).min()
}
