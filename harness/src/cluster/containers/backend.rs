//! The interface behind which Kubernetes and the container engines differ.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::member::ContainerId;
use deposed_core::OrchestratorError;

use super::tool::Tool;
use super::tracker::Tracker;

/// A pod or a container, as its orchestrator lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sighting {
    /// The name of the pod, or that of the Compose service, or else that of the container.
    pub(crate) name: String,
    pub(crate) container: ContainerId,
    /// The host, unless the pod still waits for one.
    pub(crate) host: Option<HostSighting>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) uses_host_network: bool,
    pub(crate) is_running: bool,
    /// Whether it is being deleted, or will never run again. A successor may then take its name.
    pub(crate) is_leaving: bool,
    /// Text that differs for each network namespace that it gets. `None` while it has none.
    pub(crate) network: Option<String>,
}

/// A host, as an orchestrator knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostSighting {
    pub(crate) name: String,
    pub(crate) addresses: Vec<IpAddr>,
}

/// One kind of orchestrator.
#[async_trait]
pub(super) trait Backend: Send + Sync {
    /// Returns its program, which is pinned to the context and to the namespace or project.
    fn tool(&self) -> &Tool;

    /// Lists everything that the description's selector matches, whether it runs or not.
    async fn members(&self) -> Result<Vec<Sighting>, OrchestratorError>;

    /// Lists the containers of the description's `operator`.
    async fn operators(&self) -> Result<Vec<Sighting>, OrchestratorError>;

    /// Names, by their ids, the objects that the selector matches and that run a store or hold its data. One that is
    /// deleted and created again has another id.
    async fn objects(&self) -> Result<BTreeMap<String, String>, OrchestratorError>;

    /// Lists the ids of such objects without the selector's labels, which `up` could make a part of the store.
    async fn neighbours(&self) -> Result<BTreeSet<String>, OrchestratorError> {
        Ok(BTreeSet::new())
    }

    /// Says why `down` could destroy something besides those objects, if it could.
    async fn risk_of_down(&self) -> Result<Option<String>, OrchestratorError> {
        Ok(None)
    }

    /// Runs a shell command of the description, in an environment that pins the context and the namespace.
    async fn script(
        &self,
        key: &str,
        script: &str,
        within: Duration,
    ) -> Result<String, OrchestratorError> {
        self.tool().script(key, script, within).await
    }

    /// Returns the address of the description's Service for each port of the members, or `None` if it is missing.
    async fn service_addresses(
        &self,
    ) -> Result<Option<BTreeMap<u16, SocketAddr>>, OrchestratorError> {
        Ok(Some(BTreeMap::new()))
    }

    /// Returns lines, each after a line break, that may tell the user why members do not run.
    async fn diagnose(&self) -> String {
        String::new()
    }

    /// Passes every change of the members, and every event, to `tracker`. It outlasts an orchestrator
    /// that does not answer.
    async fn watch(&self, tracker: &Tracker) -> Infallible;
}
