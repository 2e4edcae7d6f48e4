//! Observes the disks below the store, whose trouble must not be taken for the store's.

use std::path::Path;
use std::time::Duration;

use deposed_agent::host::MeasureDisks;
use deposed_lab::LabSpec;
use nix::sys::statvfs::statvfs;
use tokio::task::JoinSet;

use super::deployment::{Deployment, on_each};
use crate::cluster::inventory::NodeSpec;

/// The time between looks at the disk that holds a lab's disks.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Watches the machines of a run.
pub(super) struct Machines {
    is_lab: bool,
    /// Ends when the host's disk is full. A lab's disks are sparse files on it, so the nodes then get
    /// I/O errors although they see free space. Other programs may soon make room again.
    host_disk: JoinSet<String>,
}

impl Machines {
    pub(super) fn watch(nodes: &[NodeSpec]) -> Self {
        let is_lab = nodes.iter().any(|node| node.lab_socket.is_some());
        let mut host_disk = JoinSet::new();
        if is_lab {
            host_disk.spawn(async move {
                let directory = LabSpec::default().image_directory;
                while !is_local_disk_full(&directory) {
                    tokio::time::sleep(WATCH_INTERVAL).await;
                }
                format!("the host's {}, which holds the lab's disks,", directory.display())
            });
        }
        Self { is_lab, host_disk }
    }

    /// Names the disks that are or were full. All faults must have been healed.
    pub(super) async fn full_disks(
        &mut self,
        Deployment { cluster, system }: &Deployment,
    ) -> Vec<String> {
        // The root of a real host may be a read-only image, which is always full.
        let root = self.is_lab.then(|| "/".to_owned());
        let replies = on_each(cluster, |remote| {
            let data =
                system.services(remote.node()).into_iter().filter_map(|service| service.data);
            remote.ask(MeasureDisks { paths: data.chain(root.clone()).map(Into::into).collect() })
        });
        let mut full_disks = Vec::from_iter(self.host_disk.try_join_next().and_then(Result::ok));
        for (node, disks) in replies.await {
            let full = disks
                .into_iter()
                .flatten()
                .filter(|disk| is_full(disk.free_bytes, disk.size_bytes));
            full_disks.extend(
                full.map(|disk| format!("the disk at {} on {node}", disk.mount_point.display())),
            );
        }
        full_disks
    }
}

fn is_local_disk_full(directory: &Path) -> bool {
    // The lab runs as root, and so may use the reserved blocks.
    statvfs(directory).is_ok_and(|disk| {
        is_full(disk.blocks_free() * disk.fragment_size(), disk.blocks() * disk.fragment_size())
    })
}

/// File systems refuse writes a little before their last block: ext4 keeps 2%, up to 16 MiB.
fn is_full(free_bytes: u64, size_bytes: u64) -> bool {
    free_bytes < (size_bytes / 25).min(32 << 20)
}
