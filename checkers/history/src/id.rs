//! The numbers that identify events and clients, as types that cannot be mixed up.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The place of an event in a [`History`](crate::History), from 0.
///
/// Positions give the real-time order of events. They differ from [`Op::index`](crate::Op::index),
/// the number in the file, which is kept when a history is split by key or cut.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Position(u32);

impl Position {
    /// The position of the first event.
    pub const FIRST: Self = Self(0);

    /// A position after the end of every history, at which an indeterminate operation completes.
    pub const NEVER: Self = Self(u32::MAX);

    /// The position that has `index` events before it.
    ///
    /// # Panics
    /// In debug builds, if `index` does not fit 32 bits. A history has fewer than 2^30 events.
    #[inline]
    pub const fn new(index: usize) -> Self {
        assert!(index <= u32::MAX as usize);
        Self(index as u32)
    }

    /// The number of events before this position, for indexing a table with one entry per event.
    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The following position. [`Position::NEVER`] follows itself.
    #[inline]
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}", self.0)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a client [`Process`](crate::Process).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClientId(pub u32);

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
