//! The formats, and how a file arranges its events.

use strum::{Display, EnumString};

/// A history file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumString)]
#[strum(serialize_all = "lowercase", parse_err_ty = UnknownFormat, parse_err_fn = UnknownFormat::new)]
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

/// The error for an unrecognized format name.
#[derive(Debug, Clone, thiserror::Error)]
#[error("unknown format {0:?}; expected jsonl, json, edn or log")]
pub struct UnknownFormat(String);

impl UnknownFormat {
    fn new(name: &str) -> Self {
        Self(name.to_owned())
    }
}

/// File-wide settings needed to parse any block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) format: Format,
    /// The closing bracket, if the file is one list.
    pub(super) close: Option<u8>,
}
