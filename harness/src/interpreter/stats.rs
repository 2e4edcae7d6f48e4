//! Live operation counts and latencies, in constant memory.

use deposed_history::OpType;
use hdrhistogram::Histogram;

/// Upper bound of the latency histogram, in microseconds.
const LATENCY_US_MAX: u64 = 600_000_000;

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

/// Latencies of successful operations, in microseconds, to two significant digits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Latency {
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
}

impl Latency {
    fn of(histogram: &Histogram<u64>) -> Self {
        Self { p50_us: histogram.value_at_quantile(0.5), p99_us: histogram.value_at_quantile(0.99) }
    }
}

/// Statistics for a whole run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Totals {
    /// Completed operations.
    pub counts: LiveCounts,
    /// Latency of successful operations.
    pub latency: Latency,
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
    /// Latency of successful operations since the previous sample.
    pub latency: Latency,
}

/// The accumulator behind [`Progress`] and [`Totals`].
#[derive(Debug)]
pub(super) struct Stats {
    counts: LiveCounts,
    latency: Histogram<u64>,
    recent_latency: Histogram<u64>,
    /// The time of the previous sample.
    sampled_at: u64,
    /// The number of completions at that time.
    sampled_total: u64,
}

impl Stats {
    pub(super) fn new(now: u64) -> Self {
        let latency = Histogram::new_with_bounds(1, LATENCY_US_MAX, 2).expect("sound bounds");
        Self {
            counts: LiveCounts::default(),
            recent_latency: latency.clone(),
            latency,
            sampled_at: now,
            sampled_total: 0,
        }
    }

    /// Counts a completion.
    pub(super) fn completed(&mut self, kind: OpType, latency_ns: u64) {
        self.counts.add(kind);
        if kind == OpType::Ok {
            let latency_us = (latency_ns / 1000).max(1);
            self.latency.saturating_record(latency_us);
            self.recent_latency.saturating_record(latency_us);
        }
    }

    /// Takes a sample and starts the next window.
    pub(super) fn progress(&mut self, now: u64) -> Progress {
        let seconds = now.saturating_sub(self.sampled_at).max(1) as f64 / 1e9;
        let progress = Progress {
            time: now,
            total: self.counts,
            rate: (self.counts.total() - self.sampled_total) as f64 / seconds,
            latency: Latency::of(&self.recent_latency),
        };
        self.recent_latency.reset();
        (self.sampled_at, self.sampled_total) = (now, self.counts.total());
        progress
    }

    pub(super) fn totals(&self) -> Totals {
        Totals { counts: self.counts, latency: Latency::of(&self.latency) }
    }
}
