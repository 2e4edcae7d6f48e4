//! Live operation counts, for the display of progress.

use deposed_analysis::Tally;
use deposed_core::Answer;
use deposed_history::{Op, OpType, Value};

/// A progress sample.
#[derive(Debug, Clone, PartialEq)]
pub struct Progress {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// Completed operations since the start.
    pub total: Tally,
    /// Completions per second since the previous sample.
    pub rate: f64,
    /// The completions that the store has served, which include those that it rightly declined.
    pub served: u64,
    /// The error of the last one that it has not.
    pub last_error: Option<String>,
}

/// The accumulator behind [`Progress`].
#[derive(Debug, Default)]
pub(super) struct Stats {
    pub(super) counts: Tally,
    served: u64,
    last_error: Value,
    /// The time of the previous sample.
    sampled_at: u64,
    /// The number of completions at that time.
    sampled_total: u64,
}

impl Stats {
    pub(super) fn new(now: u64) -> Self {
        Self { sampled_at: now, ..Self::default() }
    }

    /// Counts a completion.
    pub(super) fn completed(&mut self, completion: &Op) {
        match completion.kind {
            OpType::Ok => self.counts.ok += 1,
            OpType::Fail => self.counts.fail += 1,
            OpType::Info => self.counts.info += 1,
            OpType::Invoke => {}
        }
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
}
