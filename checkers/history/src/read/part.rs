//! What one block of a file holds, parsed apart from all others.

use crate::arena::Arena;
use crate::columns::Columns;
use crate::{Flaw, Flaws};

/// Events of a block, with symbols and cells of their own.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) arena: Arena,
    pub(super) columns: Columns,
    pub(super) flaws: Flaws,
    /// Where events are missing that could not be read: before which of those that could.
    pub(super) gaps: Vec<u32>,
    /// Where the first event begins that the block does not hold to its end.
    pub(super) open: Option<usize>,
    /// The list that the whole file is ended here.
    pub(super) closed: bool,
    /// Reading on makes no sense.
    pub(super) fatal: bool,
    pub(super) process: Presence,
    pub(super) key: Presence,
    /// Lines of a log that say something else than an operation.
    pub(super) messages: u64,
    /// Lines of a log that are neither: the rest of a long message, or damage.
    pub(super) strays: Flaws,
}

impl Part {
    /// An empty part with room for the events that a text of this length probably has.
    pub(super) fn for_text(text: &str) -> Self {
        const EVENT_BYTES: usize = 80;
        Self { columns: Columns::with_capacity(text.len() / EVENT_BYTES), ..Self::default() }
    }

    /// Goes on after something that is no event but should be.
    pub(super) fn leave_gap(&mut self, flaw: Flaw) {
        self.flaws.push(flaw);
        self.gaps.push(self.columns.len() as u32);
    }
}

/// Whether events have something, and the place of the first one that has not.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Presence {
    pub(super) with: bool,
    pub(super) without: Option<(u64, u64)>,
}

impl Presence {
    #[inline]
    pub(super) fn note(&mut self, has: bool, place: (u64, u64)) {
        if has {
            self.with = true;
        } else if self.without.is_none() {
            self.without = Some(place);
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.with |= other.with;
        self.without = self.without.or(other.without);
    }
}
