//! Writes EDN as Jepsen does, one map per line, with deposed's header in a comment.
//!
//! Jepsen and Elle expect keywords for micro-operation names and transfer fields. In a history
//! without keywords (one read from JSON) those strings are converted, and a comment records this so
//! that reading the file restores them.

use std::io::{self, Write};

use super::{HEADER_COMMENT, KEYWORD_TAG, KEYWORDS_ARE_TEXT};
use crate::{History, Op, Process, Value};

/// Writes a history as EDN.
///
/// # Errors
/// Any I/O error of `out`.
pub fn write(mut out: impl Write, history: &History) -> io::Result<()> {
    let mut line = Vec::new();
    line.extend_from_slice(HEADER_COMMENT.as_bytes());
    crate::jsonl::write_header(&mut line, history.header());
    let has_names = [TXN, TRANSFER].into_iter().any(|f| history.symbol(f).is_some());
    let names_are_text = has_names && !history.has_keywords();
    if names_are_text {
        line.extend_from_slice(KEYWORDS_ARE_TEXT.as_bytes());
        line.push(b'\n');
    }
    for op in history.ops() {
        let mut op = op.to_op();
        if names_are_text {
            let value = match &mut op.value {
                Value::List(pair) if history.header().keyed && pair.len() == 2 => &mut pair[1],
                value => value,
            };
            convert_names_to_keywords(&op.f, value);
        }
        write_event(&mut line, &op, history.is_timed())?;
        out.write_all(&line)?;
        line.clear();
    }
    out.write_all(&line)?;
    out.flush()
}

const TXN: &str = "txn";

const TRANSFER: &str = "transfer";

/// Converts micro-operation names and transfer fields from strings to keywords.
fn convert_names_to_keywords(f: &str, value: &mut Value) {
    let name = |value: &mut Value| {
        if let Value::Str(text) = value
            && is_keyword(text)
        {
            *value = Value::Keyword(text.clone());
        }
    };
    match value {
        Value::List(mops) if f == TXN => mops.iter_mut().for_each(|mop| {
            if let Value::List(parts) = mop
                && let [first, _, _] = &mut parts[..]
            {
                name(first);
            }
        }),
        Value::Map(pairs) if f == TRANSFER => pairs.iter_mut().for_each(|(key, _)| name(key)),
        _ => {}
    }
}

/// Appends the line of one event.
pub fn write_op(out: &mut Vec<u8>, op: &Op) {
    write_event(out, op, true).expect("writing to a Vec cannot fail");
}

fn write_event(out: &mut Vec<u8>, op: &Op, timed: bool) -> io::Result<()> {
    write!(out, "{{:index {}", op.index)?;
    if timed {
        write!(out, ", :time {}", op.time)?;
    }
    if let Some(wall) = op.wall {
        write!(out, ", :wall {wall}")?;
    }
    let colon = if matches!(op.process, Process::Client(_)) { "" } else { ":" };
    write!(out, ", :type :{}, :process {colon}{}", op.kind, op.process)?;
    let f = if is_keyword(&op.f) { Value::Keyword } else { Value::Str };
    write_value(out, ", :f ", &f(op.f.clone()))?;
    write_value(out, ", :value ", &op.value)?;
    if !op.error.is_nil() {
        write_value(out, ", :error ", &op.error)?;
    }
    if let Some(node) = &op.node {
        write_value(out, ", :node ", &Value::Str(node.clone()))?;
    }
    if !op.server.is_nil() {
        write_value(out, ", :server ", &op.server)?;
    }
    out.write_all(b"}\n")
}

fn write_value(out: &mut Vec<u8>, prefix: &str, value: &Value) -> io::Result<()> {
    out.write_all(prefix.as_bytes())?;
    match value {
        Value::Float(x) if x.is_nan() => out.write_all(b"##NaN"),
        Value::Float(f64::INFINITY) => out.write_all(b"##Inf"),
        Value::Float(f64::NEG_INFINITY) => out.write_all(b"##-Inf"),
        // Clojure reads all of JSON's escapes.
        Value::Str(text) => Ok(serde_json::to_writer(out, text)?),
        Value::Keyword(name) if !is_keyword(name) => {
            write_value(out, &format!("#{KEYWORD_TAG} "), &Value::Str(name.clone()))
        }
        Value::List(items) | Value::Set(items) => {
            let (open, close) =
                if matches!(value, Value::Set(_)) { ("#{", "}") } else { ("[", "]") };
            out.write_all(open.as_bytes())?;
            for (i, item) in items.iter().enumerate() {
                write_value(out, if i > 0 { " " } else { "" }, item)?;
            }
            out.write_all(close.as_bytes())
        }
        Value::Map(pairs) => {
            out.write_all(b"{")?;
            for (i, (key, value)) in pairs.iter().enumerate() {
                write_value(out, if i > 0 { ", " } else { "" }, key)?;
                write_value(out, " ", value)?;
            }
            out.write_all(b"}")
        }
        _ => write!(out, "{value}"),
    }
}

/// Whether `text` is a valid keyword name.
fn is_keyword(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && text.bytes().all(|byte| {
            byte.is_ascii_alphanumeric()
                || matches!(byte, b'.' | b'*' | b'+' | b'!' | b'-' | b'_' | b'?' | b'/' | b'=')
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OpType;

    #[test]
    fn events_look_like_jepsens() {
        let mut out = Vec::new();
        let op = Op {
            error: Value::Keyword("timed-out".into()),
            node: Some("n1".into()),
            ..Op::new(
                OpType::Info,
                Process::Client(3),
                "txn",
                Value::List(vec![
                    Value::List(vec![Value::Keyword("append".into()), 8.into(), 1.into()]),
                    Value::Map(vec![(0.into(), Value::Float(1.0)), ("k".into(), Value::Nil)]),
                ]),
            )
        };
        write_op(&mut out, &op);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "{:index 0, :time 0, :type :info, :process 3, :f :txn, \
             :value [[:append 8 1] {0 1.0, \"k\" nil}], :error :timed-out, :node \"n1\"}\n"
        );
    }
}
