//! Observes the disks below the store, whose trouble must not be taken for the store's.

use std::path::Path;
use std::time::Duration;

use deposed_core::{Command, quote};
use deposed_lab::LabSpec;
use nix::sys::statvfs::statvfs;
use tokio::task::JoinSet;

use super::deployment::{Deployment, on_each};
use crate::cluster::inventory::NodeSpec;

/// The time between looks at the disk that holds a lab's disks.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The time for which a node may take to answer.
const QUERY_LIMIT: Duration = Duration::from_secs(20);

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
            let paths = Vec::from_iter(data.chain(root.clone()).map(|path| quote(&path)));
            let disks = match paths.is_empty() {
                true => String::new(),
                false => format!("df -Pk {} 2>/dev/null; ", paths.join(" ")),
            };
            let script = format!("{disks}true");
            remote.run(Command::new(script).idempotent().deadline(QUERY_LIMIT))
        });
        let mut full_disks = Vec::from_iter(self.host_disk.try_join_next().and_then(Result::ok));
        for (node, reply) in replies.await {
            full_disks.extend(parse(&node, &reply.unwrap_or_default()));
        }
        full_disks
    }
}

/// Names the full disks in the output of `df -Pk`.
fn parse(node: &str, reply: &str) -> Vec<String> {
    let lines = reply.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let full_disk = |words: Vec<&str>| {
        let bytes = |column: usize| Some(words.get(column)?.parse::<u64>().ok()? << 10);
        let name = format!("the disk at {} on {node}", words.last()?);
        is_full(bytes(3)?, bytes(1)?).then_some(name)
    };
    lines.filter_map(full_disk).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_full_disks_of_a_node_are_parsed() {
        let reply = "Filesystem 1024-blocks Used Available Capacity Mounted on\n\
                     /dev/loop1 996780 980000 396 100% /var/lib/deposed\n\
                     overlay 4112096 4000000 112096 98% /\n";
        assert_eq!(parse("n1", reply), ["the disk at /var/lib/deposed on n1"]);
        assert_eq!(parse("n1", ""), [""; 0]);
    }
}
