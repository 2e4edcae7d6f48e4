//! An event as a history stores it.

use rustc_hash::FxHashMap;

use super::strings::Symbol;
use super::word::Word;
use crate::diagnostic::Location;
use crate::{OpType, Process};

/// The maximum number of events, which leaves room in 32 bits for ids derived from them.
pub(crate) const EVENTS_MAX: usize = (1 << 30) - 1;

/// An [`Op`](crate::Op) whose strings and values are in an arena.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) kind: OpType,
    pub(crate) process: Process,
    pub(crate) f: Symbol,
    pub(crate) value: Word,
    pub(crate) error: Word,
    pub(crate) time: u64,
    pub(crate) wall: Option<i64>,
    pub(crate) index: u64,
    pub(crate) node: Option<Symbol>,
    pub(crate) server: Word,
    /// The line is 0 if the event was not read from a file.
    pub(crate) location: Location,
}

/// Positions of events that reuse an index, each with the position of the previous use.
pub(crate) fn repeated_indices(events: &[Event]) -> impl Iterator<Item = (usize, usize)> {
    // Ascending indices, as most histories have, need no table.
    let len = if events.is_sorted_by(|a, b| a.index < b.index) { 0 } else { events.len() };
    let mut last = FxHashMap::default();
    (0..len).filter_map(move |at| last.insert(events[at].index, at).map(|before| (at, before)))
}
