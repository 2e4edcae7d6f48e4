//! Reads a history in any supported format, compressed or not.
//!
//! The file is parsed one block at a time, so its text never has to fit in memory. A truncated
//! last line, which a killed recorder leaves, is skipped with a warning. Any other malformed input
//! is an error with line and column, never a shorter history. Reading stops at the first event that
//! cannot be parsed.

use std::io::{BufReader, Read};

use super::assembly::{Assembly, Loaded};
use super::block::{Block, decompress};
use super::detect::parse_preamble;
use super::edn::EdnParser;
use super::json::JsonParser;
use super::layout::Format;
use super::log;
use super::stream::{self, EVENT_BYTES_MAX};
use crate::{Diagnostic, ReadError};

/// The number of bytes inspected to detect the format and read the header.
const PREAMBLE_BYTES: usize = 1 << 16;

/// The size of a block, chosen to fit in a core's cache.
const BLOCK_BYTES: usize = 1 << 19;

/// Options for [`read`].
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadOptions {
    /// The format; `None` to detect it.
    pub format: Option<Format>,
    /// Treat values as `[key, value]` pairs. A keyed header or `:key` fields imply this.
    pub keyed: bool,
}

/// Reads and validates a history.
///
/// # Errors
/// [`ReadError::Io`] if reading or decompression fails; [`ReadError::Malformed`] if the contents
/// are not a well-formed history.
pub fn read(input: impl Read, options: &ReadOptions) -> Result<Loaded, ReadError> {
    read_blocks(input, options, BLOCK_BYTES)
}

fn read_blocks(
    input: impl Read,
    options: &ReadOptions,
    block_bytes: usize,
) -> Result<Loaded, ReadError> {
    let mut input = BufReader::new(decompress(input)?);
    let mut preamble = Block::at((1, 1));
    preamble.extend(&mut input, PREAMBLE_BYTES)?;
    let (layout, header) = parse_preamble(&mut preamble, options.format)?;
    let mut input = preamble.bytes.chain(input);
    let mut block = Block::at(preamble.start);
    let mut header = header.unwrap_or_default();
    header.keyed |= options.keyed;
    let mut assembly = Assembly::new(layout, header);
    loop {
        // An incomplete event is parsed again. Doubling the block keeps the total work linear.
        block.extend(&mut input, block_bytes.max(block.bytes.len()))?;
        if !assembly.has_room_for(block.bytes.len()) {
            let message = "the history exceeds 2^30 events, 2^30 strings or 2^32 list elements";
            return Err(Diagnostic::at(block.start, message, "check it in pieces").into());
        }
        let incomplete = parse(&block, &mut assembly)?;
        if block.last {
            report_end(&block, incomplete, &mut assembly);
            return assembly.finish();
        }
        block.advance(incomplete.unwrap_or(block.unpadded_len()));
        if block.bytes.len() > EVENT_BYTES_MAX {
            let message =
                format!("the event that begins here is longer than {EVENT_BYTES_MAX} bytes");
            let hint = "check for a missing quote or bracket";
            return Err(Diagnostic::at(block.start, message, hint).into());
        }
    }
}

/// Appends the events of a block. Returns the offset of one that continues past its end.
fn parse(block: &Block, assembly: &mut Assembly) -> Result<Option<usize>, Diagnostic> {
    let bytes = &block.bytes[..block.unpadded_len()];
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text,
        // The file was truncated in the middle of a character.
        Err(error) if error.error_len().is_none() && block.last => {
            bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid())
        }
        Err(error) => {
            let hint = "convert the file first, for example with iconv";
            return Err(Diagnostic::at(block.location(error.valid_up_to()), "invalid UTF-8", hint));
        }
    };
    match assembly.layout.format {
        Format::Jsonl | Format::Json => stream::parse(JsonParser::new(text), block, text, assembly),
        Format::Edn => stream::parse(EdnParser::new(text, block.last), block, text, assembly),
        Format::Log => log::parse(block, text, assembly),
    }
}

/// Reports what is left of the last block: an `incomplete` event, and NUL bytes.
fn report_end(block: &Block, incomplete: Option<usize>, assembly: &mut Assembly) {
    if let Some(incomplete) = incomplete {
        assembly.report_truncation(block, incomplete);
    }
    if block.unpadded_len() < block.bytes.len() {
        let (line, _) = block.location(block.unpadded_len());
        let message = "the file ends in NUL bytes, which were skipped";
        let hint = "this can follow a power loss, so events may be missing";
        assembly.warnings.push(Diagnostic::at_line(line, message, hint));
    }
}

/// Reads a history from a string.
///
/// # Errors
/// See [`read`].
pub fn read_str(text: &str) -> Result<Loaded, ReadError> {
    read(text.as_bytes(), &ReadOptions::default())
}

#[cfg(test)]
mod tests;
