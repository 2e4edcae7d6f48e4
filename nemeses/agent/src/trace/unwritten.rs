//! The data that a failed sync loses.
//!
//! Linux marks pages clean when their writeback fails, so a second sync succeeds without writing them,
//! and they may be evicted at any time. The file then has what its disk has. That is known only for
//! blocks that were never written to the disk: they read as zeros. So only those are lost here.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

use nix::fcntl::{FallocateFlags, FcntlArg, OFlag, fallocate, fcntl};

use crate::sys::procfs::{self, status_field};
use crate::sys::ptrace::{self, SyscallStop, Tid};

/// The request and the flags `FIEMAP_EXTENT_DELALLOC | FIEMAP_EXTENT_UNWRITTEN` of `linux/fiemap.h`.
const FS_IOC_FIEMAP: u32 = 0xC020_660B;
const NOT_ON_DISK: u64 = 0x4 | 0x800;

/// The blocks of a file whose contents, if they have any, are only in memory.
pub(super) struct Unwritten {
    file: File,
    blocks: Vec<Range<u64>>,
}

impl Unwritten {
    /// Finds those of the file that a thread is about to sync. `threads` are all of the store's.
    ///
    /// Returns `None` if there are none, or if the store has another descriptor of the file: the
    /// kernel would report the error to that one too, and a correct store may rely on it.
    pub(super) fn of(tid: Tid, entry: SyscallStop, threads: &[Tid]) -> Option<Self> {
        let SyscallStop::Entry { number, arguments: [fd, ..] } = entry else { return None };
        if ![libc::SYS_fsync, libc::SYS_fdatasync].contains(&(number as libc::c_long)) {
            return None;
        }
        let own = ptrace::duplicate_descriptor(tid, fd).ok()?;
        let flags = OFlag::from_bits_retain(fcntl(&own, FcntlArg::F_GETFL).ok()?);
        // Direct writes report their own errors.
        if flags.contains(OFlag::O_DIRECT) || descriptors(&own.metadata().ok()?, threads) != 1 {
            return None;
        }
        let file = File::options().write(true).open(format!("/proc/{tid}/fd/{fd}")).ok()?;
        let mut blocks = Vec::new();
        let mut from = 0;
        while let Some((extent, flags)) = next_extent(&file, from) {
            from = extent.end;
            if flags & NOT_ON_DISK != 0 {
                blocks.push(extent);
            }
        }
        (!blocks.is_empty()).then_some(Self { file, blocks })
    }

    /// Replaces the blocks by zeros. The file keeps its length.
    pub(super) fn lose(&self) -> io::Result<()> {
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        for Range { start, end } in &self.blocks {
            fallocate(&self.file, mode, *start as _, (end - start) as _)?;
        }
        Ok(())
    }
}

/// Counts the descriptors of a file in the processes of some threads.
fn descriptors(file: &fs::Metadata, threads: &[Tid]) -> usize {
    let pids = threads.iter().filter_map(|tid| status_field(tid, "Tgid"));
    let opened =
        BTreeSet::from_iter(pids).into_iter().flat_map(procfs::descriptors).flat_map(fs::metadata);
    opened.filter(|other| (other.dev(), other.ino()) == (file.dev(), file.ino())).count()
}

/// Returns the bytes and the flags of the first extent of a file that ends after `from`.
fn next_extent(file: &File, from: u64) -> Option<(Range<u64>, u64)> {
    // A `struct fiemap` of four words with room for one extent of seven, in little-endian order.
    let mut words = [0_u64; 11];
    (words[0], words[1], words[3]) = (from, u64::MAX - from, 1);
    #[expect(unsafe_code, reason = "no library that the agent uses wraps FIEMAP")]
    // SAFETY: the kernel writes the header and at most one extent, which `words` has room for.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP as _, words.as_mut_ptr()) };
    let [_, _, found, _, start, _, length, _, _, flags, _] = words;
    (result == 0 && found != 0).then(|| (start..start + length, flags))
}
