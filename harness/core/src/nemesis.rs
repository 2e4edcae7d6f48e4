//! The [`Nemesis`] trait: choosing, injecting, verifying and healing one kind of fault.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_history::Disturbance;
pub use deposed_history::Effect;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::Steps;
use crate::{Cluster, ClusterView, MachineError, Remote, RemoteError, System, SystemError};

/// A fault injector. The executor calls these methods in this order, `verify` twice, for one injection at a
/// time. After `inject`, successful or not, `heal` is always called.
///
/// The `name` of an injection, such as `partition-3`, is unique in the run and safe as a file name.
/// A fault that acts on each node alone is easier to write as a `NodeFault`.
#[async_trait]
pub trait Nemesis: Send + Sync {
    /// Chooses the nodes and parameters of the next injection.
    ///
    /// # Errors
    /// [`FaultError::NoTarget`] skips the injection.
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> Result<Choice, FaultError>;

    /// Returns the steps that undo `choice`, with the node of each. A node journals them
    /// before the injection and takes them only if the controller dies or fails to heal the fault.
    /// So they must also succeed if nothing was injected.
    fn undo_steps(&self, choice: &Choice) -> Vec<(String, Steps)>;

    /// Applies the fault.
    ///
    /// # Errors
    /// [`FaultError::NoTarget`] means that nothing was changed. Any other error makes the
    /// injection indeterminate.
    async fn inject(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
        name: &str,
    ) -> Result<(), FaultError>;

    /// Collects evidence that the fault affects the store. Called just after injecting and just
    /// before healing; the second result counts.
    ///
    /// # Errors
    /// If the evidence cannot be collected, which makes the injection indeterminate.
    async fn verify(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
        name: &str,
    ) -> Result<Evidence, FaultError>;

    /// Removes the fault and collects evidence that it is gone. Repeated until that is proven.
    ///
    /// # Errors
    /// If the fault may still be active. The call is then repeated.
    async fn heal(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
        name: &str,
    ) -> Result<Evidence, FaultError>;
}

/// The steps that only some faults have. A simple fault needs just `impl NemesisHooks for Mine {}`.
#[async_trait]
pub trait NemesisHooks: Nemesis {
    /// Checks the nodes before the system is set up, without changing the store or its data.
    ///
    /// # Errors
    /// [`FaultError::Unsupported`] if the fault cannot work on this cluster.
    async fn prepare(&mut self, _cx: &FaultContext) -> Result<(), FaultError> {
        Ok(())
    }

    /// Inspects the running system once, before any fault is injected.
    ///
    /// # Errors
    /// If a node cannot be inspected, or the fault cannot work on the system as it runs.
    async fn baseline(&mut self, _cx: &FaultContext) -> Result<(), FaultError> {
        Ok(())
    }

    /// Returns the progress of a fault that is a fixed series of injections, such as a rolling upgrade.
    /// They are spread over the run, and given up after one that is not proven.
    fn series(&self) -> Option<Series> {
        None
    }

    /// Returns the effect of every injection, if the fault's option or the [prepared](Self::prepare) nodes make it
    /// differ from what its kind has `declared`.
    fn disturbance(&self, declared: Disturbance) -> Disturbance {
        declared
    }

    /// Returns the effect of `choice` on one of its nodes, if that is more exact than what the kind of
    /// fault has `declared`.
    fn disturbance_on(&self, _node: &str, _choice: &Choice, declared: Disturbance) -> Disturbance {
        declared
    }

    /// Returns the nodes that `choice` leaves without a connection to a majority. If they include the
    /// leader, `--faults` holds the fault until there is a new one.
    fn nodes_without_quorum(&self, _view: &ClusterView, _choice: &Choice) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether the fault has struck on all its nodes. It is false for a fault with a
    /// [`Trigger`](deposed_history::Trigger), which `inject` merely arms. The call is cheap enough to
    /// poll. `verify` ends the wait: it disarms a trigger that has not fired, and the fault is
    /// [`Effect::Skipped`] if it fired nowhere. A change of membership has fired once it is over.
    ///
    /// # Errors
    /// If a node cannot be asked. That ends the wait.
    async fn has_fired(
        &mut self,
        _cx: &FaultContext,
        _choice: &Choice,
        _name: &str,
    ) -> Result<bool, FaultError> {
        Ok(true)
    }

