//! The nodes of a cluster and the way to reach each.

mod orchestrator;

use std::sync::Arc;

pub use orchestrator::{Orchestrator, OrchestratorError, Placement, Placements};

use crate::{Node, Remote};

/// Every node with its remote, in the order of the inventory.
#[derive(Clone)]
pub struct Cluster {
    remotes: Arc<[Arc<dyn Remote>]>,
    orchestrator: Option<Arc<dyn Orchestrator>>,
}

impl Cluster {
    /// A cluster of connected nodes.
    pub fn new(remotes: Vec<Arc<dyn Remote>>) -> Self {
        Self { remotes: remotes.into(), orchestrator: None }
    }

    /// Makes the nodes the members of a store that `orchestrator` runs.
    #[must_use]
    pub fn with_orchestrator(self, orchestrator: Arc<dyn Orchestrator>) -> Self {
        Self { orchestrator: Some(orchestrator), ..self }
    }

    /// The orchestrator, if the nodes are containers.
    pub const fn orchestrator(&self) -> Option<&Arc<dyn Orchestrator>> {
        self.orchestrator.as_ref()
    }

    /// The machines that have the agents and the claims: the hosts of containers, or else the nodes themselves.
    pub fn machines(&self) -> &Self {
        self.orchestrator().map_or(self, |orchestrator| orchestrator.hosts())
    }

    /// The remotes, in order.
    pub fn remotes(&self) -> &[Arc<dyn Remote>] {
        &self.remotes
    }

    /// The nodes, in order.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Node> {
        self.remotes.iter().map(|remote| remote.node())
    }

    /// The remote of a node, by name.
    pub fn remote(&self, name: &str) -> Option<&Arc<dyn Remote>> {
        self.remotes.iter().find(|remote| &*remote.node().name == name)
    }
}
