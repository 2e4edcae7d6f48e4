//! Changing the outcome of one system call: it fails, or it writes only a part of its data.
//!
//! The tracer writes that part itself, through the thread's own descriptor, and the thread's call is
//! skipped. That treats all kinds of write alike, and leaves no argument that must be restored.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::{fmt, io};

use fastrand::Rng;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::unwritten::Unwritten;
use super::{Call, CallFailure};
use crate::sys::ptrace::{self, SyscallStop, Tid};

/// The sizes of the units that disks write atomically, in bytes.
const SECTOR_SIZES: [usize; 2] = [512, 4096];

/// The replacement for the call that a thread is entering.
pub(super) enum Interference {
    /// The call does nothing and returns this error.
    Error(Errno),
    /// The sync returns `EIO`, and these blocks never reach the disk.
    LostSync(Unwritten),
    /// The call writes this many bytes, and says so.
    Short(PendingWrite, usize),
    /// These ranges of the call's data reach the file. The thread must not run again.
    Torn(PendingWrite, Vec<Range<usize>>),
}

impl Interference {
    /// Returns `None` if a real file system could not fail the call in that way.
    pub(super) fn failure(
        failure: CallFailure,
        call: Call,
        tid: Tid,
        entry: SyscallStop,
        threads: &[Tid],
        rng: &mut Rng,
    ) -> Option<Self> {
        match failure {
            _ if !failure.applies_to(call) => None,
            CallFailure::Eio => Some(
                Unwritten::of(tid, entry, threads).map_or(Self::Error(Errno::EIO), Self::LostSync),
            ),
            CallFailure::Enospc => Some(Self::Error(Errno::ENOSPC)),
            CallFailure::Short => {
                // The rest of a direct write would not be aligned.
                let write = PendingWrite::of(tid, entry)
                    .filter(|write| !write.flags.contains(OFlag::O_DIRECT))?;
                let length = write.extent.draw_prefix(rng)?;
                Some(Self::Short(write, length))
            }
        }
    }

    /// Returns `None` unless the call is a write that a power loss could tear.
    pub(super) fn tear(tid: Tid, entry: SyscallStop, rng: &mut Rng) -> Option<Self> {
        let write = PendingWrite::of(tid, entry)?;
        let parts = write.extent.draw_parts(rng)?;
        Some(Self::Torn(write, parts))
    }

    /// Acts on the thread, which is still stopped on entry to the call.
    pub(super) fn apply(&self, tid: Tid) -> io::Result<()> {
        let error = |errno: Errno| -(errno as i64);
        match self {
            Self::Error(errno) => ptrace::skip_syscall(tid, error(*errno)),
            Self::LostSync(blocks) => {
                ptrace::skip_syscall(tid, error(Errno::EIO))?;
                blocks.lose()
            }
            Self::Short(write, length) => {
                // If the tracer dies halfway, the thread must not write the same data again.
                ptrace::skip_syscall(tid, error(Errno::EIO))?;
                let bytes = &write.bytes[..*length];
                let written = match write.is_positioned {
                    true => write.file.write_at(bytes, write.extent.offset as u64)?,
                    false => io::Write::write(&mut &write.file, bytes)?,
                };
                ptrace::skip_syscall(tid, written as i64)
            }
            Self::Torn(write, parts) => {
                ptrace::skip_syscall(tid, error(Errno::EIO))?;
                fcntl(&write.file, FcntlArg::F_SETFL(write.flags - OFlag::O_DIRECT))?;
                parts.iter().try_for_each(|part| {
                    let offset = (write.extent.offset + part.start) as u64;
                    write.file.write_all_at(&write.bytes[part.clone()], offset)
                })
            }
        }
    }
}

/// A clause for the evidence, such as `only the first 7 of 80 bytes were written, at offset 4096`.
impl fmt::Display for Interference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (write, written) = match self {
            Self::Error(errno) => return write!(f, "the call failed with {errno:?}"),
            Self::LostSync(_) => {
                return write!(
                    f,
                    "the call failed with EIO, and blocks that were never synced are zeros"
                );
            }
            Self::Short(write, length) => (write, format!("the first {length}")),
            Self::Torn(write, parts) => match parts[..] {
                [Range { start: 0, end }] => (write, format!("the first {end}")),
                _ => {
                    let kept: usize = parts.iter().map(Range::len).sum();
                    (write, format!("some sectors with {kept}"))
                }
            },
        };
        let Extent { offset, length, .. } = write.extent;
        write!(f, "only {written} of {length} bytes at offset {offset} were written")
    }
}

/// A write to a regular file that a stopped thread is about to make.
pub(super) struct PendingWrite {
    /// The thread's open file, whose position and flags are shared with it.
    file: File,
    flags: OFlag,
    /// Whether the call names an offset, and so leaves the file's position alone.
    is_positioned: bool,
    bytes: Vec<u8>,
    extent: Extent,
}

