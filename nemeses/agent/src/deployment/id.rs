//! The names of a deployment and of its services, and the places of their files on the node.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::sys::files;

/// The directory of all records. It is outside the data's, which disk faults may fill or cut off.
pub(super) const RECORDS_DIR: &str = "/var/lib/deposed-state";
/// The directory of what a reboot invalidates, such as pids.
const RUN_DIR: &str = "/run/deposed/services";

/// One system on one node. The node is named because several may share a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentId {
    system: String,
    node: String,
}

impl DeploymentId {
    /// Names the deployment of `system` on `node`.
    pub fn new(system: &str, node: &str) -> Self {
        let component = |name: &str| name.replace('/', "_").replace("..", "__");
        Self { system: component(system), node: component(node) }
    }

    /// Lists the deployments that have a record on this machine.
    pub(super) fn all() -> Vec<Self> {
        let name =
            |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut all = Vec::new();
        for system in files::entries(RECORDS_DIR.as_ref()) {
            let nodes = files::entries(&system);
            all.extend(nodes.iter().map(|node| Self::new(&name(&system), &name(node))));
        }
        all
    }

    /// Returns the name of the system.
    pub fn system(&self) -> &str {
        &self.system
    }

    /// Returns the name of the node.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns the directory of the record, which only root can read.
    pub fn record_directory(&self) -> PathBuf {
        Path::new(RECORDS_DIR).join(&self.system).join(&self.node)
    }

    /// Returns the file that exists while the node uses the second build of the store.
    pub fn upgrade_marker(&self) -> PathBuf {
        self.record_directory().join("upgraded")
    }

    /// Returns the link to the agent, which exists from the setup until the teardown.
    pub fn agent_link(&self) -> PathBuf {
        self.record_directory().join("agent")
    }

    pub(super) fn run_directory(&self) -> PathBuf {
        Path::new(RUN_DIR).join(&self.system).join(&self.node)
    }

    /// Names one of the deployment's services.
    pub fn service(&self, name: &str) -> ServiceId {
        ServiceId { deployment: self.clone(), name: name.to_owned() }
    }
}

/// One service of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceId {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The service's name, which is unique there.
    pub name: String,
}

impl ServiceId {
    /// Returns the directory in which the main process registers, and waits for a tracer, before it
    /// runs its command.
    pub fn run_directory(&self) -> PathBuf {
        self.deployment.run_directory().join(&self.name)
    }

    pub(super) fn record_directory(&self) -> PathBuf {
        self.deployment.record_directory().join("services").join(&self.name)
    }
}
