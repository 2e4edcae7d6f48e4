//! Patching and unpatching a process.
//!
//! The wrappers are never unmapped, since a thread may be about to call one. The next patch of the same
//! process uses their pages again.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use libc::{MAP_ANONYMOUS, MAP_FIXED, MAP_PRIVATE, MAP_SHARED, PROT_EXEC, PROT_READ, PROT_WRITE};

use super::descriptor;
use super::error::Error;
use super::image::Image;
use super::tracee::{Borrowed, Stopped, as_tracer};
use super::wrappers::{CLOCK_PAGE_AT, FUNCTIONS, OFFSETS_AT, code};
use crate::clock::time_field::read_word;
use crate::sys::procfs::{Mapping, mappings};
use crate::sys::ptrace::{self, Tid};

/// The page size.
const PAGE: u64 = 4096;
/// The bytes at the start of a mapping that are searched for the address of a clock function.
const SEARCH_BYTES_MAX: u64 = 64 << 20;

/// Returns the address of the wrappers of an earlier patch, and the path of their page.
fn wrappers(pid: u32) -> Option<(u64, String)> {
    let is_page = |mapping: &Mapping| {
        mapping.permissions == "r--s"
            && mapping.path.contains("/timekeeper")
            && mapping.path.contains(".cell")
    };
    let page = mappings(pid, "maps").ok()?.into_iter().find(is_page)?;
    Some((page.range.start - CLOCK_PAGE_AT, page.path))
}

/// Returns whether a process reads its clocks from `page`.
pub(in crate::clock) fn is_patched(pid: u32, page: &Path) -> bool {
    let Some((code_at, path)) = wrappers(pid) else { return false };
    let function = || image(pid).ok()?.function(FUNCTIONS[0]);
    Path::new(&path) == page && function().is_some_and(|at| (code_at..code_at + PAGE).contains(&at))
}

/// Returns the offset that a patched process got when it last read a clock, in nanoseconds.
pub(in crate::clock) fn last_offset_ns(pid: u32, clock: libc::clockid_t) -> Option<i64> {
    let address = wrappers(pid)?.0 + OFFSETS_AT + 8 * clock as u64;
    read_word(pid.cast_signed(), address)
}

fn image(pid: u32) -> Result<Image, Error> {
    match Image::of(pid) {
        Ok(Some(image)) if image.is_native() => Ok(image),
        Ok(Some(_)) => Err(Error::Unsupported { pid, reason: "it is a 32-bit program" }),
        Ok(None) => Err(Error::Unsupported { pid, reason: "it has no vDSO" }),
        Err(source) => Err(Error::Trace { pid, attempted: "read the vDSO", source }),
    }
}

/// Returns the address of each real clock function in a process, with that of its wrapper at `code_at`.
/// The first is `clock_gettime`.
fn functions(pid: u32, image: &Image, code_at: u64) -> Result<Vec<(u64, u64)>, Error> {
    // All processes have the same vDSO, and this one's symbols are intact.
    let own = self::image(std::process::id())?;
    let real = |name| Some(own.function(name)? - own.base() + image.base());
    if real(FUNCTIONS[0]).is_none() {
        return Err(Error::Unsupported { pid, reason: "its vDSO has no clock_gettime" });
    }
    let entries = FUNCTIONS.into_iter().zip(code(0).1);
    Ok(entries.filter_map(|(name, entry)| Some((real(name)?, code_at + entry))).collect())
}

