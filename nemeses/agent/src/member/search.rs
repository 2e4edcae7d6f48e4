//! Finding the processes of a container in `/proc`, without asking its orchestrator.
//!
//! A runtime puts a container's main process, and each command of a probe or an `exec`, into the container's
//! mount namespace, while their parent stays outside. The files that are mounted there name the container.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::ContainerId;
use crate::Process;
use crate::sys::procfs::{self, Mount, Stat, namespace, read, status_field};
use crate::sys::{files, process_tree};

/// The time for which a search passes over the processes that it has found to be strangers.
const MEMORY: Duration = Duration::from_millis(500);
/// The pauses between two looks: a runtime takes longer than the first to create a container, and the second
/// applies once it has.
const IDLE_PAUSE: Duration = Duration::from_millis(5);
const ALERT_PAUSE: Duration = Duration::from_micros(200);

/// A search for the main process of a container. It is cheap to repeat.
pub(crate) struct Search<'a> {
    id: &'a ContainerId,
    strangers: BTreeSet<u32>,
    /// The processes that were there when `strangers` was last emptied, and the time of that.
    old: BTreeSet<u32>,
    since: Instant,
    /// Whether the runtime was about to start the container's program at the last look.
    is_imminent: bool,
}

impl<'a> Search<'a> {
    pub(crate) fn new(id: &'a ContainerId) -> Self {
        let (strangers, old) = Default::default();
        Self { id, strangers, old, since: Instant::now(), is_imminent: false }
    }

    /// Returns the main process, once it runs the container's program. Until then it is the runtime's.
    pub(crate) fn look(&mut self) -> Option<Process> {
        let mut pids = Vec::from_iter(procfs::pids());
        if self.since.elapsed() > MEMORY {
            self.strangers.clear();
            (self.old, self.since) = (pids.iter().copied().collect(), Instant::now());
        }
        pids.retain(|pid| !self.strangers.contains(pid));
        let mut candidates = Vec::new();
        for stat in pids.into_iter().filter_map(Stat::with_resources) {
            let pid = stat.process.pid;
            let is_entrant = has_parent_outside(&stat);
            if is_entrant && self.is_inside(&stat) && can_be_main(&stat) {
                candidates.push(stat);
            } else if stat.has_own_program || !is_entrant && self.old.contains(&pid) {
                self.strangers.insert(pid);
            }
        }
        let oldest =
            candidates.iter().min_by_key(|stat| (stat.process.start_ticks, stat.process.pid));
        self.is_imminent = oldest.is_some_and(|stat| !stat.has_own_program);
        oldest.filter(|stat| stat.has_own_program).map(|stat| stat.process)
    }

    /// Waits until it is time for the next look of one who must not miss the first moments of a start.
    pub(crate) fn pause(&self) {
        std::thread::sleep(if self.is_imminent { ALERT_PAUSE } else { IDLE_PAUSE });
    }

    fn is_inside(&self, stat: &Stat) -> bool {
        let pid = stat.process.pid;
        match self.id {
            ContainerId::Pod { uid, container, .. } => is_in_pod(&mounts_of(pid), uid, container),
            // Containers that share a network also share those files, but each has its own shim or conmon.
            ContainerId::Engine { id, .. } => {
                let is_named = |mount: &Mount| {
                    ["/etc/hostname", "/run/.containerenv"].map(Path::new).contains(&&*mount.point)
                        && mount.root.contains(&format!("/{id}/"))
                };
                !id.is_empty()
                    && arguments_of(stat.parent).contains(id)
                    && (read(pid, "cgroup").contains(id) || mounts_of(pid).iter().any(is_named))
            }
        }
    }
}

/// The kubelet gives each container a file for its last message, and each pod one for `/etc/hosts`. The place
/// matters, since a stranger who mounts the host's root may see both somewhere below it.
fn is_in_pod(mounts: &[Mount], uid: &str, container: &str) -> bool {
    let has_hosts = mounts.iter().any(|mount| {
        mount.point == Path::new("/etc/hosts") && mount.root.ends_with(&format!("/{uid}/etc-hosts"))
    });
    let messages = format!("/{uid}/containers/{container}/");
    mounts.iter().any(|mount| {
        mount.root.contains(&messages)
            && (has_hosts || mount.point == Path::new("/dev/termination-log"))
    })
}

fn has_parent_outside(stat: &Stat) -> bool {
    let own = namespace(stat.process.pid, "mnt");
    own.is_some() && own != namespace(stat.parent, "mnt")
}

/// A container's main process is the first of its pid namespace, unless that is the pod's or the host's.
fn can_be_main(stat: &Stat) -> bool {
    let pid = stat.process.pid;
    if is_init(pid) {
        return true;
    }
    let of_init = fs::metadata(format!("/proc/{pid}/root/proc/1/ns/mnt"));
    let has_foreign_init = of_init.is_ok_and(|found| Some(found.ino()) != namespace(pid, "mnt"));
    has_foreign_init && stat.session == pid && !is_init(stat.parent) && !is_exec(stat)
}

/// Returns whether the runtime knows a process as a further one, which may outlive the main one for a moment.
fn is_exec(stat: &Stat) -> bool {
    let is_below_shim = !read(stat.parent, "cwd/init.pid").is_empty();
    if is_below_shim {
        return bundle(stat.process).is_none();
    }
    let arguments = arguments_of(stat.parent);
    arguments.iter().any(|word| word == "--exec-process-spec")
}

/// Finds the directory of a container's OCI bundle. conmon has it as an argument, and the shim of containerd
/// works in it, or beside it.
pub(super) fn bundle(main: Process) -> Option<PathBuf> {
    let parent = Stat::with_resources(main.pid)?.parent;
    if let Some(path) = arguments_of(parent).iter().skip_while(|word| *word != "-b").nth(1) {
        return Some(format!("/proc/{parent}/root{path}").into());
    }
    files::entries(format!("/proc/{parent}/cwd/..").as_ref())
        .into_iter()
        .find(|bundle| files::read_json(&bundle.join("init.pid")) == Some(main.pid))
}

/// Returns whether a process is the first of a pid namespace below the agent's.
fn is_init(pid: u32) -> bool {
    status_field(pid, "NSpid").is_some_and(|pids| pids.ends_with("\t1"))
}

/// Lists a main process and all that it has started, the oldest first.
pub(super) fn processes_of(main: Process) -> Vec<Process> {
    let [mounts, pids] = ["mnt", "pid"].map(|kind| namespace(main.pid, kind));
    let shares_pids = !is_init(main.pid) && mounts.is_some() && main.is_alive();
    // A daemon then goes to an init outside the container.
    let is_orphan = |stat: &Stat| {
        namespace(stat.process.pid, "mnt") == mounts
            && has_parent_outside(stat)
            && namespace(stat.parent, "pid") == pids
    };
    let is_root = |stat: &Stat| stat.process == main || shares_pids && is_orphan(stat);
    let mut processes = process_tree::select(&process_tree::all_with_resources(), is_root);
    processes.sort_by_key(|process| (*process != main, process.start_ticks, process.pid));
    processes
}

fn arguments_of(pid: u32) -> Vec<String> {
    read(pid, "cmdline").split_terminator('\0').map(Into::into).collect()
}

/// Returns none for a process that has gone.
pub(super) fn mounts_of(pid: u32) -> Vec<Mount> {
    procfs::mounts(pid).unwrap_or_default()
}
