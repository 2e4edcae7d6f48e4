//! serde_json visitors that parse events directly into an arena.

use std::fmt;

use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::format::event::{Field, Fields};
use crate::format::stream::{EventParser, NESTING_MAX, SyntaxError, TOO_DEEP};
use crate::storage::arena::Arena;
use crate::storage::word::{Word, tag};

pub(in crate::format) struct JsonParser<'t> {
    text: &'t str,
    /// Elements of the collections that are currently open.
    stack: Vec<Word>,
}

impl<'t> JsonParser<'t> {
    pub(in crate::format) const fn new(text: &'t str) -> Self {
        Self { text, stack: Vec::new() }
    }

    fn syntax_error(&self, start: usize, error: &serde_json::Error) -> SyntaxError {
        let lines = self.text[start..].split_inclusive('\n').take(error.line().saturating_sub(1));
        let end = start + lines.map(str::len).sum::<usize>() + error.column();
        // When it skips a number, serde_json reports a truncated one as invalid.
        if error.is_eof()
            || end >= self.text.len() && self.text.ends_with(['-', '+', '.', 'e', 'E'])
        {
            return SyntaxError::Incomplete;
        }
        SyntaxError::Invalid(end.saturating_sub(1).max(start), message(error))
    }
}

/// The message without serde_json's location, which is relative to the event.
fn message(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(&*text, |(message, _)| message).to_owned()
}

impl EventParser for JsonParser<'_> {
    fn skip_separators(&mut self, at: usize) -> Result<usize, SyntaxError> {
        Ok(self.text.len() - self.text[at..].trim_start_matches([' ', '\t', '\r', '\n', ',']).len())
    }

    fn event(
        &mut self,
        at: usize,
        arena: &mut Arena,
        fields: &mut Fields,
    ) -> Result<usize, SyntaxError> {
        let Self { text, stack } = self;
        let mut attempt = |exact| {
            *fields = Fields::default();
            stack.clear();
            let values = ValueVisitor { arena, stack, depth: 0, exact };
            let mut json = serde_json::Deserializer::from_str(&text[at..]);
            json.deserialize_map(EventVisitor { text, fields, values })?;
            Ok(at + json.into_iter::<IgnoredAny>().byte_offset())
        };
        attempt(false).or_else(|_| attempt(true)).map_err(|error| self.syntax_error(at, &error))
    }
}

struct EventVisitor<'a> {
    text: &'a str,
    fields: &'a mut Fields,
    values: ValueVisitor<'a>,
}

impl<'de> Visitor<'de> for EventVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an event object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { text, fields, mut values } = self;
        while let Some(field) = map.next_key()? {
            fields.mark(field).map_err(Error::custom)?;
            match field {
                Field::Key => fields.key = Some(map.next_value_seed(&mut values)?),
                Field::Value => fields.value = Some(map.next_value_seed(&mut values)?),
                Field::Server => fields.server = Some(map.next_value_seed(&mut values)?),
                Field::Error => fields.error = Some(map.next_value_seed(&mut values)?),
                _ => {
                    let raw = map.next_value::<&RawValue>()?.get();
                    let mut string = || values.parse(raw).ok()?.symbol();
                    let accepted = match field {
                        _ if field == Field::Unknown || raw == "null" => continue,
                        Field::F => string().map(|f| fields.f = Some(f)),
                        Field::Node => string().map(|node| fields.node = Some(node)),
                        _ => fields.set_scalar(field, raw),
                    };
                    if accepted.is_none() {
                        let offset = raw.as_ptr().addr() - text.as_ptr().addr();
                        fields.mistyped.get_or_insert((offset, field));
                    }
                }
            }
        }
        Ok(())
    }
}

struct ValueVisitor<'a> {
    arena: &'a mut Arena,
    stack: &'a mut Vec<Word>,
    depth: usize,
    /// Whether numbers are taken from their source text. serde_json rounds integers beyond 64 bits
    /// to floats, which would make different values equal. So the visitor accepts no floats, and
    /// an event that has one is parsed again in this slower mode.
    exact: bool,
}

impl ValueVisitor<'_> {
    fn parse(&mut self, json: &str) -> serde_json::Result<Word> {
        if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
            return Ok(self.arena.decimal(json));
        }
        serde_json::Deserializer::from_str(json).deserialize_any(self)
    }

    /// Opens a collection and returns the stack height at which its elements start.
    fn open<E: Error>(&mut self) -> Result<usize, E> {
        self.depth += 1;
        if self.depth > NESTING_MAX { Err(E::custom(TOO_DEEP)) } else { Ok(self.stack.len()) }
    }

    fn close(&mut self, tag: u64, base: usize) -> Word {
        self.depth -= 1;
        self.arena.collection(tag, self.stack.drain(base..).as_slice())
    }
}

impl<'de> DeserializeSeed<'de> for &mut ValueVisitor<'_> {
    type Value = Word;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Word, D::Error> {
        if !self.exact {
            return deserializer.deserialize_any(self);
        }
        let raw = <&RawValue>::deserialize(deserializer)?;
        self.parse(raw.get()).map_err(|error| Error::custom(message(&error)))
    }
}

impl<'de> Visitor<'de> for &mut ValueVisitor<'_> {
    type Value = Word;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Word, E> {
        Ok(Word::NIL)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Word, E> {
        Ok(Word::bool(value))
    }

    fn visit_i64<E>(self, n: i64) -> Result<Word, E> {
        Ok(self.arena.int(n))
    }

    fn visit_u64<E: Error>(self, n: u64) -> Result<Word, E> {
        self.visit_i64(n.try_into().map_err(E::custom)?)
    }

    fn visit_str<E>(self, text: &str) -> Result<Word, E> {
        Ok(self.arena.text(tag::STR, text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Word, A::Error> {
        let base = self.open()?;
        while let Some(item) = items.next_element_seed(&mut *self)? {
            self.stack.push(item);
        }
        Ok(self.close(tag::LIST, base))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Word, A::Error> {
        let base = self.open()?;
        while let Some(key) = map.next_key_seed(&mut *self)? {
            let value = map.next_value_seed(&mut *self)?;
            self.stack.extend([key, value]);
        }
        Ok(self.close(tag::MAP, base))
    }
}
