//! The container of a member on this host, and the threads that act for it.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};

use super::network::{self, Network};
use super::search::{self, Search};
use super::{ContainerId, Member};
use crate::sys::{files, rooted};
use crate::{AgentError, Process, Result};

thread_local! {
    static OF_THREAD: RefCell<Option<Container>> = const { RefCell::new(None) };
}
static OF_PROCESS: OnceLock<Container> = OnceLock::new();

/// A member's container, which need not be running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    pub(crate) member: Member,
    /// The directory of its state, which a reboot empties.
    pub(crate) directory: PathBuf,
}

/// The container when it was last found running.
#[derive(Serialize, Deserialize)]
struct Sighting {
    main: Process,
    network: Network,
}

impl Container {
    /// Returns the container that the calling thread acts for, unless it acts for the host.
    pub(crate) fn current() -> Option<Self> {
        OF_THREAD.with_borrow(Clone::clone).or_else(|| OF_PROCESS.get().cloned())
    }

    /// Makes this the [current](Self::current) container of all threads. They stay in the host's network.
    pub(crate) fn adopt(self) {
        let _ = OF_PROCESS.set(self);
    }

    /// Does some work in a thread that acts for the container, in its network namespace. If it has none at
    /// present, the thread gets an empty one, where it can harm nobody.
    pub(crate) fn act<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        in_thread(|| {
            network::enter(self.network())
                .map_err(|error| self.error("enter the network of", error))?;
            OF_THREAD.set(Some(self.clone()));
            work()
        })
    }

    pub(crate) const fn id(&self) -> &ContainerId {
        &self.member.container
    }

    pub(crate) fn error(&self, verb: &str, reason: impl std::fmt::Display) -> AgentError {
        AgentError::new(format!("{verb} {}", self.member.name), reason)
    }

    fn last_sighting(&self) -> Option<Sighting> {
        files::read_json(&self.directory.join("sighting"))
    }

    /// Returns the process with which the container lives and dies.
    pub(crate) fn main(&self) -> Option<Process> {
        let known = self.last_sighting().map(|sighting| sighting.main);
        if known.is_some_and(Process::is_alive) {
            return known;
        }
        let main = Search::new(self.id()).look()?;
        if let Some(network) = Network::of(main)
            && let Ok(_lock) = files::lock(&self.directory.join("sighting.lock"))
        {
            // Without the record the container has no network, and faults on that are refused.
            let _ = files::save(&self.directory.join("sighting"), &Sighting { main, network });
        }
        Some(main)
    }

    /// Lists the container's processes, the main one first. Those of probes and of `exec` are left out.
    pub(crate) fn processes(&self) -> Vec<Process> {
        // A main process whose first thread has exited holds its files and ports until the others have.
        let main = self.main().or_else(|| Some(self.last_sighting()?.main));
        main.map(search::processes_of).unwrap_or_default()
    }

    fn network(&self) -> Option<std::fs::File> {
        self.main();
        self.last_sighting()?.network.open()
    }

    /// Returns whether it has a network namespace. A pod keeps its own between two starts of a container.
    pub(crate) fn has_network(&self) -> bool {
        self.network().is_some()
    }

    /// Returns a path of the host that leads to the container's root directory.
    fn root(&self) -> io::Result<PathBuf> {
        let main = self.main().ok_or_else(not_running)?;
        Ok(format!("/proc/{}/root/.", main.pid).into())
    }

    /// Does some work in a thread whose root directory is the container's, so that no link leads to the host.
    pub(crate) fn with_files<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        let root = self.root()?;
        in_thread(|| {
            unshare(CloneFlags::CLONE_FS)?;
            std::os::unix::fs::chroot(root)?;
            std::env::set_current_dir("/")?;
            work()
        })
    }
}

pub(super) fn not_running() -> io::Error {
    io::Error::other("the container is not running")
}

pub(super) fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Does some work on the store's files, which are those of the [current](Container::current) container if
/// there is one. The host's `/proc` is then out of reach.
pub(crate) fn with_store_files<T: Send>(
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    match Container::current() {
        Some(container) => container.with_files(work),
        None => work(),
    }
}

/// Resolves the links in a path of the store, as far as that is possible.
pub(crate) fn real_store_path(path: &Path) -> PathBuf {
    let real = match Container::current() {
        Some(container) => container.root().and_then(|root| rooted::resolve(&root, path)),
        None => path.canonicalize(),
    };
    real.unwrap_or_else(|_| path.into())
}
