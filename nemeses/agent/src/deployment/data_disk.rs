//! A file system of its own for [`DATA_ROOT`], on a host that has none there.
//!
//! Faults can fill it and cut its power without touching anything else. It is a loop device, as in a lab.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use serde::{Deserialize, Serialize};

use super::id::RECORDS_DIR;
use super::record::directories::OwnedDirectory;
use super::record::{self, Record};
use crate::session::Session;
use crate::sys::machine::{DiskSpace, is_mount_point};
use crate::sys::tool::Tool;
use crate::sys::{files, procfs};
use crate::{AgentError, Request, Result};

/// The directory that holds the data of a store by default.
pub const DATA_ROOT: &str = "/var/lib/deposed";
const IMAGE: &str = "/var/lib/deposed-state/data-disk.img";
const UNFINISHED_IMAGE: &str = "/var/lib/deposed-state/data-disk.img.new";
/// The bounds of the size that is chosen by default, in MiB.
const SIZE_MIN: u64 = 256;
const SIZE_MAX: u64 = 4096;

/// Mounts the disk if there is one, as is needed after a reboot.
pub(super) fn mount() -> Result<()> {
    if !Path::new(IMAGE).exists() || is_mount_point(DATA_ROOT.as_ref()) {
        return Ok(());
    }
    // By default ext4 flushes a file that replaces another, which would hide a missing fsync.
    let options = "loop,noatime,noinit_itable,noauto_da_alloc";
    Tool::new("mount").args(["-o", options, IMAGE, DATA_ROOT]).run().map(drop)
}

fn lock() -> Result<files::Lock> {
    files::lock("/run/deposed/data-disk.lock".as_ref())
}

/// Returns whether [`DATA_ROOT`] has, or may have, a file that is not deposed's own.
fn holds_files() -> bool {
    let mut has_any = false;
    let walked = files::walk(DATA_ROOT.as_ref(), &mut |path, found| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        has_any |= !found.is_dir() && !name.starts_with(".deposed");
        Ok(())
    });
    has_any || walked.is_err()
}

/// Makes [`DATA_ROOT`] a file system of its own, unless it is one.
#[derive(Debug, Serialize, Deserialize)]
pub struct MakeDataDisk {
    /// Its size in MiB. The default is a quarter of the free space, up to 4 GiB.
    pub mib: Option<u64>,
}

impl Request for MakeDataDisk {
    /// The reason, if the node does not allow it.
    type Reply = Option<String>;
    const TIME_LIMIT: Duration = record::TIME_LIMIT;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Option<String>> {
        if is_mount_point(DATA_ROOT.as_ref()) {
            return Ok(None);
        }
        let _lock = lock()?;
        for directory in [DATA_ROOT, RECORDS_DIR] {
            fs::create_dir_all(directory).map_err(AgentError::at("create", directory.as_ref()))?;
        }
        if Path::new(IMAGE).exists() {
            return Ok(mount().err().map(|error| error.to_string()));
        }
        let mib = match self.choose_size() {
            Ok(mib) => mib,
            Err(obstacle) => return Ok(Some(obstacle)),
        };
        let Err(error) = format(mib).and_then(|()| mount()) else { return Ok(None) };
        remove_images()?;
        Ok(Some(error.to_string()))
    }
}

impl MakeDataDisk {
    fn choose_size(&self) -> std::result::Result<u64, String> {
        let root = Path::new(DATA_ROOT);
        let mounts = procfs::mounts("self").map_err(|error| error.to_string())?;
        if root.is_symlink()
            || mounts.iter().any(|mount| mount.point.starts_with(root))
            || holds_files()
        {
            return Err(format!("{DATA_ROOT} is in use"));
        }
        let free = DiskSpace::free_bytes_at(RECORDS_DIR.as_ref()).unwrap_or(0) >> 20;
        let size = self.mib.unwrap_or((free / 4).min(SIZE_MAX));
        if size < SIZE_MIN || free < 2 * size {
            return Err(format!("only {free} MiB are free in /var/lib"));
        }
        if !Tool::new("losetup").args(["-f"]).succeeds() {
            return Err("the node has no loop devices".into());
        }
        Ok(size)
    }
}

fn format(mib: u64) -> Result<()> {
    let unfinished = Path::new(UNFINISHED_IMAGE);
    // The space is taken at once, since a disk that runs out of it later would lose synced data.
    let allocate = || {
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(unfinished)?;
        Ok(fallocate(&file, FallocateFlags::empty(), 0, (mib << 20).cast_signed())?)
    };
    allocate().map_err(AgentError::at::<std::io::Error>("allocate", unfinished))?;
    let options = ["-q", "-F", "-m", "0", "-E", "nodiscard,lazy_journal_init=1", UNFINISHED_IMAGE];
    Tool::new("mkfs.ext4").args(options).run()?;
    files::sync(unfinished)?;
    fs::rename(unfinished, IMAGE).map_err(AgentError::at("rename", unfinished))?;
    files::sync(RECORDS_DIR.as_ref())
}

fn remove_images() -> Result<()> {
    [IMAGE, UNFINISHED_IMAGE].into_iter().try_for_each(|image| files::remove(image.as_ref()))
}

/// Removes the disk that [`MakeDataDisk`] made, unless a store still has its data there, or it may hold
/// any other file.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemoveDataDisk;

impl Request for RemoveDataDisk {
    type Reply = ();
    const TIME_LIMIT: Duration = record::TIME_LIMIT;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<()> {
        let _lock = lock()?;
        let mut data =
            Record::all().into_iter().flat_map(|record| OwnedDirectory::all_data(&record));
        if data.any(|(_, directory)| directory.is_below_data_root()) {
            return Ok(());
        }
        if Path::new(IMAGE).exists() {
            mount()?;
            // Otherwise what is mounted there is somebody else's.
            let is_attached = !Tool::new("losetup").args(["-j", IMAGE]).run()?.is_empty();
            if !is_attached || holds_files() || !Tool::new("umount").args([DATA_ROOT]).succeeds() {
                return Ok(());
            }
        }
        remove_images()
    }
}
