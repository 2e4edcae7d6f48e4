//! The round-trip property shared by the fuzz targets.

use std::io;

use deposed_history::{History, Op, OpRef, ReadOptions, read};

/// Checks that reading does not panic, and that any history read survives being written and read
/// again.
pub(crate) fn check(
    bytes: &[u8],
    format: deposed_history::Format,
    write: impl Fn(&mut Vec<u8>, &History) -> io::Result<()>,
) {
    let options = ReadOptions { format: Some(format), keyed: false };
    let Ok(loaded) = read(bytes, &options) else { return };
    let mut written = Vec::new();
    write(&mut written, &loaded.history).expect("a Vec takes it");
    let again =
        read(written.as_slice(), &ReadOptions::default()).expect("what was written can be read");
    let ops = |history: &History| history.ops().map(OpRef::to_op).collect::<Vec<Op>>();
    assert_eq!(ops(&again.history), ops(&loaded.history));
}
