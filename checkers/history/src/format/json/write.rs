//! JSON serialization of histories, events and values.

use std::io::{self, Write};

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::{Header, History, Op, Process, Value};

/// Writes a history as JSON Lines, header first.
///
/// # Errors
/// Any I/O error of `out`.
pub fn write(out: impl Write, history: &History) -> io::Result<()> {
    let mut out = io::BufWriter::new(out);
    write_line(&mut out, history.header())?;
    for op in history.ops() {
        write_line(&mut out, &JsonEvent { op: &op.to_op(), timed: history.is_timed() })?;
    }
    out.flush()
}

/// Appends the header line.
pub fn write_header(out: &mut Vec<u8>, header: &Header) {
    write_line(out, header).expect("writing to a Vec cannot fail");
}

/// Appends the line of one event. Absent `wall`, `error`, `node` and `server` fields are omitted.
pub fn write_op(out: &mut Vec<u8>, op: &Op) {
    write_line(out, &JsonEvent { op, timed: true }).expect("writing to a Vec cannot fail");
}

fn write_line(mut out: impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut out, value)?;
    out.write_all(b"\n")
}

struct JsonEvent<'a> {
    op: &'a Op,
    timed: bool,
}

impl Serialize for JsonEvent<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let op = self.op;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("index", &op.index)?;
        if self.timed {
            map.serialize_entry("time", &op.time)?;
        }
        if let Some(wall) = &op.wall {
            map.serialize_entry("wall", wall)?;
        }
        match op.process {
            Process::Client(id) => map.serialize_entry("process", &id)?,
            named => map.serialize_entry("process", &named.to_string())?,
        }
        map.serialize_entry("type", op.kind.as_str())?;
        map.serialize_entry("f", &op.f)?;
        map.serialize_entry("value", &op.value)?;
        if !op.error.is_nil() {
            map.serialize_entry("error", &op.error)?;
        }
        if let Some(node) = &op.node {
            map.serialize_entry("node", node)?;
        }
        if !op.server.is_nil() {
            map.serialize_entry("server", &op.server)?;
        }
        map.end()
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Nil => serializer.serialize_unit(),
            Self::Bool(value) => value.serialize(serializer),
            Self::Int(n) => n.serialize(serializer),
            Self::Float(x) if x.is_finite() => x.serialize(serializer),
            Self::Float(x) => serializer.collect_str(x),
            Self::Str(text) | Self::Keyword(text) => text.serialize(serializer),
            Self::Literal(text) => match serde_json::from_str::<&RawValue>(text) {
                Ok(number) if text.parse::<f64>().is_ok() => number.serialize(serializer),
                _ => text.serialize(serializer),
            },
            Self::List(items) | Self::Set(items) => items.serialize(serializer),
            Self::Map(pairs) => serializer.collect_map(pairs.iter().map(|(key, value)| {
                (key.as_str().map_or_else(|| key.to_string(), str::to_owned), value)
            })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OpType;

    fn line(op: &Op) -> String {
        let mut out = Vec::new();
        write_op(&mut out, op);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn absent_fields_are_omitted() {
        let op = Op::new(OpType::Invoke, Process::Nemesis, "partition", Value::Nil);
        assert_eq!(
            line(&op),
            "{\"index\":0,\"time\":0,\"process\":\"nemesis\",\"type\":\"invoke\",\
             \"f\":\"partition\",\"value\":null}\n"
        );
    }

    #[test]
    fn every_value_type_is_valid_json() {
        let op = Op {
            index: 7,
            time: u64::MAX,
            wall: Some(-5),
            error: Value::str("quote \" slash \\ line\n bell \u{7} é 𝄞"),
            node: Some("n1".into()),
            ..Op::new(
                OpType::Info,
                Process::Client(u32::MAX),
                "txn",
                Value::List(vec![
                    Value::Bool(true),
                    Value::Int(i64::MIN),
                    Value::Float(1.0),
                    Value::Float(f64::NAN),
                    Value::Keyword("append".into()),
                    Value::Map(vec![(1.into(), Value::Nil), ("k".into(), Value::Bool(false))]),
                ]),
            )
        };
        let parsed: serde_json::Value = serde_json::from_str(&line(&op)).unwrap();
        assert_eq!(
            parsed,
            serde_json::json!({
                "index": 7, "time": u64::MAX, "wall": -5, "process": u32::MAX, "type": "info",
                "f": "txn", "error": "quote \" slash \\ line\n bell \u{7} é 𝄞", "node": "n1",
                "value": [true, i64::MIN, 1.0, "NaN", "append", {"1": null, "k": false}],
            })
        );
    }
}
