//! The lease that limits how long faults stay active without contact from the controller.

use std::path::PathBuf;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use crate::sys::files;
use crate::{AgentError, Result, StateDir};

/// An expiry time in a file. It uses `CLOCK_BOOTTIME`, which clock jumps do not affect.
#[derive(Debug, Clone)]
pub struct Lease {
    path: PathBuf,
}

impl Lease {
    /// The lease of a node.
    pub fn new(state: &StateDir) -> Self {
        Self { path: state.volatile().join("lease") }
    }

    /// Sets the expiry to `ttl` from now.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn renew(&self, ttl: Duration) -> Result<()> {
        let until = (uptime()? + ttl).as_millis();
        files::save(&self.path, &until)
    }

    /// Expires the lease now.
    ///
    /// # Errors
    /// If the file cannot be removed.
    pub fn end(&self) -> Result<()> {
        files::remove(&self.path)
    }

    /// Returns the remaining time, which is zero if there is no lease.
    ///
    /// # Errors
    /// If the clock cannot be read.
    pub fn left(&self) -> Result<Duration> {
        let until = files::read_json(&self.path).unwrap_or(0);
        Ok(Duration::from_millis(until).saturating_sub(uptime()?))
    }
}

/// The boot-time clock.
pub(crate) fn uptime() -> Result<Duration> {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME)
        .map_err(|errno| AgentError::new("read the boot-time clock", errno))?;
    Ok(Duration::from(now))
}