impl PendingWrite {
    fn of(tid: Tid, entry: SyscallStop) -> Option<Self> {
        let SyscallStop::Entry { number, arguments: [fd, address, count, offset, _, call_flags] } =
            entry
        else {
            return None;
        };
        let read = |address, length: u64| {
            Some(ptrace::read_memory(tid, address, length as usize))
                .filter(|bytes| bytes.len() as u64 == length)
        };
        let gather = || {
            let vector = read(address, count.checked_mul(16)?)?;
            let words =
                Vec::from_iter(vector.as_chunks().0.iter().map(|&word| u64::from_ne_bytes(word)));
            let buffers = words.chunks(2).map(|iovec| read(iovec[0], iovec[1]));
            Some(buffers.collect::<Option<Vec<_>>>()?.concat())
        };
        let (bytes, is_positioned) = match number as libc::c_long {
            libc::SYS_write => (read(address, count)?, false),
            libc::SYS_pwrite64 => (read(address, count)?, true),
            libc::SYS_writev => (gather()?, false),
            libc::SYS_pwritev => (gather()?, true),
            libc::SYS_pwritev2 if call_flags == 0 => (gather()?, offset != u64::MAX),
            _ => return None,
        };
        let file = ptrace::duplicate_descriptor(tid, fd).ok()?;
        let flags = OFlag::from_bits_retain(fcntl(&file, FcntlArg::F_GETFL).ok()?);
        let file_length = file.metadata().ok().filter(|found| found.is_file())?.len();
        let offset = match is_positioned {
            _ if flags.contains(OFlag::O_APPEND) => file_length,
            true => offset,
            false => io::Seek::stream_position(&mut &file).ok()?,
        };
        let offset = offset as usize;
        let file_length = file_length as usize;
        let extent = Extent { offset, length: bytes.len(), file_length };
        Some(Self { file, flags, is_positioned, bytes, extent })
    }
}

/// The place of a write in its file, in bytes.
///
/// A disk writes a sector wholly or not at all, so existing contents tear only between sectors. A
/// file that grows can end at any byte, but gets no holes: ext4 and XFS record its new length only
/// after the data.
#[derive(Debug, Clone, Copy)]
struct Extent {
    offset: usize,
    length: usize,
    /// The length of the file before the write.
    file_length: usize,
}

impl Extent {
    /// Draws a size of sectors, and returns their boundaries inside the write, relative to its start.
    fn draw_boundaries(self, rng: &mut Rng) -> Vec<usize> {
        let of =
            |size: usize| Vec::from_iter((size - self.offset % size..self.length).step_by(size));
        let possible = SECTOR_SIZES.map(of).into_iter().filter(|cuts| !cuts.is_empty());
        rng.choice(Vec::from_iter(possible)).unwrap_or_default()
    }

    /// Draws the length of a part that is neither empty nor everything, if there can be one.
    fn draw_prefix(self, rng: &mut Rng) -> Option<usize> {
        let boundaries = self.draw_boundaries(rng);
        let at_boundary = rng.choice(boundaries);
        let at_any_byte =
            rng.choice(self.file_length.saturating_sub(self.offset).max(1)..self.length);
        if rng.bool() { at_boundary.or(at_any_byte) } else { at_any_byte.or(at_boundary) }
    }

    /// Draws a prefix or, of a write within the file, any sectors but not all.
    fn draw_parts(self, rng: &mut Rng) -> Option<Vec<Range<usize>>> {
        if self.offset + self.length > self.file_length || rng.bool() {
            return Some(Vec::from_iter(std::iter::once(0..self.draw_prefix(rng)?)));
        }
        let cuts = [vec![0], self.draw_boundaries(rng), vec![self.length]].concat();
        let mut sectors = Vec::from_iter(cuts.windows(2).map(|ends| ends[0]..ends[1]));
        let kept = rng.choice(1..sectors.len())?;
        rng.shuffle(&mut sectors);
        sectors.truncate(kept);
        Some(sectors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tears(offset: usize, length: usize, file_length: usize) -> Vec<Vec<Range<usize>>> {
        let extent = Extent { offset, length, file_length };
        (0..200).filter_map(|seed| extent.draw_parts(&mut Rng::with_seed(seed))).collect()
    }

    #[test]
    fn existing_contents_tear_only_between_sectors() {
        assert!(tears(512, 512, 9000).is_empty() && tears(9000, 1, 9000).is_empty());
        let all = tears(100, 8000, 9000);
        for parts in &all {
            let mut ends = parts.iter().flat_map(|part| [part.start, part.end]);
            assert!(ends.all(|end| end == 0 || end == 8000 || (100 + end) % 512 == 0), "{parts:?}");
            assert!((1..8000).contains(&parts.iter().map(Range::len).sum::<usize>()), "{parts:?}");
        }
        assert!(all.iter().any(|parts| parts.iter().all(|part| part.start > 0)));
    }

    #[test]
    fn a_growing_file_ends_at_any_byte_and_has_no_holes() {
        let all = tears(100, 2000, 700);
        for parts in &all {
            let [Range { start: 0, end }] = parts[..] else { panic!("{parts:?}") };
            assert!(end == 412 || (600..2000).contains(&end), "{end}");
        }
        assert!(all.iter().any(|parts| (100 + parts[0].end) % 512 != 0));
    }
}
