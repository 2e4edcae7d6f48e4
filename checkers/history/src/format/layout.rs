//! The formats, and how a file arranges its events.

use std::fmt;
use std::str::FromStr;

/// A history file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// deposed's format: a header, then one JSON object per line.
    Jsonl,
    /// elle-cli's format: an array or stream of JSON objects.
    Json,
    /// A stream or list of EDN maps, as used by Jepsen, Knossos and Porcupine.
    Edn,
    /// A Jepsen log, as in Porcupine's etcd data.
    Log,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 4] = [Self::Jsonl, Self::Json, Self::Edn, Self::Log];

    /// `jsonl`, `json`, `edn`, `log`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Jsonl => "jsonl",
            Self::Json => "json",
            Self::Edn => "edn",
            Self::Log => "log",
        }
    }

    /// Whether an unterminated event appears to contain further events. That means a quote is
    /// missing in a one-line file, rather than that the file is truncated.
    pub(super) fn has_several_events(self, text: &[u8]) -> bool {
        let (process, kind): (&[u8], &[u8]) = match self {
            Self::Jsonl | Self::Log => return false,
            Self::Json => (b"\"process\"", b"\"type\""),
            Self::Edn => (b":process ", b":type "),
        };
        let count = |name| memchr::memmem::find_iter(text, name).count();
        // An error map may have a `type` of its own, so prefer counting processes.
        count(process) > 1 || count(process) == 0 && count(kind) > 1
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for an unrecognized format name.
#[derive(Debug, Clone, thiserror::Error)]
#[error("unknown format {0:?}; expected jsonl, json, edn or log")]
pub struct UnknownFormat(String);

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(name: &str) -> Result<Self, UnknownFormat> {
        let found = Self::ALL.into_iter().find(|format| format.as_str() == name);
        found.ok_or_else(|| UnknownFormat(name.to_owned()))
    }
}

/// File-wide settings needed to parse any block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) format: Format,
    /// The closing bracket, if the file is one list.
    pub(super) close: Option<u8>,
}
