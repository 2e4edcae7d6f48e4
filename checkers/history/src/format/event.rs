//! Format-independent fields of an event, as a parser collects them.

use serde::Deserialize;

use crate::storage::strings::Symbol;
use crate::storage::word::Word;
use crate::{OpType, Process};

/// A field of an event. Unknown fields are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
pub(super) enum Field {
    Index,
    Time,
    Wall,
    Process,
    Type,
    F,
    Key,
    Value,
    Error,
    Node,
    Server,
    #[serde(other)]
    Unknown,
}

impl Field {
    pub(super) fn named(name: &str) -> Self {
        use serde::de::value::{Error, StrDeserializer};
        Self::deserialize(StrDeserializer::<Error>::new(name)).unwrap_or(Self::Unknown)
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The error message for a value of the wrong type.
    pub(super) fn type_error(self) -> String {
        let expected = match self {
            Self::Index => "a non-negative integer",
            Self::Time => "a non-negative integer (nanoseconds since the start of the run)",
            Self::Wall => "an integer (nanoseconds since the Unix epoch)",
            Self::Process => "an integer from 0 to 4294967294, nemesis or log",
            Self::Type => "invoke, ok, fail or info",
            _ => "a string",
        };
        format!("{:?} must be {expected}", self.name())
    }
}

/// The fields of one event, collected in any order.
#[derive(Debug, Default)]
pub(super) struct Fields {
    seen: u16,
    pub(super) kind: Option<OpType>,
    pub(super) process: Option<Process>,
    pub(super) f: Option<Symbol>,
    pub(super) key: Option<Word>,
    pub(super) value: Option<Word>,
    pub(super) error: Option<Word>,
    pub(super) server: Option<Word>,
    pub(super) time: Option<u64>,
    pub(super) wall: Option<i64>,
    pub(super) index: Option<u64>,
    pub(super) node: Option<Symbol>,
    /// Byte offset and name of the first field with a value of the wrong type.
    pub(super) mistyped: Option<(usize, Field)>,
}

impl Fields {
    /// Records that a field is present. Returns an error message if it is a duplicate.
    pub(super) fn mark(&mut self, field: Field) -> Result<(), String> {
        let bit = 1 << field as u16;
        if self.seen & bit != 0 && field != Field::Unknown {
            return Err(format!("{:?} appears twice in one event", field.name()));
        }
        self.seen |= bit;
        Ok(())
    }

    /// Sets a numeric or enumerated field from its source text, such as `7`, `:ok` or `"ok"`.
    /// Returns `None` if the text is not valid for the field.
    pub(super) fn set_scalar(&mut self, field: Field, token: &str) -> Option<()> {
        let name =
            || token.strip_prefix(':').or_else(|| token.strip_prefix('"')?.strip_suffix('"'));
        let number = token.strip_suffix('N').unwrap_or(token);
        match field {
            // Jepsen writes -1 for an absent index or time.
            Field::Index | Field::Time if token == "-1" => {}
            Field::Index => self.index = Some(number.parse().ok()?),
            Field::Time => self.time = Some(number.parse().ok()?),
            Field::Wall => self.wall = Some(number.parse().ok()?),
            Field::Type => self.kind = Some(name()?.parse().ok()?),
            Field::Process => {
                self.process = Some(match name() {
                    Some("nemesis") => Process::Nemesis,
                    Some("log") => Process::Log,
                    // Checkers reserve `u32::MAX` for "no process".
                    _ => Process::Client(number.parse().ok().filter(|&id| id < u32::MAX)?),
                });
            }
            _ => return None,
        }
        Some(())
    }
}
