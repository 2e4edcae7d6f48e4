//! Symbol lookup in a process's in-memory vDSO. An ELF crate would replace only one function here.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use crate::sys::procfs;
use crate::sys::ptrace::{self, Tid};

/// The maximum number of bytes to copy. Linux 6 has two pages.
const SIZE_MAX: u64 = 1 << 16;

/// A copy of a process's vDSO.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Image {
    /// The load address in the process.
    base: u64,
    bytes: Vec<u8>,
}

/// An entry in the symbol table of an [`Image`].
pub(super) struct Symbol<'a> {
    name: &'a [u8],
    /// The address in the process that it names.
    pub(super) address: u64,
    /// The same relative to the image, as the table has it, and the address of that word.
    pub(super) value: u64,
    pub(super) value_at: u64,
}

/// Program header types and dynamic tags of the ELF specification.
const PT_LOAD: u64 = 1;
const PT_DYNAMIC: u64 = 2;
const DT_HASH: u64 = 4;
const DT_STRTAB: u64 = 5;
const DT_SYMTAB: u64 = 6;

/// Size of a symbol table entry.
const SYMBOL: u64 = 24;

fn addresses(pid: u32) -> io::Result<Option<Range<u64>>> {
    let vdso = procfs::mappings(pid, "maps")?.into_iter().find(|mapping| mapping.path == "[vdso]");
    Ok(vdso.map(|mapping| mapping.range))
}

/// Returns whether a stopped thread is running code of the vDSO.
pub(in crate::clock) fn is_running_in(tid: Tid) -> io::Result<bool> {
    let instruction = ptrace::registers(tid)?.rip;
    Ok(addresses(tid.cast_unsigned())?.is_some_and(|range| range.contains(&instruction)))
}

impl Image {
    /// Copies a process's vDSO. Returns `None` for kernel threads and exiting processes.
    pub(super) fn of(pid: u32) -> io::Result<Option<Self>> {
        let Some(range) = addresses(pid)? else { return Ok(None) };
        let mut bytes = vec![0; (range.end - range.start).min(SIZE_MAX) as usize];
        File::open(format!("/proc/{pid}/mem"))?.read_exact_at(&mut bytes, range.start)?;
        Ok(Some(Self { base: range.start, bytes }))
    }

    pub(super) fn base(&self) -> u64 {
        self.base
    }

    /// Returns whether this is a 64-bit ELF image.
    pub(super) fn is_native(&self) -> bool {
        const ELFCLASS64: u8 = 2;
        self.bytes.starts_with(b"\x7fELF") && self.bytes.get(4) == Some(&ELFCLASS64)
    }

    /// Returns the address of a function in the process.
    pub(super) fn function(&self, name: &str) -> Option<u64> {
        let symbol = self.symbols()?.into_iter().find(|symbol| symbol.name == name.as_bytes())?;
        Some(symbol.address)
    }

    /// Lists the dynamic symbols. Each function has two names.
    pub(super) fn symbols(&self) -> Option<Vec<Symbol<'_>>> {
        let headers = self.number(32, 8)?;
        let mut bias = None;
        let mut dynamic = None;
        for index in 0..self.number(56, 2)? {
            let header = headers + 56 * index;
            match self.number(header, 4)? {
                // Where the linker placed the first byte of the file.
                PT_LOAD => {
                    let offset = self.number(header + 8, 8)?;
                    let address = self.number(header + 16, 8)?;
                    bias.get_or_insert(address.wrapping_sub(offset));
                }
                PT_DYNAMIC => dynamic = Some(self.number(header + 8, 8)?),
                _ => {}
            }
        }
        let bias = bias?;
        let tag = |wanted| {
            let mut at = dynamic?;
            loop {
                match self.number(at, 8)? {
                    0 => return None,
                    tag if tag == wanted => {
                        return Some(self.number(at + 8, 8)?.wrapping_sub(bias));
                    }
                    _ => at += 16,
                }
            }
        };
        let symbols = tag(DT_SYMTAB)?;
        let strings = tag(DT_STRTAB)?;
        let count = match tag(DT_HASH) {
            Some(hash) => self.number(hash + 4, 4)?,
            // Linkers put the names right behind the symbols.
            None => strings.checked_sub(symbols)? / SYMBOL,
        };
        let symbol = |index| {
            let entry = symbols + SYMBOL * index;
            let text = self.bytes.get((strings + self.number(entry, 4)?) as usize..)?;
            let value = self.number(entry + 8, 8)?;
            Some(Symbol {
                name: text.split(|&byte| byte == 0).next()?,
                address: self.base.wrapping_add(value).wrapping_sub(bias),
                value,
                value_at: self.base + entry + 8,
            })
        };
        (0..count).map(symbol).collect()
    }

    /// Finds the address of a system call instruction.
    pub(super) fn system_call(&self) -> Option<u64> {
        const SYSCALL: [u8; 2] = [0x0f, 0x05];
        let at = self.bytes.windows(2).position(|bytes| bytes == SYSCALL)?;
        Some(self.base + at as u64)
    }

    /// Reads a little-endian integer of `len` bytes.
    fn number(&self, at: u64, len: usize) -> Option<u64> {
        let bytes = self.bytes.get(at as usize..(at as usize).checked_add(len)?)?;
        Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::vdso::wrappers::FUNCTIONS;

    #[test]
    fn finds_functions_in_own_vdso() {
        let image = Image::of(std::process::id()).unwrap().unwrap();
        assert!(image.is_native());
        for name in FUNCTIONS {
            let address = image.function(name).unwrap_or_else(|| panic!("no {name}"));
            assert!(address - image.base() < SIZE_MAX);
        }
        assert_eq!(image.function("__vdso_clock_gett"), None);
        assert_eq!(image.function("nothing"), None);
        assert!(image.system_call().is_some());
    }

    #[test]
    fn malformed_images_have_no_functions() {
        for fill in [0, 0x7f, 0xff] {
            let image = Image { base: 0x7000, bytes: vec![fill; 4096] };
            assert_eq!(image.function("__vdso_time"), None);
            assert!(!image.is_native());
        }
    }
}
