//! Members: containers that somebody else runs on this host.
//!
//! A request for a member is carried out under the host's claim, by a thread in the member's network namespace.
//! Each container has a state directory of its own, with a journal, a lease and a watchdog. Pids are the host's,
//! and so are paths, apart from the store's data and further logs. Scripts run inside the container.

mod container;
mod network;
mod search;
mod shell;

pub(crate) use container::{Container, real_store_path, with_store_files};
pub(crate) use network::{entered_network, in_host_network};
pub(crate) use search::Search;
use serde::{Deserialize, Serialize};
pub use shell::run_inside;

/// The program that runs a store's containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OrchestratorKind {
    /// Kubernetes, with containerd or CRI-O.
    Kubernetes,
    /// The Docker engine.
    Docker,
    /// Podman.
    Podman,
}

/// The name in a description: `kubernetes`.
impl std::fmt::Display for OrchestratorKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Kubernetes => "kubernetes",
            Self::Docker => "docker",
            Self::Podman => "podman",
        })
    }
}

/// The identity of a container, which stays the same when its orchestrator restarts it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ContainerId {
    /// A container of a pod.
    Pod {
        /// The pod's Kubernetes namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// The pod's uid. For a static pod it is the annotation `kubernetes.io/config.hash`.
        uid: String,
        /// The container's name in the pod.
        container: String,
    },
    /// A container of Docker or Podman.
    Engine {
        /// The engine.
        kind: OrchestratorKind,
        /// All 64 digits of the container's id.
        id: String,
    },
}

/// A member of a store, and the container that it is at present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name, which outlasts the container.
    pub name: String,
    /// The container.
    pub container: ContainerId,
}
