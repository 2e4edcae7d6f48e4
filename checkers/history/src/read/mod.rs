//! Reading histories: our own, Jepsen's, Knossos's, elle-cli's and Porcupine's, compressed or not.
//!
//! A file is cut into blocks where events seem to end; blocks are parsed in parallel, and their
//! events appended in order. Where a guess was wrong the two blocks are joined and parsed again,
//! so the result never depends on the cuts.
//!
//! A file is taken whole or not at all. Only an unfinished event on its very last line, which a
//! killed recorder leaves, is passed over with a warning; anything else that is wrong is an error
//! with line and column.

mod asked;
mod assembly;
mod draft;
mod echo;
mod edn;
mod eight;
mod format;
mod json;
mod lists;
mod log;
mod memo;
mod part;
mod pipeline;
mod recovery;
mod rest;
mod scan;
mod source;

use std::borrow::Cow;
use std::io::Read;

pub(crate) use edn::KEYWORD_TAG;
pub(crate) use format::{EDN_HEADER, KEYWORDS_ARE_TEXT};
pub use format::{Format, UnknownFormat};
pub use scan::NESTING_MAX;

use crate::{Flaw, Flaws, Header, History, ReadError};
use assembly::Assembly;
use format::{Layout, open};
use part::Part;
use pipeline::Pipeline;
use source::{Block, Source, after, decompress};

/// The longest event, in bytes.
pub const EVENT_BYTES_MAX: usize = 64 << 20;

/// How to read a file.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadOptions {
    /// The format, if it is not to be told from the contents.
    pub format: Option<Format>,
    /// Values are `[key, value]` pairs. Only our own header and Porcupine's `:key` say so by
    /// themselves.
    pub keyed: bool,
}

/// A history that was read.
#[derive(Debug)]
pub struct Loaded {
    /// What happened.
    pub history: History,
    /// The format it was in.
    pub format: Format,
    /// What is odd about the file, though it can be judged.
    pub warnings: Flaws,
}

/// Reads a history and [validates](crate::validate()) it.
///
/// # Errors
/// [`ReadError::Io`] if the bytes cannot be had or decompressed; [`ReadError::Flawed`], with every
/// flaw, if they are not a history.
pub fn read(input: impl Read + Send, options: &ReadOptions) -> Result<Loaded, ReadError> {
    let mut source = Source::new(decompress(input)?);
    let mut beginning = source.beginning()?;
    let (layout, header) = open(&mut beginning, options.format)?;
    let mut assembly = Assembly::new(layout, header, options);
    source.resume(beginning);
    let Some(first) = source.block()? else { return assembly.finish() };
    let last = first.last;
    // Small files are not worth waking other threads.
    source.recycle(assembly.take(parse(layout, &first), first));
    if last || assembly.fatal {
        return assembly.finish();
    }
    Pipeline::new(layout, source, assembly).run()?.finish()
}

fn parse(layout: Layout, block: &Block) -> Part {
    let bytes = &block.bytes[..block.written()];
    let text = match simdutf8::compat::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        // A character cut short is a torn line like any other.
        Err(error) if error.error_len().is_none() && block.last => {
            String::from_utf8_lossy(&bytes[..error.valid_up_to()])
        }
        Err(_) => Cow::Owned(legible(bytes)),
    };
    let mut part = match layout.format {
        Format::Jsonl | Format::Json => json::parse(block, &text, layout.close.is_some()),
        Format::Edn => edn::parse(block, &text, layout),
        Format::Log => log::parse(block, &text),
    };
    if matches!(text, Cow::Owned(_)) {
        // An event that goes on is parsed again.
        let end = part.open.filter(|_| !block.last).unwrap_or(bytes.len());
        let mut place = block.start;
        for line in bytes[..end].split_inclusive(|&byte| byte == b'\n') {
            if let Err(error) = std::str::from_utf8(line) {
                let place = after(place, &line[..error.valid_up_to()]);
                let mend = "convert the file first, for example with iconv";
                part.flaws.push(Flaw::at(place, "this is not UTF-8", mend));
            }
            place = after(place, line);
        }
    }
    part
}

/// Text of the same length, with question marks where it is not UTF-8: what else is wrong with it can be told
/// at once.
fn legible(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|_| '?'));
    }
    text
}

/// A history in memory, read as [`read`] reads a file: for tests and small examples.
///
/// # Errors
/// As [`read`].
pub fn read_str(text: &str) -> Result<Loaded, ReadError> {
    read(text.as_bytes(), &ReadOptions::default())
}

/// The header a file begins with, if it is one of ours, without reading on.
///
/// # Errors
/// [`ReadError::Io`] if the bytes cannot be had; [`ReadError::Flawed`] if the header is damaged or
/// too new.
pub fn read_header(input: impl Read + Send) -> Result<Option<Header>, ReadError> {
    let mut beginning = Source::new(decompress(input)?).beginning()?;
    Ok(open(&mut beginning, None)?.1)
}

#[cfg(test)]
mod tests;
