//! Descriptions of fault injections and their evidence.

use std::collections::BTreeSet;

use deposed_analysis::{Healing, acts_as};
use deposed_core::scenario::Repair;
use deposed_core::{FaultFamily, FaultSpec, Target};
use deposed_history::orchestrator::Outage;
use deposed_history::{Build, Evidence, Injection};

use super::{cut, list};

fn parameter<'e>(injection: &'e Injection, name: &str) -> Option<&'e str> {
    injection.choice.get(name)?.as_str()
}

/// Returns the affected nodes, the sides of a partition (`n1 | n2 n3`), or who fenced whom (`n1 by n2`).
pub(crate) fn nodes(injection: &Injection) -> String {
    let nodes = injection.nodes.join(" ");
    match injection.caused_by() {
        Some(cause) if cause == nodes => format!("{nodes} by itself"),
        Some(cause) => format!("{nodes} by {cause}"),
        None => parameter(injection, "cut").map_or(nodes, str::to_owned),
    }
}

/// Returns the word for the kind of fault: `pause`.
pub(crate) fn kind(injection: &Injection) -> &str {
    if is_rollback(injection) { "rollback" } else { &injection.fault }
}

/// Returns the fault and its nodes: `pause n4`.
pub(crate) fn name(injection: &Injection) -> String {
    cut(format!("{} {}", kind(injection), nodes(injection)).trim(), 80)
}

/// Returns the specification of an injection, without a target that merely names its nodes.
pub(crate) fn spec_without_nodes(injection: &Injection) -> FaultSpec {
    let mut spec = injection.spec.parse().unwrap_or_else(|_| FaultSpec::new(&injection.fault));
    spec.target.take_if(|target| *target == Target::Nodes(injection.nodes.clone()));
    spec
}

fn is_rollback(injection: &Injection) -> bool {
    injection.upgrade_step().is_some_and(|step| step.build == Build::Old)
}

/// Describes the evidence of an injection or a heal: `proven: 1,204 packets dropped`.
pub(crate) fn evidence(evidence: Option<&Evidence>) -> String {
    evidence.map_or("none recorded".into(), |e| format!("{}: {}", e.effect, e.summary))
}

/// Describes one or more injections as the end of a headline: `when the leader was partitioned`.
/// If they were no longer `active`, the phrase starts with `after`. An operation from the store's
/// manual is not called a fault.
pub(crate) fn circumstance(injections: &[&Injection], active: bool) -> String {
    // An outage that the store caused is named only if no fault led to it.
    let is_any_injected = injections.iter().any(|injection| injection.caused_by().is_none());
    let named = injections
        .iter()
        .copied()
        .filter(|injection| injection.caused_by().is_none() || !is_any_injected);
    let (operations, faults): (Vec<_>, Vec<_>) =
        named.partition(|injection| acts_as(injection, FaultFamily::Operation));
    let when = if active { "while" } else { "after" };
    let operations = (!operations.is_empty()).then(|| format!("{when} {} ran", kinds(&operations)));
    let faults = (!faults.is_empty()).then(|| under_faults(&faults, active));
    Vec::from_iter(faults.into_iter().chain(operations)).join(" and ")
}

/// Says what deposed did in some repairs, in the order of its first doing so: `ran [recover] and restarted n1`.
pub(crate) fn repairs(repairs: &[&Injection]) -> String {
    let restarts = repairs.iter().filter(|repair| !Repair::is_procedure(repair));
    let nodes = BTreeSet::from_iter(restarts.flat_map(|repair| repair.nodes.clone()));
    repairs_by_name(repairs.iter().map(|repair| &repair.fault), &list(nodes))
}

/// Like [`repairs`], from their names and the words for what was restarted.
pub(crate) fn repairs_by_name<'a>(
    names: impl IntoIterator<Item = &'a String>,
    restarted: &str,
) -> String {
    let mut deeds = Vec::new();
    for name in names {
        let is_procedure = name == Repair::Operator.fault_name();
        let deed =
            if is_procedure { "ran [recover]".into() } else { format!("restarted {restarted}") };
        if !deeds.contains(&deed) {
            deeds.push(deed);
        }
    }
    list(&deeds)
}

/// Describes the end of a fault as a clause: `the partition fault was healed`.
pub(crate) fn healing(healing: &Healing) -> String {
    if healing.is_clock_jump {
        "the clock jumped back to the right time".into()
    } else {
        format!("the {} fault was healed", healing.fault)
    }
}

/// Lists the names of the faults of some injections: `kill and pause`.
pub(crate) fn kinds(injections: &[&Injection]) -> String {
    list(BTreeSet::from_iter(injections.iter().map(|injection| &injection.fault)))
}

fn under_faults(injections: &[&Injection], active: bool) -> String {
    let kinds = kinds(injections);
    let on_leader = injections.iter().all(|injection| {
        parameter(injection, "shape").or(parameter(injection, "target")) == Some("primaries")
    });
    let Some(verb) = participle(injections) else {
        return format!("{} {kinds} faults", if active { "under" } else { "after" });
    };
    let when = if active { "when" } else { "after" };
    let nodes: BTreeSet<_> = injections.iter().flat_map(|injection| &injection.nodes).collect();
    match Vec::from_iter(nodes)[..] {
        _ if on_leader => format!("{when} the leader was {verb}"),
        [node] => format!("{when} {node} was {verb}"),
        _ => format!("{when} nodes were {verb}"),
    }
}

/// Returns the word for what injections of one kind did to their nodes, if there is one: `paused`.
pub(crate) fn participle(injections: &[&Injection]) -> Option<&'static str> {
    let verb = match kinds(injections).as_str() {
        "partition" => "partitioned",
        "kill" => "killed",
        "stop" => "stopped",
        "upgrade" if injections.iter().all(|injection| is_rollback(injection)) => "rolled back",
        "upgrade" if !injections.iter().any(|injection| is_rollback(injection)) => "upgraded",
        "pause" => "paused",
        "suspend" => "suspended",
        "power-off" => "powered off",
        "repair" => "restarted by deposed",
        "fence" => "fenced",
        "shutdown" => "shut down by the store",
        "probe-kill" => "killed after a failed probe",
        "eviction" => "evicted",
        "deletion" => "stopped by the orchestrator",
        Outage::RESTART => "down until the orchestrator's restart",
        "api-partition" | "host-api-partition" => "cut off from the API server",
        "host-partition" => "partitioned",
        "delete-pod" => "deleted",
        "supervisor" => "left without a supervisor",
        _ => return None,
    };
    Some(verb)
}
