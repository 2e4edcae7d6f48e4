//! Fuzzes the EDN reader and writer.

#![no_main]

mod round_trip;

use deposed_history::{Format, edn};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| round_trip::check(bytes, Format::Edn, |out, history| {
    edn::write(out, history)
}));
