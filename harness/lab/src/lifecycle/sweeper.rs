//! A helper process that removes a lab's cgroups after the lab has exited or crashed.
//!
//! The kernel releases everything else, but empty cgroups persist. The sweeper removes each node's
//! cgroup v2 subtree, which includes the groups of its services.

use std::fs;
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use deposed_agent::procfs;
use nix::unistd::setsid;
use serde::{Deserialize, Serialize};

use crate::error::{Context, LabError};
use crate::process::Process;

use crate::node::cgroup;
use crate::node::pid_namespace::PidNamespace;

/// The first argument that makes the program run as the sweeper.
pub(crate) const ARGUMENT: &str = "lab-sweeper";

/// The timeout for the lab's processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A resource that the lab registers with the sweeper.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Resource {
    /// A node's cgroup.
    Group(PathBuf),
    /// The pid of a node's init process.
    Init(i32),
}

/// A handle to the sweeper, which starts cleaning up when its stdin closes.
#[derive(Debug)]
pub(crate) struct Sweeper {
    process: Child,
    stdin: Mutex<Option<ChildStdin>>,
}

impl Sweeper {
    pub(crate) fn start(program: &Path) -> Result<Sweeper, LabError> {
        let mut process = Command::new(program)
            .arg(ARGUMENT)
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context_at("start the sweeper", program)?;
        let stdin = Mutex::new(process.stdin.take());
        Ok(Sweeper { process, stdin })
    }

    /// Identifies the sweeper, which exits when nothing is left of its lab.
    pub(crate) fn process(&self) -> Option<Process> {
        Process::of(self.process.id() as i32)
    }

    /// Returns the name of a node's cgroup, which identifies the sweeper that is to remove it.
    pub(crate) fn group_name(&self, node: &str) -> String {
        let pid = self.process.id();
        let start = self.process().map_or(0, |process| process.start);
        format!("{}{pid}-{start}-{node}", group_prefix())
    }

    pub(crate) fn register(&self, resource: &Resource) {
        let line = serde_json::to_string(resource).unwrap_or_default() + "\n";
        let mut stdin = self.stdin.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stdin) = stdin.as_mut() {
            // If the sweeper was killed, the next lab's sweeper removes the cgroup.
            let _ = stdin.write_all(line.as_bytes());
        }
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        *self.stdin.lock().unwrap_or_else(PoisonError::into_inner) = None;
        // The sweeper has its own timeout.
        let _ = self.process.wait();
    }
}

/// Runs the sweeper process.
pub(crate) fn main() -> ! {
    // Detach from the terminal, whose signals may be what ends the lab.
    let _ = setsid();
    let mut groups = Vec::new();
    let mut namespaces = Vec::new();
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(Resource::Group(dir)) => groups.push(dir),
            // A node that has already exited has had no faults.
            Ok(Resource::Init(pid)) => namespaces.extend(PidNamespace::of(pid).ok()),
            Err(_) => {}
        }
    }
    if let Some(parent) = groups.first().and_then(|group| group.parent()) {
        remove_abandoned(parent);
    }
    let end = Instant::now() + EXIT_TIMEOUT;
    while Instant::now() < end {
        // Check processes first: once they are gone, no new cgroup can appear.
        let gone = namespaces.iter().all(|namespace| namespace.processes().is_empty());
        let left = groups.iter().filter(|dir| cgroup::remove_tree(dir).is_err()).count();
        if gone && left == 0 {
            std::process::exit(0);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    std::process::exit(1)
}

/// Returns the prefix of the cgroups of labs in this PID namespace. Containers and batch jobs may
/// share a parent cgroup, but cannot see whether each other's sweepers are alive.
fn group_prefix() -> String {
    let namespace = procfs::namespace("self", "pid").unwrap_or(0);
    format!("deposed.lab-{namespace}-")
}

/// Removes the empty cgroups of labs whose sweeper was killed along with them.
fn remove_abandoned(parent: &Path) {
    let prefix = group_prefix();
    let is_abandoned = |name: &str| {
        let mut fields = name.strip_prefix(&prefix)?.split('-');
        let (pid, start): (i32, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        Some(Process::of(pid).is_none_or(|sweeper| sweeper.start != start))
    };
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if is_abandoned(&entry.file_name().to_string_lossy()) == Some(true) {
            let _ = cgroup::remove_tree(&entry.path());
        }
    }
}
