//! The configuration of a lab.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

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

            program: Path::new("/proc/self/exe").into(),
        }
    }
}

impl LabSpec {
    /// Enlarges the data disk to `gib` GiB, and the root disk too, which holds unpacked images.
    pub fn reserve_disks(&mut self, gib: NonZeroU16) {
        let mib = u64::from(gib.get()) << 10;
        self.data_mib = self.data_mib.max(mib);
        self.root_mib = self.root_mib.max(mib);
    }

    pub(crate) fn check(&self) -> Result<(), LabError> {
        if self.nodes == 0 || self.nodes > MAX_NODES {
            return Err(LabError::Usage(format!(
                "a lab has 1 to {MAX_NODES} nodes, not {}",
                self.nodes
            )));
        }
        Ok(())
    }
}
