//! The watchdog process, which undoes all faults when the lease expires.
//!
//! It runs in its own session, so it survives the SSH connection and the agent. The agent restarts
//! it if necessary before each injection and at each lease renewal.

use std::fs::File;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::setsid;

use crate::{AgentError, Journal, Lease, Result, StateDir};

/// The longest sleep between checks, since the lease may be shortened meanwhile.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before retrying a failed undo.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The time to wait for the singleton lock, which [`ensure_watchdog`] holds briefly to test it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until the lease has expired and all faults are undone. Returns early if another watchdog is
/// running.
///
/// # Errors
/// If a lock cannot be taken.
pub fn run_watchdog(state: &StateDir) -> Result<()> {
    // Fails only for the leader of a group, which a spawned process is not.
    let _ = setsid();
    // Protect the watchdog from the OOM killer, where permitted.
    let _ = std::fs::write("/proc/self/oom_score_adj", "-1000");
    let end = Instant::now() + LOCK_TIMEOUT;
    let lock = loop {
        match try_lock(state)? {
            Some(lock) => break lock,
            None if Instant::now() > end => return Ok(()),
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    };
    let lease = Lease::new(state);
    loop {
        let left = lease.left().unwrap_or_default();
        if !left.is_zero() {
            std::thread::sleep(left.min(POLL_INTERVAL));
            continue;
        }
        let journal = Journal::lock(state)?;
        if !lease.left().unwrap_or_default().is_zero() {
            continue;
        }
        if journal.undo_all().is_ok() {
            // Unlock while still holding the journal, under which the agent checks for a watchdog.
            drop(lock);
            return Ok(());
        }
        drop(journal);
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Starts a watchdog unless one is running.
pub(crate) fn ensure_watchdog(journal: &Journal) -> Result<()> {
    let state = journal.state();
    if has_watchdog(state)? {
        return Ok(());
    }
    state.spawn_agent(&["watchdog"]).map(drop)
}

pub(crate) fn has_watchdog(state: &StateDir) -> Result<bool> {
    Ok(try_lock(state)?.is_none())
}

/// Takes the lock that a watchdog holds for its lifetime, if it is free.
fn try_lock(state: &StateDir) -> Result<Option<Flock<File>>> {
    let path = state.volatile().join("watchdog");
    let failed = |error: std::io::Error| AgentError::new(format!("lock {}", path.display()), error);
    std::fs::create_dir_all(state.volatile()).map_err(failed)?;
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    match Flock::lock(file.map_err(failed)?, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => Ok(Some(lock)),
        Err((_, Errno::EWOULDBLOCK)) => Ok(None),
        Err((_, errno)) => Err(failed(errno.into())),
    }
}
