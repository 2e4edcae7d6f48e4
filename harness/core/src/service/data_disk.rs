//! The file system that deposed gives to the data on a real host, for the faults that need one.

use std::num::NonZeroU16;
use std::time::Duration;

use super::error::{SystemError, run_step};
use crate::{Command, Remote};

/// The directory at which it is mounted, and which holds the data of a store by default.
pub const DATA_ROOT: &str = "/var/lib/deposed";

pub(super) const SCRIPT: &str = include_str!("scripts/data_disk.sh");
const TIMEOUT: Duration = Duration::from_secs(120);

/// Makes [`DATA_ROOT`] a file system of its own, unless it is one. Its size is `gib`, or else a quarter of
/// the free space up to 4 GiB. Returns the reason if the node does not allow that.
///
/// # Errors
/// If the node is unreachable.
pub async fn make(
    remote: &dyn Remote,
    gib: Option<NonZeroU16>,
) -> Result<Option<String>, SystemError> {
    let mib = gib.map(|gib| (u32::from(gib.get()) << 10).to_string()).unwrap_or_default();
    let obstacle =
        run(remote, "make a disk for the data", &format!("make_data_disk {mib}")).await?;
    Ok(Some(obstacle).filter(|obstacle| !obstacle.is_empty()))
}

/// Removes the file system that [`make`] made, unless a store still has its data there.
///
/// # Errors
/// If the node is unreachable.
pub async fn remove(remote: &dyn Remote) -> Result<(), SystemError> {
    run(remote, "remove the disk for the data", "remove_data_disk").await.map(drop)
}

async fn run(remote: &dyn Remote, step: &str, call: &str) -> Result<String, SystemError> {
    let script = format!("PATH=$PATH:/usr/sbin:/sbin\n{SCRIPT}\n{call}");
    run_step(remote, step, Command::new(script).idempotent().deadline(TIMEOUT)).await
}
