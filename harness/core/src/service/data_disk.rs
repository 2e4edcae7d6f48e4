//! The file system that deposed gives to the data on a real host, for the faults that need one.

use std::num::NonZeroU16;

pub use deposed_agent::deployment::DATA_ROOT;
use deposed_agent::deployment::{MakeDataDisk, RemoveDataDisk};

use super::error::SystemError;
use crate::Remote;

/// Makes [`DATA_ROOT`] a file system of its own, unless it is one. Its size is `gib`, or else a quarter of
/// the free space up to 4 GiB. Returns the reason if the node does not allow that.
///
/// # Errors
/// If the node is unreachable.
pub async fn make(
    remote: &dyn Remote,
    gib: Option<NonZeroU16>,
) -> Result<Option<String>, SystemError> {
    Ok(remote.ask(MakeDataDisk { mib: gib.map(|gib| u64::from(gib.get()) << 10) }).await?)
}

/// Removes the file system that [`make`] made, unless a store still has its data there.
///
/// # Errors
/// If the node is unreachable.
pub async fn remove(remote: &dyn Remote) -> Result<(), SystemError> {
    Ok(remote.ask(RemoveDataDisk).await?)
}
