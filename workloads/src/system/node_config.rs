//! A `system.toml` as it is rendered for one node.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use deposed_agent::deployment::HostNames;
use deposed_agent::files::{ChangeFile, FileChange};
use deposed_core::{Endpoint, NodeState, Remote, Service, StatusQuery, SystemError};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::client::ClientSpec;

/// The time for which a status query waits for a readiness check, which passes at once on a running node.
const READINESS_PATIENCE: Duration = Duration::from_millis(300);

/// The rendered description of one node.
pub(super) struct NodeConfig {
    /// Every command in the other fields, after its key in the description.
    pub(super) commands: Vec<(String, String)>,
    pub(super) services: Vec<Service>,
    pub(super) files: Vec<NodeFile>,
    /// The names under `hosts`.
    pub(super) hosts: Option<HostNames>,
    pub(super) install: Vec<String>,
    /// The steps of `[init]` that this node runs.
    pub(super) init: Vec<InitStep>,
    pub(super) version: Option<String>,
    pub(super) primaries: Option<PrimaryQuery>,
    pub(super) state: Option<StateCommands>,
    /// The path and contents of the script behind the custom faults and changes of membership.
    pub(super) fault_commands: Option<(String, String)>,
    pub(super) serves_clients: bool,
    pub(super) is_replica: bool,
    pub(super) client: ClientSpec,
    pub(super) endpoint: Arc<dyn Endpoint>,
    /// The replacement for the endpoint's status query once clients run on the node.
    pub(super) node_status_query: OnceLock<Box<dyn StatusQuery>>,
    pub(super) starting: Starting,
    pub(super) new_build: NewBuild,
}

/// One step of `[init]`.
pub(super) struct InitStep {
    /// Its position among all steps.
    pub(super) position: usize,
    /// The stage of services that it precedes. `None` if it follows all.
    pub(super) before_stage: Option<usize>,
    /// Its command as `start`, and its place in an image.
    pub(super) job: Service,
}

impl NodeConfig {
    /// Returns the services and the steps of `[init]`, any of which may have an image.
    pub(super) fn services_and_jobs(&self) -> Vec<Service> {
        self.services.iter().chain(self.init.iter().map(|step| &step.job)).cloned().collect()
    }

    pub(super) fn status_query(&self) -> Option<&dyn StatusQuery> {
        self.endpoint
            .status_query()
            .map(|local| self.node_status_query.get().map_or(local, |status_query| &**status_query))
    }
}

/// The services of a node whose readiness is being awaited: each holds a receiver of the channel.
///
/// The command of `[primaries]` stays away from such a node. It reaches into the store with administrative tools,
/// which can keep a service that is still starting from ever coming up.
#[derive(Default)]
pub(super) struct Starting(watch::Sender<()>);

impl Starting {
    /// Counts a service as starting until the result is dropped.
    pub(super) fn begin(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }

    /// Returns whether no service is starting, after a short wait if one is.
    pub(super) async fn is_over(&self) -> bool {
        timeout(READINESS_PATIENCE, self.0.closed()).await.is_ok()
    }
}

pub(super) struct NodeFile {
    /// The path on the node.
    pub(super) path: String,
    /// The path in the image of its service, if the file is only staged at `path`.
    pub(super) in_image: Option<String>,
    pub(super) contents: Contents,
    pub(super) mode: u32,
    pub(super) owner: Option<String>,
    /// The service whose `files` has it.
    pub(super) service: Option<String>,
}

impl NodeFile {
    pub(super) async fn write(
        &self,
        state: &NodeState,
        remote: &dyn Remote,
    ) -> Result<(), SystemError> {
        let contents = match &self.contents {
            Contents::Text(text) => text.clone().into_bytes(),
            Contents::Upload(from) => tokio::fs::read(from).await.map_err(|error| {
                SystemError::refused(remote, format!("read {}: {error}", from.display()))
            })?,
        };
        state.write_file(remote, &self.path, &contents, self.mode).await
    }

    pub(super) async fn set_owner(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        if let Some(owner) = &self.owner {
            let change = FileChange::SetOwner(owner.clone());
            remote.ask(ChangeFile { path: self.path.clone().into(), change }).await?;
        }
        Ok(())
    }
}

#[derive(PartialEq)]
pub(super) enum Contents {
    Text(String),
    Upload(PathBuf),
}

pub(super) enum PrimaryQuery {
    Command(String),
    Client,
}

/// The rendered `[state]` section of one node.
pub(super) struct StateCommands {
    pub(super) position: String,
    pub(super) digest: Option<String>,
    pub(super) linearizable: bool,
}

/// The parts of a node's description for the new build that the controller has to keep.
#[derive(Default)]
pub(super) struct NewBuild {
    pub(super) files: Vec<NodeFile>,
    pub(super) version: Option<String>,
}
