//! The challenges of the guarantees that every run has: that the store keeps running, serves while
//! it can, and ends up with equal replicas.

use std::collections::BTreeSet;

use deposed_core::{Death, excessive_clock_offset};
use deposed_history::fencing::final_phase;
use deposed_history::{Disturbance, state_samples};

use super::accesses::Accesses;
use super::checkpoint::recovery_from;
use super::window::{Challenged, FaultWindow, SPARED_LEADER, State, require};
use crate::assessment::NOT_PROMISED;
use crate::checks::{compared_digests, compared_reads};
use crate::orchestration::leaves_unmanaged;
use crate::route::SERVICE;
use crate::{Assessment, Gap, Interval, Symptom};

/// A store can crash on a fault, or serve what it has damaged, only if it works on afterwards.
pub(super) fn served_since(accesses: &Accesses<'_>, window: &FaultWindow<'_>) -> Challenged {
    let mut later = accesses.pending_in(Interval { from: window.during.from, to: u64::MAX });
    require(later.any(|access| access.succeeded()), "no operation succeeded")
}

/// A fault under which a store may give up, or did and was excused, does not show that it keeps running.
pub(super) fn no_crash(
    assessment: &Assessment<'_>,
    accesses: &Accesses<'_>,
    window: &FaultWindow<'_>,
) -> Challenged {
    if let Some(fault) = window.fault {
        let is_excused = |death: &Death| {
            let mut causes = assessment.excuses.causes(Symptom::Abort, Some(&death.node), death.at);
            death.status.is_some_and(|status| !status.is_kill())
                && !fault.disturbance_on(&death.node).is_removed
                && causes.any(|cause| cause.id == fault.id)
        };
        let declared = &assessment.run.plan.system.guarantees;
        let may_give_up = fault.has(Disturbance::excuses_crashes)
            // A crash that only a log shows has no death to go by.
            || assessment.run.crashes.excused > 0 && excessive_clock_offset(fault, &assessment.faults, declared).is_some()
            || assessment.run.record.deaths.iter().any(is_excused);
        require(!may_give_up, NOT_PROMISED)?;
    }
    served_since(accesses, window)
}

/// A fault challenges convergence if the replicas agreed at the checkpoint after it.
pub(super) fn convergence(assessment: &Assessment<'_>, window: &FaultWindow<'_>) -> Challenged {
    let Some(fault) = window.fault else { return Ok(()) };
    let passed = recovery_from(assessment, fault)?;
    require(passed.has_converged, "the replicas were not seen to agree at the checkpoint after it")
}

/// A fault challenges recovery if the store passed the checkpoint after it. The store must also serve at the end.
pub(super) fn recovery(
    assessment: &Assessment<'_>,
    accesses: &Accesses<'_>,
    window: &FaultWindow<'_>,
) -> Challenged {
    if let Some(fault) = window.fault {
        let is_whole = recovery_from(assessment, fault)?.unasked.is_empty();
        return require(
            is_whole,
            "the checkpoint after it did not show all that the store may have served before",
        );
    }
    let history = accesses.history;
    let start = final_phase(history).ok_or("the run did not reach its final phase")?;
    let mut unasked = assessment.last_attempt().into_iter().flat_map(|attempt| attempt.unasked);
    require(
        unasked.all(|duty| duty.node().is_none()),
        "a node did not serve at the end, and too little ran before the first fault to tell whether it is a standby",
    )?;
    let has_served = assessment.last_attempt().is_some_and(|attempt| attempt.has_served);
    let mut finals =
        accesses.all.iter().rev().take_while(|access| access.call.invocation() > start);
    require(
        has_served || finals.any(|access| access.succeeded()),
        "no operation succeeded in the final phase",
    )
}

/// Progress is challenged if a fault kept the leader out, and the healthy majority served a write
/// meanwhile. One or two nodes have no such majority, and must serve once the fault is healed.
pub(super) fn progress(
    assessment: &Assessment<'_>,
    accesses: &Accesses<'_>,
    window: &FaultWindow<'_>,
) -> Challenged {
    let Some(fault) = window.fault else { return Ok(()) };
    require(!window.spared_leader, SPARED_LEADER)?;
    let nodes = assessment.run.plan.cluster.nodes.len();
    if nodes <= 2 {
        let after = Interval { from: window.extent().to, to: assessment.load_ns };
        return require(
            accesses.acknowledged_in(after).next().is_some(),
            "no write was served after it",
        );
    }
    let absent = fault.absent_nodes().len();
    let is_outage = window.state != State::Serving && absent > 0 && 2 * absent < nodes;
    require(is_outage, "it did not take a minority entirely out of the cluster")?;
    require(!leaves_unmanaged(fault), "it may have taken out the operator or the API server too")?;
    // A node that is being restarted may take part before it is known to be ready.
    let to = fault.heal.map_or(u64::MAX, |heal| heal.time).min(window.during.to);
    let mut writes = accesses.acknowledged_in(Interval { to, ..window.during });
    // A node that is only cut off may be the one behind the Service.
    let is_peer = |node| !window.hits(node) && (node != SERVICE || window.state != State::CutOff);
    let is_served =
        writes.any(|write| write.time.from >= window.during.from && is_peer(write.server));
    require(is_served, "the other nodes served no write while it lasted")
}

/// Explains why the data of some replica was not compared with another's: by digests at one
/// position, or by final reads that name who served them. An equal position is no evidence, and
/// neither is a read through a node, which may have passed it on.
pub(super) fn uncompared_replicas(assessment: &Assessment<'_>) -> Option<Gap> {
    let history = assessment.run.history;
    let samples = state_samples(history).unwrap_or_default();
    let digests =
        BTreeSet::from_iter(samples.iter().filter_map(|sample| sample.state.digest.as_ref()));
    if digests.len() == 1 {
        let gap = Gap::new("the digest was never seen to change");
        return Some(gap.advice("run more faults, and make sure that the `digest` under [state] covers the workload's data"));
    }
    let mut compared = compared_reads(history);
    compared.extend(compared_digests(&samples));
    let mut uncompared: Vec<&str> = if samples.is_empty() {
        assessment.run.plan.cluster.client_nodes.iter().map(String::as_str).collect()
    } else {
        samples.iter().map(|sample| &*sample.state.node).collect()
    };
    uncompared.sort_unstable();
    uncompared.dedup();
    uncompared.retain(|node| !compared.contains(node));
    if uncompared.is_empty() && !compared.is_empty() {
        return None;
    }
    let nodes = uncompared.join(", ");
    Some(if samples.iter().any(|sample| sample.state.digest.is_some()) {
        Gap::new(format!("{nodes} gave no digest at the same position as another node"))
    } else if compared.is_empty() {
        Gap::new("no digest and no read showed the data of more than one replica")
            .advice("add a `digest` to [state], or read from each replica and name it in `node`, as the clients that have the setting `reads` do with `own-node`")
    } else {
        Gap::new(format!("{nodes} did not serve a final read of every key"))
    })
}
