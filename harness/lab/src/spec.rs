//! The configuration of a lab.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use deposed_core::{OrchestratorKind, SystemInfo};
use serde::{Deserialize, Serialize};

use crate::error::LabError;
use crate::network::address::MAX_NODES;

/// The mount point of each node's data disk, which can be filled or cut off separately from its
/// root.
pub const DATA_DIR: &str = "/var/lib/deposed";

/// The block device of that disk, inside the node. An open handle keeps it while it is unmounted.
pub const DATA_DEVICE: &str = "/dev/deposed-data";

/// The configuration of a lab. The default has five nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabSpec {
    /// The number of nodes, 1 to [`MAX_NODES`].
    pub nodes: u8,
    /// The directory for keys, inventory and node logs. `None` selects a private tmpfs.
    pub directory: Option<PathBuf>,
    /// The directory for disk images, which are sparse and unlinked.
    pub image_directory: PathBuf,
    /// Size of a node's root disk (what it may write outside [`DATA_DIR`]), in MiB.
    pub root_mib: u64,
    /// Size of a node's data disk, in MiB.
    pub data_mib: u64,
    /// The orchestrator whose hosts the nodes are. Kubernetes has its control plane on the last one.
    pub orchestrator: Option<OrchestratorKind>,
    /// The absolute paths of the image archives that it loads.
    pub images: Vec<PathBuf>,
    /// A directory from which the containers of Docker or Podman may mount files. Their writes do not reach it.
    pub project_directory: Option<PathBuf>,
    /// The directory of each package of its [`conda_requirements`](crate::orchestrator::conda_requirements).
    pub conda_packages: BTreeMap<String, PathBuf>,
    /// The executable for helper processes. It must call [`crate::run_helper_if_requested`].
    pub program: PathBuf,
}

impl Default for LabSpec {
    fn default() -> LabSpec {
        LabSpec {
            nodes: 5,
            directory: None,
            image_directory: PathBuf::from("/var/tmp"),
            root_mib: 4096,
            data_mib: 1024,
            orchestrator: None,
            images: Vec::new(),
            project_directory: None,
            conda_packages: BTreeMap::new(),
            program: Path::new("/proc/self/exe").into(),
        }
    }
}

impl LabSpec {
    /// Gives the lab a system's orchestrator and images, and disks as large as it needs.
    pub fn provide_for(&mut self, system: &SystemInfo) {
        if let Some(gib) = system.lab_disk_gib {
            let mib = u64::from(gib.get()) << 10;
            self.data_mib = self.data_mib.max(mib);
            // The root disk holds unpacked images.
            self.root_mib = self.root_mib.max(mib);
        }
        if let Some(containers) = &system.containers {
            self.orchestrator = Some(containers.orchestrator);
            self.images.extend_from_slice(&containers.images);
            self.project_directory.clone_from(&containers.dir);
        }
    }

    pub(crate) fn check(&self) -> Result<(), LabError> {
        if self.nodes == 0 || self.nodes > MAX_NODES {
            return Err(LabError::Usage(format!(
                "a lab has 1 to {MAX_NODES} nodes, not {}",
                self.nodes
            )));
        }
        match self.orchestrator {
            Some(OrchestratorKind::Kubernetes) if self.nodes < 2 => Err(LabError::Usage(
                "a lab with Kubernetes needs at least 2 nodes, since the last has the control plane"
                    .into(),
            )),
            Some(kind @ (OrchestratorKind::Docker | OrchestratorKind::Podman)) if self.nodes > 1 => {
                Err(LabError::Usage(format!("a lab with {kind} has 1 node, not {}", self.nodes)))
            }
            _ => Ok(()),
        }
    }
}
