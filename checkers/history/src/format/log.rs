//! Parser for operations in Jepsen logs: `INFO  jepsen.util - 3⇥:ok⇥:read⇥nil`.
//!
//! It follows two conventions of Porcupine's etcd data: an error may take the place of the value
//! (`:info⇥:write⇥:timed-out`), and a `cas` fails only if its comparison was false.

use super::assembly::Assembly;
use super::block::{Block, location_after};
use super::edn::EdnParser;
use super::event::{Field, Fields};
use crate::diagnostic::Location;
use crate::storage::arena::Arena;
use crate::storage::word::{Word, tag};
use crate::{Diagnostic, OpType, PRECONDITION};

/// The loggers of operations. Jepsen has used the second since March 2026.
pub(super) const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];
const LEVELS: [&str; 5] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"];
const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];

/// Appends the operations in `text`. Returns the offset of its last line if that has no newline.
pub(super) fn parse(
    block: &Block,
    text: &str,
    assembly: &mut Assembly,
) -> Result<Option<usize>, Diagnostic> {
    for (number, line) in (block.start.0..).zip(text.split_inclusive('\n')) {
        let is_blank = line.trim().is_empty();
        if !line.ends_with('\n') {
            // Even if the line parses, its last value may be truncated: 4 instead of 42.
            return Ok((!is_blank).then_some(text.len() - line.len()));
        }
        if !is_blank {
            parse_line(line, (number, 1), assembly)?;
        }
    }
    Ok(None)
}

fn parse_line(line: &str, location: Location, assembly: &mut Assembly) -> Result<(), Diagnostic> {
    let mut fields = Fields::default();
    let mut malformed = false;
    if let Some((_, message)) = LOGGERS.iter().find_map(|logger| line.split_once(logger)) {
        let message =
            message.strip_prefix(':').unwrap_or(message).trim_start_matches([' ', '\t', '-']);
        let (process, after_process) = split_token(message);
        if fields.set_scalar(Field::Process, process).is_some() {
            let (kind, rest) = split_token(after_process.trim_start());
            if fields.set_scalar(Field::Type, kind).is_some() {
                let mut rest = rest.trim_start();
                return match operation(&mut rest, &mut fields, assembly.arena()) {
                    Ok(()) => assembly.push(fields, location),
                    Err(message) => {
                        let consumed = &line.as_bytes()[..line.len() - rest.len().max(1)];
                        Err(Diagnostic::at(location_after(location, consumed), message, ""))
                    }
                };
            }
            // Ordinary messages may also start with a number.
            malformed = !after_process.starts_with(' ') || kind.starts_with(':');
        }
    }
    let restore = "restore the line from the original log, or remove it";
    if malformed || has_operation_fragment(line) {
        let hint = "expected: INFO  jepsen.util - PROCESS :TYPE :F VALUE";
        return Err(Diagnostic::at(location, "malformed operation", hint));
    }
    if line.contains('\0') {
        return Err(Diagnostic::at(location, "the line contains NUL bytes", restore));
    }
    if LEVELS.iter().any(|level| line.contains(level))
        && [" - ", ": "].iter().any(|separator| line.trim().contains(separator))
    {
        assembly.messages += 1;
    } else {
        assembly.unrecognized.push(Diagnostic::at(location, "not a log line", restore));
    }
    Ok(())
}

fn split_token(text: &str) -> (&str, &str) {
    text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()))
}

/// Whether the text has an operation type in column layout. Jepsen also logs its test map and its
/// results, in which types appear as `{:type :info, …}` or `:ok-count`.
fn has_operation_fragment(text: &str) -> bool {
    TYPES.iter().flat_map(|kind| text.match_indices(kind)).any(|(at, kind)| {
        let before = &text[..at];
        let after = &text[at + kind.len()..];
        let function_follows = after.starts_with(' ') && after.trim_start().starts_with(':');
        before.ends_with('\t')
            || after.starts_with('\t')
            || function_follows && !before.ends_with(":type ")
    })
}

/// Parses the function, value and optional error. On failure, `rest` starts at the problem.
fn operation(rest: &mut &str, fields: &mut Fields, arena: &mut Arena) -> Result<(), &'static str> {
    let f = next_value(rest, arena)?.symbol().ok_or("the function is not a keyword")?;
    let mut value = next_value(rest, arena)?;
    let has_error = matches!(fields.kind, Some(OpType::Fail | OpType::Info));
    let is_logger =
        |logger: &&str| rest.split(logger).skip(1).any(|after| after.starts_with(" - "));
    if LOGGERS.iter().any(is_logger) || !has_error && TYPES.iter().any(|kind| rest.contains(kind)) {
        return Err("another operation begins on the same line");
    }
    let text = rest.trim_end();
    let mut error = match next_value(rest, arena) {
        _ if text.is_empty() => Word::NIL,
        Ok(error) if rest.is_empty() && error.tag() != tag::LITERAL => error,
        _ => arena.text(tag::STR, text),
    };
    if has_error && error == Word::NIL {
        if value.tag() == tag::KEYWORD {
            (value, error) = (Word::NIL, value);
        } else if fields.kind == Some(OpType::Fail) && arena.strings.get(f) == "cas" {
            error = arena.text(tag::STR, PRECONDITION);
        }
    }
    (fields.f, fields.value, fields.error) = (Some(f), Some(value), Some(error));
    Ok(())
}

fn next_value(rest: &mut &str, arena: &mut Arena) -> Result<Word, &'static str> {
    let mut parser = EdnParser::new(rest, true);
    let value = parser.value(arena, 1).map_err(|_| "expected a complete EDN value")?;
    *rest = rest[parser.at..].trim_start();
    Ok(value)
}
