//! Limits on the size and duration of a search.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::{Budget, Exhausted};

/// Limits of one search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits<'a> {
    pub(crate) budget: &'a Budget,
    /// The maximum number of configurations to visit.
    pub(crate) nodes_max: u64,
    /// Set by another thread when the result is no longer needed.
    pub(crate) cancelled: Option<&'a AtomicBool>,
}

/// The reason a search gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum GaveUp {
    /// The time or memory budget ran out.
    #[error(transparent)]
    Budget(Exhausted),
    /// The search reached [`Limits::nodes_max`].
    #[error("the search was cut short")]
    Nodes,
    /// A competing search finished first.
    #[error("the search was cut short")]
    Cancelled,
    /// More operations were pending at once than a slot set can hold.
    #[error("{0} operations were pending at once, too many to search")]
    TooManyPending(usize),
}

/// Units of work between two polls of the clock (tens of microseconds).
const WORK_PER_POLL: usize = 1 << 12;

/// Enforces the [`Limits`] of a search.
pub(crate) struct LimitTracker<'a> {
    limits: Limits<'a>,
    /// Work done since the last poll.
    work: usize,
}

impl<'a> LimitTracker<'a> {
    pub(crate) const fn new(limits: Limits<'a>) -> Self {
        Self { limits, work: 0 }
    }

    /// Fails if `nodes` visited configurations exceed the limit.
    pub(crate) const fn visit(&self, nodes: u64) -> Result<(), GaveUp> {
        if nodes > self.limits.nodes_max { Err(GaveUp::Nodes) } else { Ok(()) }
    }

    /// Counts work in units of a few nanoseconds. Returns true when it is time to
    /// [`poll`](Self::poll).
    pub(crate) const fn work(&mut self, work: usize) -> bool {
        self.work += work;
        self.work >= WORK_PER_POLL
    }

    /// Fails if the deadline has passed or the search was cancelled.
    pub(crate) fn poll(&mut self) -> Result<(), GaveUp> {
        self.work = 0;
        if self.limits.cancelled.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            return Err(GaveUp::Cancelled);
        }
        self.limits.budget.check().map_err(GaveUp::Budget)
    }
}
