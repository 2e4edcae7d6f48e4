//! The orchestrator of a running store, as faults and the runner see it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_agent::member::ContainerId;
use deposed_history::OrchestratorEvent;
use tokio::sync::{mpsc, watch};

use super::Cluster;
use crate::{Consent, Containers, Remote};

/// The place of a member: its present one, or its last one while it has no container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The name of its host in the inventory.
    pub host: String,
    /// Its container.
    pub container: ContainerId,
    /// The addresses at which its peers reach it. There are none while it has no network, since a
    /// stranger may get the old ones.
    pub addresses: Vec<IpAddr>,
    /// Whether it shares the network namespace of its host.
    pub uses_host_network: bool,
    /// Whether the orchestrator says that its container runs. That is out of date while its host is cut off.
    pub is_running: bool,
    /// A number that grows whenever the member gets another network namespace or host.
    pub generation: u64,
}

/// The placement of each member, by name.
pub type Placements = BTreeMap<String, Placement>;

/// A failed command of an orchestrator.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{attempted}: {reason}")]
pub struct OrchestratorError {
    /// The action, such as `kubectl get pods`.
    pub attempted: String,
    /// The cause, with a suggested fix if one is known.
    pub reason: String,
}

impl OrchestratorError {
    /// Creates an error from an action and its cause.
    pub fn new(attempted: impl Into<String>, reason: impl ToString) -> Self {
        Self { attempted: attempted.into(), reason: reason.to_string() }
    }
}

/// Kubernetes, Docker or Podman, confined to the named context and to the description's namespace or project.
#[async_trait]
pub trait Orchestrator: Send + Sync {
    /// Takes down what an earlier run of the system has left, and makes the checks that can refuse this one.
    /// Returns warnings.
    ///
    /// # Errors
    /// If the orchestrator does not answer, or `up` would meet something that deposed has not brought up.
    async fn preflight(&self) -> Result<Vec<String>, OrchestratorError>;

    /// Runs `up` if there is one, and waits until all members run. It is called once.
    ///
    /// # Errors
    /// That of the first step that fails. [`Self::take_down`] is due all the same.
    async fn bring_up(&self) -> Result<(), OrchestratorError>;

    /// Stops following the members, and runs `down` if `up` has created anything that the selector matches.
    ///
    /// # Errors
    /// If `up` has created no such thing, or `down` fails or leaves one.
    async fn take_down(&self) -> Result<(), OrchestratorError>;

    /// Tells of the first member on a host that the inventory lacks. No run can go on after that.
    fn stray_member(&self) -> watch::Receiver<Option<OrchestratorError>>;

    /// Returns the description's `[containers]`.
    fn containers(&self) -> &Containers;

    /// Returns the hosts, under the run's claim.
    fn hosts(&self) -> &Cluster;

    /// Returns the name by which the orchestrator knows a host of the inventory.
    fn name_of_host(&self, host: &str) -> Option<String>;

    /// Returns whether the cluster file gives this consent.
    fn allows(&self, consent: Consent) -> bool;

    /// Follows the members. Each has a placement once the store is up.
    fn placements(&self) -> watch::Receiver<Placements>;

    /// Returns the placement of one member.
    fn placement(&self, member: &str) -> Option<Placement> {
        self.placements().borrow().get(member).cloned()
    }

    /// Follows the orchestrator's actions, each with the time at which it was seen. The earlier ones come first.
    fn events(&self) -> mpsc::UnboundedReceiver<(Instant, OrchestratorEvent)>;

    /// Returns a remote that stays with a member's present container, even if the member moves on.
    fn pin(&self, member: &str) -> Option<Arc<dyn Remote>>;

    /// Returns the running containers of the description's `operator`. Their nodes have their real addresses.
    ///
    /// # Errors
    /// If they cannot be listed, or one runs on a host that the inventory lacks.
    async fn operators(&self) -> Result<Vec<(Arc<dyn Remote>, Placement)>, OrchestratorError>;

    /// Runs kubectl or the engine on the controller, and returns its standard output. Dropping the future
    /// kills it.
    ///
    /// # Errors
    /// If the claim is lost, or the command fails or does not end `within` that time.
    async fn command(&self, args: &[&str], within: Duration) -> Result<String, OrchestratorError>;

    /// Returns the same command without running it, for a process that may outlive the controller.
    fn command_line(&self, args: &[&str]) -> std::process::Command;

    /// Runs a shell command of the description, which errors call `key`.
    ///
    /// # Errors
    /// As for [`Self::command`].
    async fn script(
        &self,
        key: &str,
        script: &str,
        within: Duration,
    ) -> Result<String, OrchestratorError>;
}
