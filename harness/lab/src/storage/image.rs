//! Creation of ext4 images in sparse, unlinked files.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;

use crate::error::LabError;
use crate::packages::program;
use crate::storage::loop_device::LoopDevice;

/// Whether a file system has a journal, which it needs to recover from a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Journal {
    Yes,
    No,
}

/// Creates and attaches a disk. It is ext4 rather than tmpfs so that fsync and a full disk behave
/// realistically.
pub(crate) fn make_disk(
    directory: &Path,
    size_mib: u64,
    journal: Journal,
) -> Result<LoopDevice, LabError> {
    let file = tempfile::tempfile_in(directory)
        .map_err(|error| LabError::path("make a disk image in", directory, error))?;
    file.set_len(size_mib << 20)
        .map_err(|error| LabError::path("size a disk image in", directory, error))?;
    format(&file, journal)?;
    LoopDevice::attach(&file)
}

fn format(image: &File, journal: Journal) -> Result<(), LabError> {
    let path = format!("/proc/{}/fd/{}", std::process::id(), image.as_raw_fd());
    let features = match journal {
        Journal::Yes => "has_journal",
        Journal::No => "^has_journal",
    };
    // The file is all zeros already: there is nothing to discard and no table to clear.
    let output = Command::new(program("mkfs.ext4")?)
        .args(["-q", "-F", "-m", "0", "-O", features])
        .args(["-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", &path])
        .output()
        .map_err(|error| LabError::io("run mkfs.ext4", error))?;
    if output.status.success() {
        return Ok(());
    }
    Err(LabError::command(&format!("mkfs.ext4 ({})", output.status), &output.stderr))
}
