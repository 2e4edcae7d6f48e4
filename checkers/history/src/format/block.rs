//! Decompresses a file and holds the part of it that is being parsed.

use std::io::{self, BufRead, BufReader, Read};

use crate::diagnostic::Location;

/// The part of a file that has been read but not yet parsed.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) bytes: Vec<u8>,
    /// The location of the first byte.
    pub(super) start: Location,
    /// Whether the file ends with this block.
    pub(super) last: bool,
}

impl Block {
    /// An empty block that begins at `start`.
    pub(super) const fn at(start: Location) -> Self {
        Self { bytes: Vec::new(), start, last: false }
    }

    /// Appends the next `size` bytes of `input`, and the rest of the character that they end in.
    pub(super) fn extend(&mut self, input: &mut impl BufRead, size: usize) -> io::Result<()> {
        input.take(size as u64).read_to_end(&mut self.bytes)?;
        for _ in 1..char::MAX.len_utf8() {
            if input.fill_buf()?.first().is_some_and(|&byte| continues_character(byte)) {
                input.take(1).read_to_end(&mut self.bytes)?;
            }
        }
        self.last = input.fill_buf()?.is_empty();
        Ok(())
    }

    /// Line and column, both from 1, of a byte.
    pub(super) fn location(&self, at: usize) -> Location {
        location_after(self.start, &self.bytes[..at])
    }

    /// The length without trailing NUL bytes.
    pub(super) fn unpadded_len(&self) -> usize {
        self.bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
    }

    /// Drops the bytes before `at`.
    pub(super) fn advance(&mut self, at: usize) {
        self.start = self.location(at);
        self.bytes.drain(..at);
    }
}

const fn continues_character(byte: u8) -> bool {
    byte & 0xC0 == 0x80
}

/// The location reached by advancing over `bytes`.
pub(super) fn location_after((line, column): Location, bytes: &[u8]) -> Location {
    let characters =
        |bytes: &[u8]| bytes.iter().filter(|&&byte| !continues_character(byte)).count() as u64;
    match memchr::memrchr(b'\n', bytes) {
        Some(end) => {
            let lines = memchr::memchr_iter(b'\n', &bytes[..=end]).count() as u64;
            (line + lines, 1 + characters(&bytes[end + 1..]))
        }
        None => (line, column + characters(bytes)),
    }
}

/// Decompresses zstd or gzip, detected by magic number.
pub(super) fn decompress<'r>(mut input: impl Read + 'r) -> io::Result<Box<dyn Read + 'r>> {
    let mut magic = Vec::with_capacity(4);
    (&mut input).take(4).read_to_end(&mut magic)?;
    // pzstd starts with a skippable frame (RFC 8878, 3.1.2).
    let zstd =
        magic == [0x28, 0xB5, 0x2F, 0xFD] || matches!(magic[..], [0x50..=0x5F, 0x2A, 0x4D, 0x18]);
    let gzip = magic.starts_with(&[0x1F, 0x8B]);
    let whole = io::Cursor::new(magic).chain(input);
    Ok(if zstd {
        Box::new(Decompressor { name: "zstd", input: zstd::Decoder::new(whole)? })
    } else if gzip {
        let input = flate2::bufread::MultiGzDecoder::new(BufReader::with_capacity(1 << 16, whole));
        Box::new(Decompressor { name: "gzip", input })
    } else {
        Box::new(whole)
    })
}

/// Adds the compression format and a hint to decompression errors.
struct Decompressor<R> {
    name: &'static str,
    input: R,
}

impl<R: Read> Read for Decompressor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).map_err(|error| {
            let name = self.name;
            io::Error::new(
                error.kind(),
                format!(
                    "the {name} stream is corrupt or truncated ({error}); to check the readable part, \
                     decompress it by hand"
                ),
            )
        })
    }
}
