//! Values as JSON: how they are kept in stores and spoken to client programs.

use deposed_history::Value;
use serde_json::{Map, Number};

/// A value as JSON. Keywords become text, and so do keys that are not text.
pub(crate) fn from_value(value: &Value) -> serde_json::Value {
    match value {
        Value::Nil => serde_json::Value::Null,
        Value::Bool(b) => (*b).into(),
        Value::Int(n) => (*n).into(),
        Value::Float(x) => Number::from_f64(*x).map_or(serde_json::Value::Null, Into::into),
        Value::Str(text) | Value::Keyword(text) => (&**text).into(),
        Value::List(items) => items.iter().map(from_value).collect(),
        Value::Map(pairs) => {
            let key = |key: &Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            let pairs = pairs.iter().map(|(k, v)| (key(k), from_value(v)));
            serde_json::Value::Object(pairs.collect::<Map<_, _>>())
        }
    }
}