    /// Describes traffic that has crossed a cut, if there is any. It is polled while a cut is in containers, which
    /// may be gone before the second `verify`.
    ///
    /// # Errors
    /// If a node cannot be asked.
    async fn look_for_leak(
        &mut self,
        _cx: &FaultContext,
        _choice: &Choice,
    ) -> Result<Option<String>, FaultError> {
        Ok(None)
    }

    /// Ends what the fault may still do to the store, before the history says that healing has begun.
    /// From then on, an exit of the store counts as a failure to restart.
    async fn before_healing(&mut self) {}

    /// Collects evidence that exists only once the fault's nodes have been restarted, if there is
    /// any. The injection is then proven only if this is too.
    ///
    /// # Errors
    /// Any error makes the injection indeterminate.
    async fn verify_restarted(
        &mut self,
        _cx: &FaultContext,
        _choice: &Choice,
    ) -> Result<Option<Evidence>, FaultError> {
        Ok(None)
    }
}

/// The progress of a fault that consists of a fixed number of injections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Series {
    /// The number of injections that have been made.
    pub done: usize,
    /// The number of all injections.
    pub length: usize,
}

/// The cluster and system that faults act on.
#[derive(Clone)]
pub struct FaultContext {
    /// The connected nodes.
    pub cluster: Cluster,
    /// The system under test.
    pub system: Arc<dyn System>,
    /// The nodes whose system clock the user allows deposed to set.
    pub own_clocks: BTreeSet<String>,
    /// Whether the clients run on the nodes, and so share their clocks.
    pub has_clients_on_nodes: bool,
}

impl FaultContext {
    /// Returns the node names in inventory order.
    pub fn node_names(&self) -> Vec<String> {
        self.cluster.nodes().map(|node| node.name.to_string()).collect()
    }

    /// Returns the connection to a node.
    ///
    /// # Errors
    /// [`FaultError::Unsupported`] if there is no such node.
    pub fn remote(&self, node: &str) -> Result<&Arc<dyn Remote>, FaultError> {
        self.cluster
            .remote(node)
            .ok_or_else(|| FaultError::Unsupported(format!("the cluster has no node {node}")))
    }
}

/// The nodes and parameters of one injection, recorded before anything is changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Choice {
    /// The affected nodes, sorted by name.
    pub nodes: Vec<String>,
    /// A fault-specific JSON object.
    pub parameters: serde_json::Value,
}

/// Observations of a fault or of its healing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Evidence {
    /// The conclusion.
    pub effect: Effect,
    /// A one-line description, such as `1204 packets dropped`.
    pub summary: String,
    /// Measurements: an object with one object per node, or null.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub figures: serde_json::Value,
}

impl Evidence {
    /// Creates evidence without measurements.
    pub fn new(effect: Effect, summary: impl Into<String>) -> Self {
        Self { effect, summary: summary.into(), figures: serde_json::Value::Null }
    }
}

/// A failure to inject, verify or heal a fault.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FaultError {
    /// A command on a node failed.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The system could not be queried or controlled.
    #[error(transparent)]
    System(#[from] SystemError),
    /// A machine could not be powered off or inspected.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// There is no suitable target at the moment.
    #[error("no target: {0}")]
    NoTarget(String),
    /// An observation contradicts the fault or its healing.
    #[error("{0}")]
    Contradicted(String),
    /// The run is over and the fault was not proven healed.
    #[error(
        "{fault} may still be active on {nodes}; the nodes undo it when their lease expires, or \
         run `deposed heal` now"
    )]
    NotHealed {
        /// The name of the injection.
        fault: String,
        /// The affected nodes.
        nodes: String,
    },
    /// A node does not allow ptrace, so crash points can be neither listed nor used as triggers.
    #[error("{node} forbids tracing, which crash points need: {reason}")]
    TracingForbidden {
        /// The node.
        node: String,
        /// The cause, and how to allow tracing.
        reason: String,
    },
    /// The fault cannot work on this cluster or system. The message says why and how to fix it.
    #[error("{0}")]
    Unsupported(String),
}

impl From<serde_json::Error> for FaultError {
    fn from(error: serde_json::Error) -> Self {
        Self::Unsupported(format!("malformed fault parameters: {error}"))
    }
}