/// Patches a process, and thereby the children that it forks, to use `page`. The calling thread must
/// have stopped all its threads, of which `tid` is one. The process must have permission to read the file.
pub(in crate::clock) fn patch(tid: Tid, page: &Path) -> Result<(), Error> {
    let pid = tid.cast_unsigned();
    let image = image(pid)?;
    let no_instruction =
        Error::Unsupported { pid, reason: "its vDSO has no system call instruction" };
    let mut thread = Borrowed::new(tid, image.system_call().ok_or(no_instruction)?)?;
    let anonymous = MAP_PRIVATE | MAP_ANONYMOUS;
    let code_at = match wrappers(pid) {
        Some((code_at, _)) => code_at,
        None => map(&mut thread, 0..CLOCK_PAGE_AT + PAGE, PROT_READ | PROT_EXEC, anonymous, None)?,
    };
    let page_at = |distance| code_at + distance..code_at + distance + PAGE;
    map(&mut thread, page_at(OFFSETS_AT), PROT_READ | PROT_WRITE, anonymous | MAP_FIXED, None)?;

    // There is room behind the offsets, of which there are twelve.
    let file = descriptor::open(&mut thread, page, code_at + OFFSETS_AT + 128)?;
    let mapped =
        map(&mut thread, page_at(CLOCK_PAGE_AT), PROT_READ, MAP_SHARED | MAP_FIXED, Some(file));
    thread.system_call("close", libc::SYS_close, &[file])?;
    mapped?;

    let functions = functions(pid, &image, code_at)?;
    thread.write(code_at, &code(functions[0].0).0)?;
    redirect(tid, &image, &functions)
}

/// Gives a patched process the real clock functions again. All its threads stop for a moment.
pub(in crate::clock) fn restore(pid: u32) -> Result<(), Error> {
    as_tracer(|| {
        let stopped = Stopped::all(pid)?;
        let (image, (code_at, _)) = (image(pid)?, wrappers(pid).ok_or(Error::Gone { pid })?);
        let functions = functions(pid, &image, code_at)?.into_iter();
        let reversed = Vec::from_iter(functions.map(|(real, wrapper)| (wrapper, real)));
        redirect(stopped.first_thread(), &image, &reversed)
    })
}

/// Replaces the first address of each pair by the second, wherever a stopped process keeps it.
fn redirect(tid: Tid, image: &Image, pairs: &[(u64, u64)]) -> Result<(), Error> {
    let pid = tid.cast_unsigned();
    let failed = |source| Error::Trace { pid, attempted: "redirect the clock functions", source };
    let replacement = |address| pairs.iter().find(|(old, _)| *old == address).map(|(_, new)| *new);
    let memory = File::open(format!("/proc/{pid}/mem")).map_err(failed)?;
    for range in variables(&mappings(pid, "smaps").map_err(failed)?) {
        let mut bytes = vec![0; (range.end - range.start).min(SEARCH_BYTES_MAX) as usize];
        // A mapping may extend beyond its file.
        let length = memory.read_at(&mut bytes, range.start).unwrap_or(0);
        for (word, at) in bytes[..length].as_chunks().0.iter().zip(range.step_by(8)) {
            if let Some(new) = replacement(u64::from_le_bytes(*word)) {
                ptrace::poke(tid, at, new).map_err(failed)?;
            }
        }
    }
    for symbol in image.symbols().unwrap_or_default() {
        if let Some(new) = replacement(symbol.address) {
            let value = symbol.value.wrapping_add(new.wrapping_sub(symbol.address));
            ptrace::poke(tid, symbol.value_at, value).map_err(failed)?;
        }
    }
    Ok(())
}

/// Returns the memory that holds the global variables of programs and libraries: the parts of their
/// files that the process has written to, and the zeroed memory that follows.
fn variables(mappings: &[Mapping]) -> Vec<Range<u64>> {
    let mut ranges = Vec::new();
    let mut end_of_file = 0;
    for Mapping { range, permissions, path, is_modified } in mappings {
        let is_file = path.starts_with('/');
        if *is_modified && permissions.ends_with("-p") && (is_file || range.start == end_of_file) {
            ranges.push(range.clone());
        }
        if is_file {
            end_of_file = range.end;
        }
    }
    ranges
}

/// Maps `file`, or anonymous memory, into the process. A range that starts at 0 lets the kernel choose.
fn map(
    thread: &mut Borrowed,
    range: Range<u64>,
    protection: i32,
    flags: i32,
    file: Option<u64>,
) -> Result<u64, Error> {
    let length = range.end - range.start;
    let file = file.unwrap_or(u64::MAX);
    let arguments = [range.start, length, protection as u64, flags as u64, file, 0];
    thread.system_call("mmap", libc::SYS_mmap, &arguments)
}
