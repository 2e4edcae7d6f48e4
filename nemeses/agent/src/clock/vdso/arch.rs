//! Selects the architecture-specific code.

#![expect(unsafe_code, reason = "the injected code is written in assembly")]

#[cfg(target_arch = "x86_64")]
#[path = "x86_64.rs"]
mod processor;

#[cfg(target_arch = "aarch64")]
#[path = "aarch64.rs"]
mod processor;

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
compile_error!("process clock faults are implemented only for x86-64 and aarch64");

pub(in crate::clock) use processor::*;

/// The distances from the code to a private page that takes the last offset of each clock, and to the
/// clock page. They are multiples of the largest page size.
pub(super) const OFFSETS_AT: u64 = 1 << 16;
pub(super) const CLOCK_PAGE_AT: u64 = 2 << 16;

const CODE_SIZE: usize = 512;

// SAFETY: the assembler fills the code's section up to exactly this size, and nothing writes there.
unsafe extern "C" {
    #[link_name = "deposed_clock_code"]
    safe static CODE: [u8; CODE_SIZE];
}

/// Returns the code for a vDSO whose `clock_gettime` is at `real`, and the offset of each entry point.
pub(super) fn code(real: u64) -> (Vec<u8>, [u64; FUNCTIONS.len()]) {
    let mut code = CODE.to_vec();
    let entry = |index: usize| {
        let at = 8 + 4 * index;
        u64::from(u32::from_le_bytes([code[at], code[at + 1], code[at + 2], code[at + 3]]))
    };
    let entries = std::array::from_fn(entry);
    code[..8].copy_from_slice(&real.to_le_bytes());
    (code, entries)
}
