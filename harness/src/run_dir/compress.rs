//! Replaces a file by a verified zstd-compressed copy.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use super::atomic_write::write_atomically;

/// Compresses `plain` to `compressed`. The original is removed only after the copy is on disk and
/// has been read back.
pub(super) fn compress(plain: &Path, compressed: &Path) -> io::Result<()> {
    write_atomically(compressed, |output| {
        let mut encoder = zstd::Encoder::new(output, zstd::DEFAULT_COMPRESSION_LEVEL)?;
        encoder.include_checksum(true)?;
        io::copy(&mut File::open(plain)?, &mut encoder)?;
        encoder.finish().map(drop)
    })?;
    verify(plain, compressed)?;
    File::open(compressed.with_file_name("."))?.sync_all()?;
    fs::remove_file(plain)
}

fn verify(plain: &Path, compressed: &Path) -> io::Result<()> {
    let mut plain = File::open(plain)?;
    let mut copy = zstd::Decoder::new(File::open(compressed)?)?;
    let block = |reader: &mut dyn Read| {
        let mut bytes = Vec::new();
        reader.take(1 << 16).read_to_end(&mut bytes).map(|_| bytes)
    };
    loop {
        let expected = block(&mut plain)?;
        if block(&mut copy)? != expected {
            return Err(io::Error::other("the compressed copy differs from the original"));
        }
        if expected.is_empty() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_is_only_replaced_by_an_identical_copy() {
        let dir = tempfile::tempdir().unwrap();
        let plain = dir.path().join("a");
        let copy = dir.path().join("b");
        let text = "line\n".repeat(50_000);
        fs::write(&plain, &text).unwrap();
        for other in [&text[5..], &format!("{text}x"), &text.replace('n', "m")] {
            fs::write(&copy, zstd::encode_all(other.as_bytes(), 1).unwrap()).unwrap();
            assert!(verify(&plain, &copy).is_err());
        }
        assert!(compress(&plain, &dir.path().join("missing/b")).is_err());
        compress(&plain, &copy).unwrap();
        assert_eq!(zstd::decode_all(File::open(copy).unwrap()).unwrap(), text.as_bytes());
        assert!(!plain.exists());
    }
}
