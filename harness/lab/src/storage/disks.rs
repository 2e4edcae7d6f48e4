//! A machine's root and data disks: ext4 images in sparse, unlinked files.

use std::fs::OpenOptions;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::error::{Context, LabError};
use crate::packages::program;
use crate::spec::LabSpec;
use crate::storage::loop_device::LoopDevice;

/// The timeout for the kernel to release a dead node's mounts. It first writes their dirty pages, behind
/// all other writes of the machine.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(45);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The two disks of a machine, held open so that they survive reboots.
#[derive(Debug)]
pub(crate) struct Disks {
    pub(crate) root: LoopDevice,
    pub(crate) data: LoopDevice,
}

impl Disks {
    pub(crate) fn make(spec: &LabSpec) -> Result<Disks, LabError> {
        Ok(Disks {
            root: make_disk(&spec.image_directory, spec.root_mib, "^has_journal")?,
            // It needs a journal to recover from a power loss.
            data: make_disk(&spec.image_directory, spec.data_mib, "has_journal")?,
        })
    }

    /// Waits until neither is mounted anywhere. A file system outlives the processes that used it by a moment.
    pub(crate) fn wait_free(&self) -> Result<(), LabError> {
        let end = Instant::now() + UNMOUNT_TIMEOUT;
        for device in [&self.root.path, &self.data.path] {
            // A block device that is mounted cannot be opened exclusively.
            let open = || OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(device);
            while let Err(error) = open() {
                if Instant::now() > end {
                    return Err(LabError::path("wait for the unmount of", device, error));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }
}

/// Creates and attaches a disk with some `features` of ext4(5). It is ext4 rather than tmpfs so that fsync and a
/// full disk behave realistically.
fn make_disk(directory: &Path, size_mib: u64, features: &str) -> Result<LoopDevice, LabError> {
    let image = tempfile::tempfile_in(directory).context_at("make a disk image in", directory)?;
    image.set_len(size_mib << 20).context_at("size a disk image in", directory)?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), image.as_raw_fd());
    // The file is all zeros already: there is nothing to discard and no table to clear.
    let output = Command::new(program("mkfs.ext4")?)
        .args(["-q", "-F", "-m", "0", "-O", features])
        .args(["-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", &path])
        .output()
        .context("run mkfs.ext4")?;
    if !output.status.success() {
        return Err(LabError::command(&format!("mkfs.ext4 ({})", output.status), &output.stderr));
    }
    LoopDevice::attach(&image)
}
