//! Parses a block as a stream of JSON or EDN events.

use super::assembly::Assembly;
use super::block::{Block, location_after};
use super::event::Fields;
use crate::Diagnostic;
use crate::storage::arena::Arena;

/// The maximum size of one event, in bytes.
pub(super) const EVENT_BYTES_MAX: usize = 64 << 20;

/// The maximum nesting depth of collections, which bounds the parsers' recursion.
pub(super) const NESTING_MAX: usize = 64;

pub(super) const TOO_DEEP: &str =
    "values are nested more than 64 levels deep; check for an unclosed bracket";

#[derive(Debug)]
pub(super) enum SyntaxError {
    /// The text ended in the middle of a value.
    Incomplete,
    /// The text is malformed at a byte offset.
    Invalid(usize, String),
}

/// The syntax of events. Both methods start at a byte offset and return the offset they reached.
pub(super) trait EventParser {
    fn skip_separators(&mut self, at: usize) -> Result<usize, SyntaxError>;

    fn event(
        &mut self,
        at: usize,
        arena: &mut Arena,
        fields: &mut Fields,
    ) -> Result<usize, SyntaxError>;
}

/// Appends the events in `text`, which starts between two events. Returns the offset of an event
/// that continues past its end.
pub(super) fn parse(
    mut parser: impl EventParser,
    block: &Block,
    text: &str,
    assembly: &mut Assembly,
) -> Result<Option<usize>, Diagnostic> {
    let bytes = text.as_bytes();
    let mut next = 0;
    let mut start = 0;
    let mut location = block.start;
    loop {
        let skipped = parser.skip_separators(next);
        let previous = std::mem::replace(&mut start, *skipped.as_ref().unwrap_or(&next));
        location = location_after(location, &bytes[previous..start]);
        let Some(&first) = bytes.get(start) else { return Ok(None) };
        if assembly.closed && skipped.is_ok() {
            let message = "unexpected data after the end of the list";
            return Err(Diagnostic::at(location, message, "use one file per history"));
        }
        if Some(first) == assembly.layout.close {
            (assembly.closed, next) = (true, start + 1);
            continue;
        }
        let error_at =
            |at, message| Diagnostic::at(location_after(location, &bytes[start..at]), message, "");
        let mut fields = Fields::default();
        let error = match skipped.and_then(|at| parser.event(at, assembly.arena(), &mut fields)) {
            Ok(end) => {
                if let Some((at, field)) = fields.mistyped {
                    return Err(error_at(at, field.type_error()));
                }
                assembly.push(fields, location)?;
                next = end;
                continue;
            }
            Err(error) => error,
        };

        // A truncated line swallows the following events, so the parser notices too late. Blame
        // that line.
        let may_read_on = !block.last && bytes.len() - start <= EVENT_BYTES_MAX;
        let end = match error {
            SyntaxError::Invalid(at, _) => bytes.len().min(at + 1),
            SyntaxError::Incomplete if may_read_on => return Ok(Some(start)),
            SyntaxError::Incomplete => bytes.len(),
        };
        if let Some(line) = next_event_line(&bytes[start..end], location.1) {
            let message =
                "the line ends before its event does; check for a missing quote or bracket";
            return Err(error_at(start + line - 1, message.into()));
        }
        // The end of the block may be what looks malformed, unless another event follows.
        let is_certain =
            |at: usize| !may_read_on || next_event_line(&bytes[at..], location.1.max(2)).is_some();
        return match error {
            SyntaxError::Invalid(at, message) if is_certain(at) => Err(error_at(at, message)),
            _ => Ok(Some(start)),
        };
    }
}

/// The offset of the first later line on which an event starts at or before `column`.
fn next_event_line(bytes: &[u8], column: u64) -> Option<usize> {
    memchr::memchr_iter(b'\n', bytes).map(|end| end + 1).find(|&start| {
        let indent = bytes[start..].iter().take_while(|&&byte| byte == b' ').count();
        (indent as u64) < column && matches!(bytes.get(start + indent), Some(b'{' | b'#'))
    })
}
