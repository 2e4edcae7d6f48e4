//! Stores whose members are containers that an orchestrator runs.
//!
//! A [backend](backend::Backend) watches the containers, and the [tracker](tracker::Tracker) gives them the
//! members' names. Each member's [remote](remote::MemberRemote) and [relay] lead to wherever it is at present.

mod backend;
mod binding;
mod engine;
mod kubernetes;
mod ownership;
mod relay;
mod remote;
mod store;
mod survey;
mod tool;
mod tracker;

use std::sync::Arc;

use deposed_agent::brought_up::BroughtUp;
use deposed_core::{Cluster, Containers, OrchestratorAccess, OrchestratorError, OrchestratorKind};
pub(crate) use kubernetes::remove_cordons;
pub(crate) use ownership::list_brought_up;
pub(crate) use store::cluster_for;
pub(crate) use survey::{Candidate, survey};

use self::backend::Backend;
use super::inventory::NodeSpec;

fn backend_for(
    containers: &Containers,
    access: &OrchestratorAccess,
    hosts: &Cluster,
) -> Result<Arc<dyn Backend>, OrchestratorError> {
    if containers.orchestrator == OrchestratorKind::Kubernetes {
        return Ok(Arc::new(kubernetes::Kubernetes::new(containers, access)));
    }
    let hosts = Vec::from_iter(hosts.nodes().cloned());
    Ok(Arc::new(engine::Engine::new(containers, access, &hosts)?))
}

/// Returns the inventory's way to its orchestrator.
pub(crate) fn access_of(inventory: &[NodeSpec]) -> Result<&OrchestratorAccess, OrchestratorError> {
    let access = inventory.iter().find_map(|spec| spec.orchestrator.as_ref());
    // kubectl takes an empty name for the current context.
    access.filter(|access| !access.context.is_empty()).ok_or_else(|| {
        let reason = "deposed never takes the current context; set `context` in the cluster file's [orchestrator]";
        OrchestratorError::new("reach the orchestrator", reason)
    })
}

/// Takes down a store that an earlier run has brought up, with the `down` of its description if that is at hand.
/// Returns a warning if it was left alone.
pub(crate) async fn remove_leftover(
    store: &BroughtUp,
    described: Option<Containers>,
    access: &OrchestratorAccess,
    hosts: &Cluster,
) -> Result<Option<String>, OrchestratorError> {
    let Some(containers) = described.or_else(|| ownership::read_note(store)) else {
        let BroughtUp { system, namespace, .. } = store;
        return Ok(Some(format!(
            "{system} stays up in {namespace} until its next run there: its `down` is not kept here, since it \
             holds a secret or was run from another account"
        )));
    };
    let backend = backend_for(&containers, access, hosts)?;
    ownership::take_down_leftover(store, &containers, &*backend, hosts).await
}
