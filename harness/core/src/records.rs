//! Server-side records, and the conversion of their wall-clock times to the time of the run.

use deposed_history::Op;
use deposed_history::fencing::Stamp;

/// A parser for the audit logs of a store, or of a resource that the store writes to.
pub trait Records: Send + Sync {
    /// Converts a collected file to events of [`deposed_history::Process::Log`]. Other files yield
    /// no events.
    ///
    /// # Errors
    /// If a line of a record is malformed.
    fn read(&self, file_name: &str, text: &str, clock: &NodeClock)
    -> Result<Vec<Op>, RecordsError>;

    /// Whether a file holds state that the store may rewrite, such as a replicated log that a
    /// follower cuts back. Only its last contents matter, so a truncation loses no evidence.
    fn is_state(&self, _file_name: &str) -> bool {
        false
    }
}

/// A malformed line in a server-side record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}, line {line}: {reason}")]
pub struct RecordsError {
    /// The name of the collected file.
    pub file: String,
    /// The number of the line, from 1.
    pub line: u64,
    /// The problem.
    pub reason: String,
}

impl RecordsError {
    /// Describes a problem in a line of `file`.
    pub fn new(file: &str, line: u64, reason: impl std::fmt::Display) -> Self {
        Self { file: file.into(), line, reason: reason.to_string() }
    }
}

/// The relation between a node's wall clock and the clock of the run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeClock {
    /// The wall clock's reading at the start of the run, in nanoseconds since 1970.
    pub zero_ns: i64,
    /// The measurement error of that reading, in either direction.
    pub error_ns: u64,
    /// The intervals in which a fault may have offset the clock.
    pub wrong: Vec<WrongTime>,
}

/// An interval in which a node's wall clock may have been offset, continuously or intermittently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrongTime {
    /// The start, in nanoseconds since the start of the run.
    pub from_ns: u64,
    /// The end.
    pub to_ns: u64,
    /// The smallest offset. It is negative if the clock was behind.
    pub ahead_min_ns: i64,
    /// The largest offset.
    pub ahead_max_ns: i64,
}

impl WrongTime {
    /// Returns the most by which the clock was off in either direction, in nanoseconds.
    pub fn error_ns(self) -> u64 {
        self.ahead_min_ns.unsigned_abs().max(self.ahead_max_ns.unsigned_abs())
    }
}

impl NodeClock {
    /// Converts a wall-clock reading to the interval of the run in which it can have been taken.
    /// Returns `None` if it was taken before the run.
    pub fn stamp(&self, wall_ns: i64) -> Option<Stamp> {
        let shown = i128::from(wall_ns) - i128::from(self.zero_ns);
        // The hull of the reading itself and of every offset interval that could explain it.
        let mut fits = (shown, shown);
        for wrong in &self.wrong {
            let from = (shown - i128::from(wrong.ahead_max_ns)).max(wrong.from_ns.into());
            let to = (shown - i128::from(wrong.ahead_min_ns)).min(wrong.to_ns.into());
            if from <= to {
                fits = (fits.0.min(from), fits.1.max(to));
            }
        }
        let latest = u64::try_from(fits.1).ok()?;
        let earliest = u64::try_from(fits.0).unwrap_or(0);
        let half = (latest - earliest).div_ceil(2);
        Some(Stamp { at_ns: earliest + half, error_ns: self.error_ns.saturating_add(half) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_readings_cover_every_possible_time() {
        let wrong = WrongTime { from_ns: 100, to_ns: 200, ahead_min_ns: 0, ahead_max_ns: 50 };
        let clock = NodeClock { zero_ns: 1_000, error_ns: 7, wrong: vec![wrong] };
        let bounds = |wall_ns| {
            let stamp = clock.stamp(wall_ns).unwrap();
            (stamp.earliest_ns() + 7, stamp.latest_ns() - 7)
        };
        assert_eq!(bounds(1_090), (90, 90), "before it was set");
        assert_eq!(bounds(1_120), (100, 120), "just after, or 20 before");
        assert_eq!(bounds(1_180), (130, 180));
        assert_eq!(bounds(1_230), (180, 230), "just before it was put right, or after that");
        assert_eq!(bounds(1_260), (260, 260));

        let back = WrongTime { ahead_min_ns: -500, ahead_max_ns: -500, ..wrong };
        let clock = NodeClock { wrong: vec![back], ..clock };
        let stamp = clock.stamp(650).unwrap();
        assert_eq!((stamp.at_ns, stamp.error_ns), (75, 82), "only appears to precede the run");
        assert_eq!(clock.stamp(400), None);
    }
}
