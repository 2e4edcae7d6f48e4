//! Closed intervals of run time.

use deposed_core::Span;
use deposed_history::{Call, History, Injection, LogEvent, Position};

/// One second in nanoseconds.
pub const SECOND: u64 = 1_000_000_000;

/// An interval in nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interval {
    /// The start.
    pub from: u64,
    /// The end.
    pub to: u64,
}

impl From<Interval> for Span {
    fn from(Interval { from, to }: Interval) -> Self {
        let signed = |ns| i64::try_from(ns).unwrap_or(i64::MAX);
        Self { from_ns: signed(from), to_ns: signed(to) }
    }
}

impl Interval {
    /// Returns the time in which a fault may have been active. An unhealed fault never ends.
    pub fn of_fault(fault: &Injection) -> Self {
        Self { from: fault.begin.time, to: fault.healed.map_or(u64::MAX, |healed| healed.time) }
    }

    /// Returns the time from invocation to completion, which is empty if there is no completion.
    pub fn of_operation(history: &History, op: &Call) -> Self {
        let from = history.op(op.invocation()).time();
        Self { from, to: op.completion().map_or(from, |end| history.op(end).time().max(from)) }
    }

    /// Returns the time of the operation or the log entry at a position. An entry of a collected log
    /// has the time that it records, if any, and not the time at which it was collected.
    pub fn of_event(history: &History, position: Position) -> Option<Self> {
        if let Some(call) = history.call_at(position) {
            return Some(Self::of_operation(history, &call));
        }
        let op = history.get(position)?;
        let at = match LogEvent::parse(op) {
            Some(LogEvent::LeaderPeriod { from_ns, to_ns, .. }) => {
                return Some(Self { from: from_ns, to: to_ns.max(from_ns) });
            }
            Some(
                LogEvent::Write { at, .. }
                | LogEvent::Granted { at, .. }
                | LogEvent::Ended { at, .. },
            ) => at?.at_ns,
            Some(LogEvent::Snapshot { .. }) => return None,
            Some(LogEvent::FinalPhase) | None => op.time(),
        };
        Some(Self { from: at, to: at })
    }

    /// Returns the length in nanoseconds.
    pub const fn length(self) -> u64 {
        self.to.saturating_sub(self.from)
    }

    /// Returns the distance to a time, which is zero inside the interval.
    pub fn distance(self, time: u64) -> u64 {
        self.from.saturating_sub(time).max(time.saturating_sub(self.to))
    }

    /// Returns whether the intervals share at least one instant.
    pub const fn overlaps(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }

    /// Returns the parts of this interval outside `holes`, which are disjoint and in order.
    pub fn without(self, holes: &[Self]) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut from = self.from;
        for hole in holes.iter().filter(|hole| hole.overlaps(self)) {
            parts.extend((from < hole.from).then_some(Self { from, to: hole.from }));
            from = hole.to;
        }
        parts.extend((from <= self.to).then_some(Self { from, to: self.to }));
        parts
    }

    /// Merges intervals into disjoint ones, in order.
    pub fn union(intervals: impl IntoIterator<Item = Self>) -> Vec<Self> {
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
