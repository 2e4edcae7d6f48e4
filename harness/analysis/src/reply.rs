//! Access to the key, the payload and the reply of a client operation.

use deposed_history::{Call, History, Position, ValueRef};

/// Splits an event's value into its key, if the history has keys, and its payload.
pub fn split(history: &History, position: Position) -> (Option<ValueRef<'_>>, ValueRef<'_>) {
    let value = history.op(position).value();
    if history.op(position).is_keyed()
        && let Some(pair) = value.as_list()
        && let (2, Some(key), Some(payload)) = (pair.len(), pair.get(0), pair.get(1))
    {
        return (Some(key), payload);
    }
    (None, value)
}

/// Returns a field of an operation's reply.
pub fn reply_field<'h>(history: &'h History, op: &Call, name: &str) -> Option<ValueRef<'h>> {
    split(history, op.completion()?).1.as_map()?.get(name)
}
