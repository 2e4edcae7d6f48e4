//! Format detection and header parsing.

use std::fmt;
use std::str::FromStr;

use super::block::Block;
use super::edn::{EdnParser, HEADER_COMMENT, KEYWORDS_ARE_TEXT};
use crate::{Diagnostic, Header, SCHEMA_VERSION};

/// A history file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// deposed's format: a header, then one JSON object per line.
    Jsonl,
    /// elle-cli's format: an array or stream of JSON objects.
    Json,
    /// A stream or list of EDN maps, as used by Jepsen, Knossos and Porcupine.
    Edn,
    /// A Jepsen log, as in Porcupine's etcd data.
    Log,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 4] = [Self::Jsonl, Self::Json, Self::Edn, Self::Log];

    /// `jsonl`, `json`, `edn`, `log`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Jsonl => "jsonl",
            Self::Json => "json",
            Self::Edn => "edn",
            Self::Log => "log",
        }
    }

    /// Whether an unterminated event appears to contain further events. That means a quote is
    /// missing in a one-line file, rather than that the file is truncated.
    pub(super) fn has_several_events(self, text: &[u8]) -> bool {
        let (process, kind): (&[u8], &[u8]) = match self {
            Self::Jsonl | Self::Log => return false,
            Self::Json => (b"\"process\"", b"\"type\""),
            Self::Edn => (b":process ", b":type "),
        };
        let count = |name| memchr::memmem::find_iter(text, name).count();
        // An error map may have a `type` of its own, so prefer counting processes.
        count(process) > 1 || count(process) == 0 && count(kind) > 1
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for an unrecognized format name.
#[derive(Debug, Clone, thiserror::Error)]
#[error("unknown format {0:?}; expected jsonl, json, edn or log")]
pub struct UnknownFormat(String);

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(name: &str) -> Result<Self, UnknownFormat> {
        let found = Self::ALL.into_iter().find(|format| format.as_str() == name);
        found.ok_or_else(|| UnknownFormat(name.to_owned()))
    }
}

/// File-wide settings needed to parse any block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) format: Format,
    /// The closing bracket, if the file is one list.
    pub(super) close: Option<u8>,
    /// Whether the file has the [`KEYWORDS_ARE_TEXT`] comment.
    pub(super) keywords_are_text: bool,
}

/// Parses and removes everything before the first event.
pub(super) fn parse_preamble(
    block: &mut Block,
    wanted: Option<Format>,
) -> Result<(Layout, Option<Header>), Diagnostic> {
    if block.bytes.starts_with(b"\xEF\xBB\xBF") {
        block.advance(3);
    }
    let found = wanted.map_or_else(|| detect(&block.bytes), Ok);
    let format = found.map_err(|(message, hint)| Diagnostic::at(block.start, message, hint))?;
    let mut layout = Layout { format, close: None, keywords_are_text: false };
    let blank = |block: &Block| {
        block.bytes.iter().position(|&byte| !is_blank(byte)).unwrap_or(block.bytes.len())
    };
    if format == Format::Log {
        return Ok((layout, None));
    }
    block.advance(blank(block));
    let line_end = memchr::memchr(b'\n', &block.bytes).unwrap_or(block.bytes.len());
    let line = &block.bytes[..line_end];
    let header = match format {
        Format::Edn => line.strip_prefix(HEADER_COMMENT.as_bytes()),
        _ => Some(line).filter(|line| is_header(line)),
    };
    let header = header.map(|json| parse_header(json, block.start.0)).transpose()?;
    if header.is_some() {
        layout.format = if format == Format::Json { Format::Jsonl } else { format };
        block.advance(line_end);
    }
    // Comments may precede the list.
    loop {
        block.advance(blank(block));
        let comment = format == Format::Edn && block.bytes.first() == Some(&b';');
        layout.keywords_are_text |= block.bytes.starts_with(KEYWORDS_ARE_TEXT.as_bytes());
        let Some(end) = memchr::memchr(b'\n', &block.bytes).filter(|_| comment) else { break };
        block.advance(end);
    }
    if format == Format::Edn && block.bytes.first() == Some(&b'#') {
        block.advance(tagged_list(block).unwrap_or(0));
    }
    layout.close = match (format, block.bytes.first()) {
        (Format::Log, _) => None,
        (_, Some(b'[')) => Some(b']'),
        (Format::Edn, Some(b'(')) => Some(b')'),
        _ => None,
    };
    if layout.close.is_some() {
        block.advance(1);
    }
    Ok((layout, header))
}

/// The offset of a top-level list that is preceded only by tags.
fn tagged_list(block: &Block) -> Option<usize> {
    let mut parser = EdnParser::new(block.bytes.utf8_chunks().next()?.valid(), true, false);
    parser.skip_tags(0).ok()?;
    matches!(block.bytes.get(parser.at), Some(b'[' | b'(')).then_some(parser.at)
}

const fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',')
}

/// Detects the format from the first bytes. The error is a message and a hint.
fn detect(bytes: &[u8]) -> Result<Format, (&'static str, &'static str)> {
    let mut rest = bytes.iter().copied().filter(|&byte| !is_blank(byte));
    match rest.next() {
        None => Ok(Format::Jsonl),
        Some(b'{' | b'[') => Ok(match rest.find(|byte| !matches!(byte, b'{' | b'[')) {
            Some(b'"') => Format::Json,
            // Only brackets: an empty list, or a truncated first line.
            None | Some(b']' | b'}') => Format::Json,
            Some(_) => Format::Edn,
        }),
        Some(b'(' | b';' | b'#') => Ok(Format::Edn),
        _ if bytes.starts_with(b"JEPSEN") => Err((
            "this is Jepsen's binary store format",
            "use the history.edn in the same directory",
        )),
        _ if memchr::memmem::find(bytes, b"jepsen.util").is_some() => Ok(Format::Log),
        Some(b'0'..=b'9') if memchr::memmem::find(bytes, b":invoke").is_some() => {
            Err(("this is Jepsen's history.txt", "use the history.edn in the same directory"))
        }
        _ => Err((
            "not a history: expected JSON, EDN or a Jepsen log",
            "if it is one, specify the format explicitly",
        )),
    }
}

fn is_header(line: &[u8]) -> bool {
    let has = |name: &[u8]| memchr::memmem::find(line, name).is_some();
    line.starts_with(b"{") && has(b"\"schema\"") && !has(b"\"type\"")
}

fn parse_header(json: &[u8], line: u64) -> Result<Header, Diagnostic> {
    #[derive(serde::Deserialize)]
    struct Schema {
        schema: u32,
    }
    let invalid = |error: serde_json::Error| Diagnostic {
        column: Some(error.column() as u64),
        ..Diagnostic::at_line(line, format!("invalid header: {error}"), "")
    };
    let Schema { schema } = serde_json::from_slice(json).map_err(invalid)?;
    if schema > SCHEMA_VERSION {
        let message = format!(
            "the history has schema {schema}, but this version reads up to {SCHEMA_VERSION}"
        );
        return Err(Diagnostic::at_line(
            line,
            message,
            "use the version that wrote it, or a newer one",
        ));
    }
    serde_json::from_slice(json).map_err(invalid)
}
