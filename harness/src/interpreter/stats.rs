//! Live operation counts and latencies, in constant memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use deposed_history::{Op, OpType, Value};
use hdrhistogram::Histogram;
use serde::Serialize;

/// Number of distinct error messages that are counted separately.
const ERRORS_MAX: usize = 100;

/// Length to which error messages are truncated, so that variable suffixes are grouped.
const ERROR_CHARS_MAX: usize = 120;

/// Upper bound of the latency histogram, in microseconds.
const LATENCY_US_MAX: u64 = 600_000_000;

/// Operation counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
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

impl<'a> std::iter::Sum<&'a Self> for LiveCounts {
    fn sum<I: Iterator<Item = &'a Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            ok: a.ok + b.ok,
            fail: a.fail + b.fail,
            info: a.info + b.info,
        })
    }
}

/// Latencies of successful operations, in microseconds, to two significant digits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Latency {
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The maximum.
    pub max_us: u64,
}

impl Latency {
    fn of(histogram: &Histogram<u64>) -> Self {
        Self {
            p50_us: histogram.value_at_quantile(0.5),
            p99_us: histogram.value_at_quantile(0.99),
            max_us: histogram.max(),
        }
    }
}

/// Counts and latencies over some time.
#[derive(Debug, Clone)]
struct Window {
    by_f: Vec<(Arc<str>, LiveCounts)>,
    latency: Histogram<u64>,
}

impl Window {
    fn new() -> Self {
        let latency = Histogram::new_with_bounds(1, LATENCY_US_MAX, 2).expect("sound bounds");
        Self { by_f: Vec::new(), latency }
    }

    fn add(&mut self, op: &Op, latency_us: u64) {
        let position = match self.by_f.iter().position(|(f, _)| *f == op.f) {
            Some(position) => position,
            None => {
                self.by_f.push((Arc::clone(&op.f), LiveCounts::default()));
                self.by_f.len() - 1
            }
        };
        self.by_f[position].1.add(op.kind);
        if op.kind == OpType::Ok {
            self.latency.saturating_record(latency_us.max(1));
        }
    }

    fn clear(&mut self) {
        self.by_f.clear();
        self.latency.reset();
    }

    fn total(&self) -> u64 {
        self.by_f.iter().map(|(_, counts)| counts.total()).sum()
    }

    fn counts(&self) -> BTreeMap<String, LiveCounts> {
        self.by_f.iter().map(|(f, counts)| (f.to_string(), *counts)).collect()
    }
}

/// Statistics for a whole run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Completed operations by function.
    pub by_f: BTreeMap<String, LiveCounts>,
    /// Latency of successful operations.
    pub latency: Latency,
    /// Counts of the first 100 distinct errors. The rest are counted under `other`.
    pub errors: BTreeMap<String, u64>,
}

impl Totals {
    /// Completed operations of all functions.
    pub fn counts(&self) -> LiveCounts {
        self.by_f.values().sum()
    }
}

/// A progress sample, with totals and figures since the previous sample.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Progress {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// Operations in flight.
    pub in_flight: usize,
    /// Completed operations by function since the start.
    pub total: BTreeMap<String, LiveCounts>,
    /// Completed operations by function since the previous sample.
    pub recent: BTreeMap<String, LiveCounts>,
    /// Completions per second since the previous sample.
    pub rate: f64,
    /// Latency of successful operations since the previous sample.
    pub latency: Latency,
}

/// The accumulator behind [`Progress`] and [`Totals`].
#[derive(Debug)]
pub(super) struct Stats {
    total: Window,
    recent: Window,
    recent_since: u64,
    errors: BTreeMap<String, u64>,
}

impl Stats {
    pub(super) fn new(now: u64) -> Self {
        Self {
            total: Window::new(),
            recent: Window::new(),
            recent_since: now,
            errors: BTreeMap::new(),
        }
    }

    /// Counts a completion.
    pub(super) fn completed(&mut self, op: &Op, latency_ns: u64) {
        let latency_us = latency_ns / 1000;
        self.total.add(op, latency_us);
        self.recent.add(op, latency_us);
        if let Value::Str(error) = &op.error {
            self.count_error(error);
        }
    }

    fn count_error(&mut self, error: &str) {
        let end = error.char_indices().nth(ERROR_CHARS_MAX).map_or(error.len(), |(at, _)| at);
        let error = &error[..end];
        if let Some(count) = self.errors.get_mut(error) {
            *count += 1;
            return;
        }
        let error = if self.errors.len() < ERRORS_MAX { error } else { "other" };
        *self.errors.entry(error.to_owned()).or_default() += 1;
    }

    /// Takes a sample and starts the next window.
    pub(super) fn progress(&mut self, now: u64, in_flight: usize) -> Progress {
        let seconds = now.saturating_sub(self.recent_since).max(1) as f64 / 1e9;
        let progress = Progress {
            time: now,
            in_flight,
            total: self.total.counts(),
            recent: self.recent.counts(),
            rate: self.recent.total() as f64 / seconds,
            latency: Latency::of(&self.recent.latency),
        };
        self.recent.clear();
        self.recent_since = now;
        progress
    }

    pub(super) fn totals(&self) -> Totals {
        Totals {
            by_f: self.total.counts(),
            latency: Latency::of(&self.total.latency),
            errors: self.errors.clone(),
        }
    }
}
