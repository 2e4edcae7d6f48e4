//! The core dumps of a service that deposed starts itself.
//!
//! Where they go is the kernel's `core_pattern`, a setting of the whole machine that deposed leaves
//! alone. By default that is the working directory, and so the data directory.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::Service;
use crate::sys::machine::DiskSpace;
use crate::sys::tool::copy;
use crate::sys::{files, procfs};
use crate::{AgentError, Result};

/// The largest dump, in bytes and as a part of the free space, which the store needs more.
const BYTES_MAX: u64 = 1 << 30;
const PARTS_OF_FREE_SPACE: u64 = 4;
/// The number of dumps that a service keeps: its first ones, and its last.
const KEPT_MAX: usize = 3;

/// Returns the `core_pattern`, if it sends dumps to a program or to a directory of its own.
pub(in crate::deployment) fn place_of_machine() -> Option<String> {
    Some(procfs::kernel_setting("core_pattern"))
        .filter(|pattern| pattern.starts_with(['|', '/', '@']))
}

/// Raises this process's limit on the size of a dump, if that will be written into the data directory.
pub(super) fn allow(service: &Service) {
    let free_bytes = service.data().and_then(|data| DiskSpace::free_bytes_at(data));
    if let Some(free_bytes) = free_bytes.filter(|_| place_of_machine().is_none())
        && let Ok((_, hard)) = getrlimit(Resource::RLIMIT_CORE)
    {
        let limit = (free_bytes / PARTS_OF_FREE_SPACE).min(BYTES_MAX).min(hard);
        let _ = setrlimit(Resource::RLIMIT_CORE, limit, hard);
    }
}

/// Returns whether a file is an ELF file of the type `ET_CORE`.
fn is_dump(path: &Path) -> bool {
    let mut header = [0; 18];
    let is_read = File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok();
    is_read && header.starts_with(b"\x7fELF") && header[16..] == 4_u16.to_ne_bytes()
}

/// Moves the dumps from the data directory into the record, where neither the store nor a fault finds them.
pub(super) fn move_out_of_data(service: &Service) -> Result<()> {
    if service.is_attached() || service.data().is_none() {
        return Ok(());
    }
    let data = service.owned_data()?;
    let mut dumps = Vec::new();
    let walked = files::walk(&data, &mut |path, found| {
        dumps.extend((found.is_file() && is_dump(path)).then(|| path.to_owned()));
        Ok(())
    });
    walked.map_err(AgentError::at("search", &data))?;
    let directory = service.record_file("cores");
    for dump in dumps {
        fs::create_dir_all(&directory).map_err(AgentError::at("create", &directory))?;
        let number = (files::entries(&directory).len() + 1).min(KEPT_MAX);
        copy(&dump, &directory.join(number.to_string()))?;
        files::remove(&dump)?;
    }
    Ok(())
}

/// Lists the service's dumps, the oldest first. That includes those of processes other than the main one.
pub(in crate::deployment) fn collect(service: &Service) -> Result<Vec<PathBuf>> {
    move_out_of_data(service)?;
    Ok(files::entries(&service.record_file("cores")))
}
