//! Values that are stored as text of any size, while the history has only their numbers.
//!
//! The text follows from the number and the size, and begins with both. So a read can be checked byte
//! by byte without a record of what was written.

use std::fmt::Write;

use deposed_history::Value;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::{Client, ClientError, Invocation, excerpt};

/// The name of the operation that writes `[key, number]` as text.
pub const WRITE_TEXT: &str = "write-text";
/// The name of the operation that reads such a text back.
pub const READ_TEXT: &str = "read-text";

/// Has a client perform an operation. For [`WRITE_TEXT`] and [`READ_TEXT`], the client sees text
/// where the caller sees numbers. A text that is not intact is returned as a short description.
///
/// # Errors
/// Those of [`Client::invoke`].
pub async fn invoke(client: &mut dyn Client, op: &Invocation) -> Result<Value, ClientError> {
    match (&*op.name, op.value.as_list()) {
        (WRITE_TEXT, Some([key, Value::Int(number)])) => {
            let value = Value::pair(key.clone(), encode(*number, op.padding));
            client.invoke(&Invocation { value, ..op.clone() }).await?;
            Ok(op.value.clone())
        }
        (READ_TEXT, _) => {
            let reply = client.invoke(op).await?;
            Ok(match reply.as_list() {
                Some([key, Value::Str(text)]) => Value::pair(key.clone(), decode(text)),
                _ => reply,
            })
        }
        _ => client.invoke(op).await,
    }
}

/// Returns `NUMBER-PADDING-` and that many random hexadecimal digits, so that it compresses badly.
fn encode(number: i64, padding: usize) -> String {
    let mut text = format!("{number}-{padding}-");
    let length = text.len() + padding;
    let mut rng = ChaCha8Rng::seed_from_u64(number as u64);
    while text.len() < length {
        write!(text, "{:016x}", rng.random::<u64>()).expect("a string grows");
    }
    text.truncate(length);
    text
}

fn decode(text: &str) -> Value {
    let number = || {
        let mut fields = text.splitn(3, '-');
        let number = fields.next()?.parse().ok()?;
        let padding = fields.next()?.parse().ok()?;
        (fields.next()?.len() == padding && encode(number, padding) == text).then_some(number)
    };
    let description = || format!("{} bytes, not intact: {}", text.len(), excerpt(text, 24)).into();
    number().map_or_else(description, Value::Int)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_text_gives_its_number() {
        for padding in [0, 1, 16, 1000] {
            assert_eq!(decode(&encode(7, padding)), Value::Int(7));
        }
        let text = encode(7, 1000);
        let other = encode(8, 1000);
        let mixed = format!("{}{}", &text[..500], &other[500..]);
        for damaged in [&text[..900], &text.repeat(2), &mixed, "7-99999999999-", "7", ""] {
            assert!(decode(damaged).as_str().is_some_and(|text| text.len() < 100), "{damaged}");
        }
    }
}
