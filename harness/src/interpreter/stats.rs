//! Live operation counts, for the display of progress.

use deposed_core::Answer;
use deposed_history::{Op, OpType, Value};

/// Operation counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LiveCounts {
    /// Operations that succeeded.
    pub ok: u64,
    /// Operations that definitely failed.
    pub fail: u64,
    /// Indeterminate operations.
    pub info: u64,
}

impl LiveCounts {
    /// The sum over all outcomes.
    pub const fn total(&self) -> u64 {
        self.ok + self.fail + self.info
    }

    fn add(&mut self, kind: OpType) {
        match kind {
            OpType::Ok => self.ok += 1,
            OpType::Fail => self.fail += 1,
            OpType::Info => self.info += 1,
            OpType::Invoke => {}
        }
    }
}

/// A progress sample.
#[derive(Debug, Clone, PartialEq)]
pub struct Progress {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// Completed operations since the start.
    pub total: LiveCounts,
    /// Completions per second since the previous sample.
    pub rate: f64,
    /// The completions that the store has served, which include those that it rightly declined.
    pub served: u64,
    /// The error of the last one that it has not.
    pub last_error: Option<String>,
}

/// The accumulator behind [`Progress`].
#[derive(Debug)]
pub(super) struct Stats {
    counts: LiveCounts,
    served: u64,
    last_error: Value,
    /// The time of the previous sample.
    sampled_at: u64,
    /// The number of completions at that time.
    sampled_total: u64,
}

impl Stats {
    pub(super) fn new(now: u64) -> Self {
        Self {
            counts: LiveCounts::default(),
            served: 0,
            last_error: Value::Nil,
            sampled_at: now,
            sampled_total: 0,
        }
    }

    /// Counts a completion.
    pub(super) fn completed(&mut self, completion: &Op) {
        self.counts.add(completion.kind);
        if Answer::of_completion(completion) == Answer::Unserved {
            self.last_error.clone_from(&completion.error);
        } else {
            self.served += 1;
        }
    }

    /// Takes a sample and starts the next window.
    pub(super) fn progress(&mut self, now: u64) -> Progress {
        let seconds = now.saturating_sub(self.sampled_at).max(1) as f64 / 1e9;
        let progress = Progress {
            time: now,
            total: self.counts,
            served: self.served,
            last_error: self.last_error.as_str().map(String::from),
            rate: (self.counts.total() - self.sampled_total) as f64 / seconds,
        };
        (self.sampled_at, self.sampled_total) = (now, self.counts.total());
        progress
    }

    pub(super) const fn totals(&self) -> LiveCounts {
        self.counts
    }
}
