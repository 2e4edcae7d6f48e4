//! Fuzzes the Jepsen log reader, which must not panic.

#![no_main]

use deposed_history::{Format, ReadOptions, read};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = read(bytes, &ReadOptions { format: Some(Format::Log), keyed: false });
});
