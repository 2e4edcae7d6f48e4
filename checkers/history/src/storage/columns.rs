//! Column-oriented storage of events.

use rustc_hash::{FxHashMap, FxHashSet};

use super::strings::Symbol;
use super::word::Word;
use crate::diagnostic::Location;
use crate::{OpType, Process};

/// The maximum number of events, which leaves room in 32 bits for ids derived from them.
pub(crate) const EVENTS_MAX: usize = (1 << 30) - 1;

/// One event as parsed, before defaults are applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) kind: OpType,
    pub(crate) process: Process,
    /// If absent, a completion takes the function of its invocation.
    pub(crate) f: Option<Symbol>,
    pub(crate) value: Word,
    pub(crate) error: Word,
    /// If absent, the time of the previous event.
    pub(crate) time: Option<u64>,
    pub(crate) wall: Option<i64>,
    /// If absent, see [`Columns::assign_missing_indices`].
    pub(crate) index: Option<u64>,
    pub(crate) node: Option<Symbol>,
    pub(crate) server: Word,
    pub(crate) location: Option<Location>,
}

/// A run-length encoded column, for fields that most histories lack or hold constant.
#[derive(Debug, Default)]
pub(crate) struct Runs<T>(Vec<(u32, T)>);

impl<T: Copy + PartialEq> Runs<T> {
    fn push(&mut self, position: usize, value: T) {
        if self.0.last().is_none_or(|&(_, last)| last != value) {
            self.0.push((position as u32, value));
        }
    }

    pub(crate) fn get(&self, position: usize) -> T {
        self.0[self.0.partition_point(|&(start, _)| start as usize <= position) - 1].1
    }
}

/// The events of a history, indexed by position.
#[derive(Debug, Default)]
pub(crate) struct Columns {
    pub(crate) kind: Vec<OpType>,
    pub(crate) process: Vec<Process>,
    pub(crate) f: Vec<Symbol>,
    pub(crate) value: Vec<Word>,
    pub(crate) time: Vec<u64>,
    pub(crate) wall: Runs<Option<i64>>,
    pub(crate) node: Runs<Option<Symbol>>,
    pub(crate) error: Runs<Option<Word>>,
    pub(crate) server: Runs<Option<Word>>,
    /// Index minus position, which is constant while indices are consecutive.
    index_offset: Runs<Option<u64>>,
    /// Line minus position, and column: constant while each event has its own line.
    location_offset: Runs<Option<Location>>,
    /// Whether any event had a time.
    pub(crate) timed: bool,
}

impl Columns {
    pub(crate) const fn len(&self) -> usize {
        self.kind.len()
    }

    /// Appends an event whose function was resolved to `f`.
    pub(crate) fn push(&mut self, event: &Event, f: Symbol) {
        let at = self.len();
        assert!(at < EVENTS_MAX, "fewer than 2^30 events");
        self.kind.push(event.kind);
        self.process.push(event.process);
        self.f.push(f);
        self.value.push(event.value);
        self.timed |= event.time.is_some();
        self.time.push(event.time.or(self.time.last().copied()).unwrap_or(0));
        self.wall.push(at, event.wall);
        self.node.push(at, event.node);
        self.error.push(at, Some(event.error).filter(|error| !error.is_nil()));
        self.server.push(at, Some(event.server).filter(|server| !server.is_nil()));
        let offset = |n: u64| n.wrapping_sub(at as u64);
        self.index_offset.push(at, event.index.map(offset));
        self.location_offset.push(at, event.location.map(|(line, column)| (offset(line), column)));
    }

    fn recorded_index(&self, at: usize) -> Option<u64> {
        self.index_offset.get(at).map(|offset| offset.wrapping_add(at as u64))
    }

    pub(crate) fn index(&self, at: usize) -> u64 {
        self.recorded_index(at).unwrap_or(at as u64)
    }

    pub(crate) fn location(&self, at: usize) -> Option<Location> {
        self.location_offset.get(at).map(|(line, column)| (line.wrapping_add(at as u64), column))
    }

    /// Whether every index is one more than the previous one.
    pub(crate) const fn has_consecutive_indices(&self) -> bool {
        self.index_offset.0.len() <= 1
    }

    /// Gives each event without an index the lowest number that no other event has.
    pub(crate) fn assign_missing_indices(&mut self) {
        if self.has_consecutive_indices() {
            return;
        }
        let used: FxHashSet<u64> =
            (0..self.len()).filter_map(|at| self.recorded_index(at)).collect();
        let mut free = (0..).filter(|index| !used.contains(index));
        let mut offsets = Runs::default();
        for at in 0..self.len() {
            let index = self.recorded_index(at).or_else(|| free.next());
            offsets.push(at, index.map(|index| index.wrapping_sub(at as u64)));
        }
        self.index_offset = offsets;
    }

    /// Replaces all indices by positions.
    pub(crate) fn renumber(&mut self) {
        self.index_offset = Runs(vec![(0, None)]);
    }

    /// Positions of events that reuse an index, each with the position of the previous use.
    pub(crate) fn repeated_indices(&self) -> impl Iterator<Item = (usize, usize)> {
        let len = if self.has_consecutive_indices() { 0 } else { self.len() };
        let mut last = FxHashMap::default();
        (0..len).filter_map(move |at| last.insert(self.index(at), at).map(|before| (at, before)))
    }
}
