//! A machine's root and data disks.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error::LabError;
use crate::spec::LabSpec;
use crate::storage::image::{Journal, make_disk};
use crate::storage::loop_device::LoopDevice;

/// The timeout for the kernel to release a dead node's mounts. It first writes their dirty pages, behind
/// all other writes of the machine.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(45);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The two disks of a machine, held open so that they survive reboots.
#[derive(Debug)]
pub(crate) struct Disks {
    root: LoopDevice,
    data: LoopDevice,
}

impl Disks {
    pub(crate) fn make(spec: &LabSpec) -> Result<Disks, LabError> {
        Ok(Disks {
            root: make_disk(&spec.image_directory, spec.root_mib, Journal::No)?,
            data: make_disk(&spec.image_directory, spec.data_mib, Journal::Yes)?,
        })
    }

    pub(crate) fn root(&self) -> &Path {
        self.root.path()
    }

    pub(crate) fn data(&self) -> &Path {
        self.data.path()
    }

    /// Waits until neither is mounted anywhere. A file system outlives the processes that used it by a moment.
    pub(crate) fn wait_free(&self) -> Result<(), LabError> {
        let end = Instant::now() + UNMOUNT_TIMEOUT;
        for device in [self.root(), self.data()] {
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
