//! The private network namespace that holds a lab's bridge and controller.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::error::{Context, LabError, require_root};

/// The mount point of each hub's private tmpfs.
pub(crate) const PRIVATE_DIRECTORY: &str = "/run/deposed/private";

/// Proof that this thread has entered a private network namespace with no outside link.
///
/// The hub also has a mount namespace, for a temporary directory that vanishes with the process.
#[derive(Debug)]
pub struct Hub(());

impl Hub {
    /// Moves this thread into new network and mount namespaces. Threads that already exist stay
    /// outside and cannot reach the nodes.
    ///
    /// # Errors
    /// Without root, or if namespaces or mounts are not permitted,
    /// as in an unprivileged container.
    pub fn enter() -> Result<Hub, LabError> {
        require_root()?;
        fs::create_dir_all(PRIVATE_DIRECTORY).context_at("create", PRIVATE_DIRECTORY)?;
        isolate(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)?;
        // Slave, not private: what the host mounts later is still seen here, but not the other way round.
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)
            .context("make mounts private")?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(Some("deposed"), PRIVATE_DIRECTORY, Some("tmpfs"), flags, Some("mode=0700,size=64m"))
            .context_at("mount a tmpfs at", PRIVATE_DIRECTORY)?;
        Ok(Hub(()))
    }

    /// A directory that only this process and its children see, and that ends with it.
    pub(crate) fn private_directory(&self) -> PathBuf {
        Path::new(PRIVATE_DIRECTORY).into()
    }
}

/// Gives this thread (or its future children, for the process namespace) new namespaces.
pub(crate) fn isolate(namespaces: CloneFlags) -> Result<(), LabError> {
    use nix::errno::Errno;
    unshare(namespaces).map_err(|errno| {
        let fix = match errno {
            Errno::EPERM => "root here lacks CAP_SYS_ADMIN (in a container, run it privileged)",
            Errno::EINVAL => {
                "use a kernel with CONFIG_NET_NS, CONFIG_UTS_NS, CONFIG_IPC_NS and CONFIG_PID_NS"
            }
            Errno::ENOSPC | Errno::EUSERS => "raise the limits in /proc/sys/user/max_*_namespaces",
            other => return LabError::io("create namespaces", other),
        };
        LabError::Failed(format!("not allowed to create namespaces: {fix}"))
    })
}
