//! Format detection and header parsing.

use super::block::Block;
use super::edn::EdnParser;
use super::layout::{Format, Layout};
use crate::{Diagnostic, Header, SCHEMA_VERSION};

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
    let mut layout = Layout { format, close: None };
    let blank = |block: &Block| {
        block.bytes.iter().position(|&byte| !is_blank(byte)).unwrap_or(block.bytes.len())
    };
    if format == Format::Log {
        return Ok((layout, None));
    }
    block.advance(blank(block));
    let line_end = memchr::memchr(b'\n', &block.bytes).unwrap_or(block.bytes.len());
    let line = &block.bytes[..line_end];
    let has_header = format != Format::Edn && is_header(line);
    let header = has_header.then(|| parse_header(line, block.start.0)).transpose()?;
    if has_header {
        layout.format = Format::Jsonl;
        block.advance(line_end);
    }
    // Comments may precede the list.
    loop {
        block.advance(blank(block));
        let comment = format == Format::Edn && block.bytes.first() == Some(&b';');
        let Some(end) = memchr::memchr(b'\n', &block.bytes).filter(|_| comment) else { break };
        block.advance(end);
    }
    if format == Format::Edn && block.bytes.first() == Some(&b'#') {
        block.advance(tagged_list(block).unwrap_or(0));
    }
    layout.close = match (format, block.bytes.first()) {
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
    let mut parser = EdnParser::new(block.bytes.utf8_chunks().next()?.valid(), true);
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
        _ if super::log::LOGGERS
            .iter()
            .any(|name| memchr::memmem::find(bytes, name.as_bytes()).is_some()) =>
        {
            Ok(Format::Log)
        }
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
    let invalid = |error: serde_json::Error| {
        Diagnostic::at((line, error.column() as u64), format!("invalid header: {error}"), "")
    };
    let Schema { schema } = serde_json::from_slice(json).map_err(invalid)?;
    if schema > SCHEMA_VERSION {
        let message = format!(
            "the history has schema {schema}, but this version reads up to {SCHEMA_VERSION}"
        );
        let hint = "use the version that wrote it, or a newer one";
        return Err(Diagnostic::at_line(line, message, hint));
    }
    serde_json::from_slice(json).map_err(invalid)
}
