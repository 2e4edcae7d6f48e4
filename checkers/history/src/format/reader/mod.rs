//! Reads a history in any supported format, compressed or not.
//!
//! The file is split into blocks, which are parsed in parallel and appended in order. A truncated
//! last line, which a killed recorder leaves, is skipped with a warning. Any other malformed input
//! is an error with line and column, never a shorter history.

mod assembly;

use std::borrow::Cow;
use std::io::{self, Read};

use rayon::prelude::*;

use super::block::{Block, blocks, decompress, location_after, preamble};
use super::detect::{Format, Layout, parse_preamble};
use super::edn::EdnParser;
use super::event::ParsedBlock;
use super::json::JsonParser;
use super::{log, stream};
use crate::{Diagnostic, Diagnostics, History, ReadError};
use assembly::Assembly;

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

/// A history that was read.
#[derive(Debug)]
pub struct Loaded {
    /// The history.
    pub history: History,
    /// The format of the file.
    pub format: Format,
    /// Irregularities that do not prevent checking.
    pub warnings: Diagnostics,
}

/// Reads and [validates](crate::validate()) a history.
///
/// # Errors
/// [`ReadError::Io`] if reading or decompression fails; [`ReadError::Malformed`] if the contents
/// are not a well-formed history.
pub fn read(input: impl Read + Send, options: &ReadOptions) -> Result<Loaded, ReadError> {
    read_blocks(input, options, BLOCK_BYTES)
}

fn read_blocks(
    input: impl Read + Send,
    options: &ReadOptions,
    block_bytes: usize,
) -> Result<Loaded, ReadError> {
    let mut input = decompress(input)?;
    let mut unread = preamble(&mut input)?;
    let (layout, header) = parse_preamble(&mut unread, options.format)?;
    let mut assembly = Assembly::new(layout, header, options);
    let mut blocks = blocks(unread, input, block_bytes);
    let mut read_batch =
        || blocks.by_ref().take(2 * rayon::current_num_threads()).collect::<io::Result<Vec<_>>>();
    let (mut batch, mut parsed) = (read_batch()?, Vec::new());
    // While one batch is parsed, the previous one is appended and the next one is read.
    while !(assembly.fatal || batch.is_empty() && parsed.is_empty()) {
        let next;
        (next, parsed) = rayon::join(
            || {
                parsed.into_iter().for_each(|(events, block)| assembly.push(events, block));
                read_batch()
            },
            || batch.into_par_iter().map(|block| (parse(layout, &block), block)).collect(),
        );
        batch = next?;
    }
    assembly.finish()
}

fn parse(layout: Layout, block: &Block) -> ParsedBlock {
    let bytes = &block.bytes[..block.unpadded_len()];
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        // The file was truncated in the middle of a character.
        Err(error) if error.error_len().is_none() && block.last => {
            String::from_utf8_lossy(&bytes[..error.valid_up_to()])
        }
        Err(_) => Cow::Owned(mask_invalid_utf8(bytes)),
    };
    let mut parsed = match layout.format {
        Format::Jsonl | Format::Json => {
            stream::parse(JsonParser::new(&text), block, &text, layout.close)
        }
        Format::Edn => {
            let parser = EdnParser::new(&text, block.last, layout.keywords_are_text);
            stream::parse(parser, block, &text, layout.close)
        }
        Format::Log => log::parse(block, &text),
    };
    if matches!(text, Cow::Owned(_)) {
        // An incomplete event is reported when it is parsed again.
        let end = parsed.incomplete.filter(|_| !block.last).unwrap_or(bytes.len());
        let mut location = block.start;
        for line in bytes[..end].split_inclusive(|&byte| byte == b'\n') {
            if let Err(error) = std::str::from_utf8(line) {
                let location = location_after(location, &line[..error.valid_up_to()]);
                let hint = "convert the file first, for example with iconv";
                parsed.errors.push(Diagnostic::at(location, "invalid UTF-8", hint));
            }
            location = location_after(location, line);
        }
    }
    parsed
}

/// Replaces invalid UTF-8 with `?` byte for byte, so that other errors can still be located.
fn mask_invalid_utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|_| '?'));
    }
    text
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
