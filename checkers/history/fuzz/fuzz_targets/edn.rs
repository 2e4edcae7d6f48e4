//! Fuzzes the EDN reader, which must not panic.

#![no_main]

use deposed_history::{Format, ReadOptions, read};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = read(bytes, &ReadOptions { format: Some(Format::Edn), keyed: false });
});
