//! Fuzzes the JSON reader and writer.

#![no_main]

mod round_trip;

use deposed_history::{Format, jsonl};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| round_trip::check(bytes, Format::Json, |out, history| {
    jsonl::write(out, history)
}));
