//! Decompresses a file and splits it into blocks at likely event boundaries.

use std::io::{self, BufReader, Read};

use crate::diagnostic::Location;

/// The number of bytes inspected to detect the format and read the header.
const PREAMBLE_BYTES: u64 = 1 << 16;

/// A contiguous part of a file.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) bytes: Vec<u8>,
    /// The location of the first byte.
    pub(super) start: Location,
    /// Whether the file ends with this block.
    pub(super) last: bool,
}

impl Block {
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

    /// Appends the block that follows.
    pub(super) fn join(&mut self, next: &Self) {
        self.bytes.extend_from_slice(&next.bytes);
        self.last = next.last;
    }
}

/// The location reached by advancing over `bytes`.
pub(super) fn location_after((line, column): Location, bytes: &[u8]) -> Location {
    let characters =
        |bytes: &[u8]| bytes.iter().filter(|&&byte| byte & 0xC0 != 0x80).count() as u64;
    match memchr::memrchr(b'\n', bytes) {
        Some(end) => {
            let lines = memchr::memchr_iter(b'\n', &bytes[..=end]).count() as u64;
            (line + lines, 1 + characters(&bytes[end + 1..]))
        }
        None => (line, column + characters(bytes)),
    }
}

/// Reads the start of a file, for format detection.
pub(super) fn preamble(input: impl Read) -> io::Result<Block> {
    let mut bytes = Vec::new();
    input.take(PREAMBLE_BYTES).read_to_end(&mut bytes)?;
    Ok(Block { bytes, start: (1, 1), last: false })
}

/// Splits `unread`, followed by `input`, into blocks of at most `size` bytes. The last block may be
/// empty.
pub(super) fn blocks(
    unread: Block,
    mut input: impl Read,
    size: usize,
) -> impl Iterator<Item = io::Result<Block>> {
    let mut next = Some(unread);
    std::iter::from_fn(move || {
        let Block { mut bytes, start, .. } = next.take()?;
        // One extra byte shows whether another block follows.
        let missing = (size + 1).saturating_sub(bytes.len());
        bytes.reserve(missing);
        if let Err(error) = (&mut input).take(missing as u64).read_to_end(&mut bytes) {
            return Some(Err(error));
        }
        let last = bytes.len() <= size;
        if !last {
            let rest = bytes.split_off(split_point(&bytes[..size]));
            next = Some(Block { bytes: rest, start: location_after(start, &bytes), last });
        }
        Some(Ok(Block { bytes, start, last }))
    })
}

/// Guesses the last event boundary in `bytes`. A wrong guess only costs time: the two blocks are
/// joined and parsed again.
fn split_point(bytes: &[u8]) -> usize {
    let begins = |rest: &[u8]| {
        let first = rest.iter().find(|byte| !matches!(byte, b' ' | b'\t' | b',' | b'['));
        first.is_some_and(|byte| matches!(byte, b'{' | b'#' | b'I'))
    };
    let lines = || memchr::memrchr_iter(b'\n', bytes).map(|end| end + 1);
    let between_maps =
        || memchr::memrchr_iter(b'}', bytes).map(|end| end + 1).find(|&end| begins(&bytes[end..]));
    let character = || (1..bytes.len()).rev().find(|&i| bytes[i] & 0xC0 != 0x80);
    // An event seldom has more lines than this.
    const LINES: usize = 100;
    (lines().take(LINES).find(|&end| begins(&bytes[end..])))
        .or_else(|| lines().next())
        .or_else(between_maps)
        .or_else(character)
        .unwrap_or(bytes.len())
}

/// Decompresses zstd or gzip, detected by magic number.
pub(super) fn decompress<'r>(
    mut input: impl Read + Send + 'r,
) -> io::Result<Box<dyn Read + Send + 'r>> {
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
