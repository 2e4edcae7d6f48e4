//! Determines which faults are available on each node.

use std::collections::BTreeMap;

use deposed_core::{FaultContext, MEMBERSHIP_FAULT};
use deposed_core::{FaultSpec, Target};
use deposed_history::UPGRADE_FAULT;
use deposed_nemeses::{Nemeses, SharedState};

use super::diagnosis::Diagnosis;

/// The faults without which a run with default flags is refused.
const ESSENTIAL: [&str; 3] = ["partition", "kill", "pause"];

pub(super) async fn check(cx: &FaultContext, nemeses: &Nemeses) -> Vec<Diagnosis> {
    if cx.cluster.remotes().is_empty() {
        return Vec::new();
    }
    let shared = SharedState::default();
    let obstacle = async |spec: FaultSpec| nemeses.prepare(&spec, cx, &shared).await.err();
    let mut faults = Vec::new();
    // These two need a real store, and of a node only what `stop` does.
    let left_out = [UPGRADE_FAULT, MEMBERSHIP_FAULT];
    let on_nodes = nemeses.kinds().iter().filter(|kind| !kind.abilities.needs_orchestrator);
    for kind in on_nodes.filter(|kind| !left_out.contains(&&*kind.name)) {
        faults.push((&*kind.name, obstacle(FaultSpec::new(&kind.name)).await.is_none()));
    }
    let mut diagnoses = Vec::new();
    for node in cx.cluster.nodes() {
        let mut by_reason = BTreeMap::<Option<String>, Vec<&str>>::new();
        for &(name, works_everywhere) in &faults {
            let on_node = FaultSpec::new(name).on(Target::Nodes(vec![node.name.to_string()]));
            let error = if works_everywhere { None } else { obstacle(on_node).await };
            by_reason.entry(error.map(|error| error.to_string())).or_default().push(name);
        }
        diagnoses.extend(by_reason.into_iter().map(|(reason, names)| {
            let diagnosis =
                |label| Diagnosis::ok(node, "faults", format!("{label}: {}", names.join(" ")));
            match reason {
                None => diagnosis("available"),
                Some(reason) if names.iter().any(|name| ESSENTIAL.contains(name)) => {
                    diagnosis("unavailable").fail(reason)
                }
                Some(reason) => diagnosis("unavailable").warn(reason),
            }
        }));
    }
    diagnoses
}
