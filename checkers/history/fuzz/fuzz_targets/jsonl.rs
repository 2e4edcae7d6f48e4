//! Fuzzes the JSON reader and writer: any history read must survive being written and read again.

#![no_main]

use deposed_history::{Format, History, Op, OpRef, ReadOptions, jsonl, read};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let options = ReadOptions { format: Some(Format::Json), keyed: false };
    let Ok(loaded) = read(bytes, &options) else { return };
    let mut written = Vec::new();
    jsonl::write(&mut written, &loaded.history).expect("a Vec takes it");
    let again =
        read(written.as_slice(), &ReadOptions::default()).expect("what was written can be read");
    let ops = |history: &History| history.ops().map(OpRef::to_op).collect::<Vec<Op>>();
    assert_eq!(ops(&again.history), ops(&loaded.history));
});
