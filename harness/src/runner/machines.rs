//! Observes the machines below the store, whose trouble must not be taken for the store's.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_analysis::MachineLoad;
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

/// The state of the machines.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Observed {
    /// The disks that are or were full, each as a noun phrase.
    pub(super) full_disks: Vec<String>,
    /// The load of the busiest machine. `None` if some node did not tell.
    pub(super) load: Option<MachineLoad>,
}

/// Watches the machines of a run.
pub(super) struct Machines {
    is_lab: bool,
    /// Ends when the host's disk is full. A lab's disks are sparse files on it, so the nodes then get
    /// I/O errors although they see free space. Other programs may soon make room again.
    host_disk: JoinSet<String>,
    /// The highest load average of a lab's host so far, rounded up.
    host_peak: Arc<AtomicU64>,
}

impl Machines {
    pub(super) fn watch(nodes: &[NodeSpec]) -> Self {
        let is_lab = nodes.iter().any(|node| node.lab_socket.is_some());
        let mut host_disk = JoinSet::new();
        let host_peak = Arc::<AtomicU64>::default();
        if is_lab {
            let peak = Arc::clone(&host_peak);
            host_disk.spawn(async move {
                let directory = LabSpec::default().image_directory;
                while !is_local_disk_full(&directory) {
                    peak.fetch_max(local_load().unwrap_or(0.0).ceil() as u64, Ordering::Relaxed);
                    tokio::time::sleep(WATCH_INTERVAL).await;
                }
                format!("the host's {}, which holds the lab's disks,", directory.display())
            });
        }
        Self { is_lab, host_disk, host_peak }
    }

    /// Asks the nodes for their load and their free space. All faults must have been healed.
    pub(super) async fn observe(
        &mut self,
        Deployment { cluster, system }: &Deployment,
    ) -> Observed {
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
            let script = format!("echo \"$(nproc) $(cat /proc/loadavg)\"; {disks}true");
            remote.run(Command::new(script).idempotent().deadline(QUERY_LIMIT))
        });
        let (mut full_disks, mut loads) = (Vec::new(), Vec::new());
        for (node, reply) in replies.await {
            let observed = parse(&node, &reply.unwrap_or_default());
            full_disks.extend(observed.full_disks);
            loads.push(observed.load);
        }
        if let Some(Ok(disk)) = self.host_disk.try_join_next() {
            full_disks.insert(0, disk);
        }
        let loads: Vec<_> = loads.into_iter().collect::<Option<_>>().unwrap_or_default();
        let peak = match self.is_lab {
            true => self.host_peak.load(Ordering::Relaxed) as f64,
            false => loads.iter().map(|load| load.peak).fold(0.0, f64::max),
        };
        let load =
            loads.into_iter().min_by(|a, b| a.processor_share().total_cmp(&b.processor_share()));
        let load = load.map(|load| MachineLoad { peak, ..load });
        Observed { full_disks, load }
    }
}

/// Parses the number of processors and the load averages, followed by the output of `df -Pk`.
fn parse(node: &str, reply: &str) -> Observed {
    let mut lines = reply.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let load = lines.next().and_then(|words| {
        let (processors, runnable) = (words.first()?.parse().ok()?, words.get(1)?.parse().ok()?);
        let averages = words.get(1..4)?.iter().filter_map(|word| word.parse().ok());
        Some(MachineLoad { runnable, processors, peak: averages.fold(0.0, f64::max) })
    });
    let full_disk = |words: Vec<&str>| {
        let bytes = |column: usize| Some(words.get(column)?.parse::<u64>().ok()? << 10);
        let name = format!("the disk at {} on {node}", words.last()?);
        is_full(bytes(3)?, bytes(1)?).then_some(name)
    };
    Observed { full_disks: lines.filter_map(full_disk).collect(), load }
}

fn local_load() -> Option<f64> {
    std::fs::read_to_string("/proc/loadavg").ok()?.split(' ').next()?.parse().ok()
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
    fn the_load_and_the_full_disks_of_a_node_are_parsed() {
        let reply = "2 3.50 4.00 0.50 4/300 77\n\
                     Filesystem 1024-blocks Used Available Capacity Mounted on\n\
                     /dev/loop1 996780 980000 396 100% /var/lib/deposed\n\
                     overlay 4112096 4000000 112096 98% /\n";
        let expected = Observed {
            full_disks: vec!["the disk at /var/lib/deposed on n1".into()],
            load: Some(MachineLoad { runnable: 3.5, processors: 2, peak: 4.0 }),
        };
        assert_eq!(parse("n1", reply), expected);
        assert_eq!(parse("n1", ""), Observed::default());
    }
}
