//! Closed intervals of run time.

use deposed_history::{Call, Episode, History};

/// One second in nanoseconds.
pub(crate) const SECOND: u64 = 1_000_000_000;

/// An interval in nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Interval {
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Interval {
    /// Returns the time in which a fault may have been active. An unhealed fault never ends.
    pub(crate) fn of_fault(fault: &Episode) -> Self {
        Self { from: fault.begin.time, to: fault.healed.map_or(u64::MAX, |healed| healed.time) }
    }

    /// Returns the time from invocation to completion, which is empty if there is no completion.
    pub(crate) fn of_operation(history: &History, op: &Call) -> Self {
        let from = history.op(op.invoke).time();
        Self { from, to: op.complete().map_or(from, |end| history.op(end).time().max(from)) }
    }

    pub(crate) const fn length(self) -> u64 {
        self.to.saturating_sub(self.from)
    }

    /// Returns the distance to a time, which is zero inside the interval.
    pub(crate) fn distance(self, time: u64) -> u64 {
        self.from.saturating_sub(time).max(time.saturating_sub(self.to))
    }

    pub(crate) const fn overlaps(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }

    /// Merges intervals into disjoint ones, in order.
    pub(crate) fn union(intervals: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut intervals = Vec::from_iter(intervals);
        intervals.sort_unstable();
        intervals.dedup_by(|next, merged| {
            let overlaps = next.overlaps(*merged);
            if overlaps {
                merged.to = merged.to.max(next.to);
            }
            overlaps
        });
        intervals
    }
}
