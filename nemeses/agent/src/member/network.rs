//! The network namespace of a container.
//!
//! A namespace belongs to a thread, and passes to the threads and programs that it starts. The first thread of
//! every agent stays in the host's.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::sched::{CloneFlags, setns, unshare};
use serde::{Deserialize, Serialize};

use super::container::{Container, in_thread};
use super::search::mounts_of;
use crate::sys::process_tree;
use crate::sys::procfs::namespace;
use crate::{AgentError, Process, Result};

/// The ways to a namespace. Its number alone is none, since the kernel gives that to the next one.
#[derive(Serialize, Deserialize)]
pub(super) struct Network {
    inode: u64,
    /// The container's main process, and the oldest in the namespace, which is that of a pod's sandbox.
    processes: Vec<Process>,
    /// The places at which the runtime has mounted it, under random names. CRI-O has no process for a sandbox.
    mounts: Vec<PathBuf>,
}

impl Network {
    pub(super) fn of(main: Process) -> Option<Self> {
        let inode = namespace(main.pid, "net")?;
        let mut inside = process_tree::all_processes();
        inside.retain(|process| namespace(process.pid, "net") == Some(inode));
        let oldest = inside.into_iter().min_by_key(|process| (process.start_ticks, process.pid))?;
        let mut mounts = mounts_of(std::process::id());
        mounts.retain(|mount| mount.root == format!("net:[{inode}]"));
        let mounts = mounts.into_iter().map(|mount| mount.point).collect();
        main.is_alive().then(|| Self { inode, processes: vec![main, oldest], mounts })
    }

    /// Opens the namespace, unless it is gone.
    pub(super) fn open(&self) -> Option<File> {
        let of_process = |process: &Process| {
            File::open(format!("/proc/{}/ns/net", process.pid)).ok().filter(|_| process.is_alive())
        };
        let mounted = self.mounts.iter().flat_map(File::open);
        let mut candidates = self.processes.iter().filter_map(of_process).chain(mounted);
        candidates.find(|file| file.metadata().is_ok_and(|found| found.ino() == self.inode))
    }
}

/// Moves the calling thread into a namespace, or else into a new one.
pub(super) fn enter(namespace: Option<File>) -> io::Result<()> {
    match namespace {
        Some(namespace) => Ok(setns(namespace, CloneFlags::CLONE_NEWNET)?),
        None => Ok(unshare(CloneFlags::CLONE_NEWNET)?),
    }
}

/// Returns the number of the calling thread's namespace, unless that is the host's.
pub(crate) fn entered_network() -> Option<u64> {
    let own = fs::metadata("/proc/thread-self/ns/net").ok()?.ino();
    (Some(own) != namespace(std::process::id(), "net")).then_some(own)
}

/// Does some work in the host's namespace.
pub(crate) fn in_host_network<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    if Container::current().is_none() {
        return work();
    }
    in_thread(|| {
        let entered = File::open("/proc/self/ns/net").and_then(|host| enter(Some(host)));
        entered.map_err(|error| AgentError::new("enter the host's network", error))?;
        work()
    })
}
