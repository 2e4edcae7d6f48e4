//! Finds the times in which a store that had nothing to do kept working.
//!
//! A loop of elections, reconnections or snapshots can leave every position unchanged and every
//! client served. What it does show in is the logs. Some stores log when they are idle too, so the
//! measure is the same store at its quietest.

use deposed_core::recovery::{QUIET_TIME, is_noisy};
use deposed_core::{Batch, CollectedLog};

use super::{Progress, Stall};
use crate::{Interval, SECOND};

const SLICE_NS: u64 = QUIET_TIME.as_nanos() as u64;

/// A time of [`QUIET_TIME`] in which all nodes were healthy and no operation was pending.
#[derive(Clone, Copy)]
struct Slice {
    time: Interval,
    /// The lines by which all logs together grew.
    lines: u64,
}

impl Progress<'_> {
    /// Returns the stalls, in order. Each lies in a different pause of the clients.
    pub(super) fn busy_idle_times(&self) -> Vec<Stall> {
        let slices = self.idle_slices();
        let Some(&quietest) = slices.iter().min_by_key(|slice| slice.lines) else {
            return Vec::new();
        };
        let mut stalls = Vec::new();
        for pause in slices.chunk_by(|one, next| one.time.to == next.time.from) {
            let mut candidates = Vec::new();
            for noisy in pause.split(|slice| !is_noisy(slice.lines, quietest.lines)) {
                if noisy.len() as u64 * SLICE_NS >= self.bound {
                    candidates.extend(self.describe_noise(noisy, quietest));
                }
            }
            let clearest =
                candidates.into_iter().max_by_key(|stall| (stall.doubt.is_none(), stall.lasted_ns));
            stalls.extend(clearest);
        }
        stalls
    }

    /// Cuts the times in which the store had nothing to do into slices, in order.
    fn idle_slices(&self) -> Vec<Slice> {
        let calls = self.calls;
        let pending = calls.load.iter().map(|call| match call.completion() {
            Some(_) => calls.time(call),
            None => Interval { to: calls.final_start, ..calls.time(call) },
        });
        let busy = Interval::union(pending.chain(calls.stalls.iter().copied()));
        let healthy = self.periods.iter().filter(|period| period.unhealthy.is_empty());
        let mut slices = Vec::new();
        for idle in healthy.flat_map(|period| period.time.without(&busy)) {
            for number in 0..idle.length() / SLICE_NS {
                let from = idle.from + number * SLICE_NS;
                let time = Interval { from, to: from + SLICE_NS };
                let lines = calls.record.logs.iter().map(|log| lines(log, time)).sum();
                slices.push(Slice { time, lines });
            }
        }
        slices
    }

    /// Describes consecutive noisy slices as a stall. Its witness is the last operation before them, so there is none
    /// before the first.
    fn describe_noise(&self, noisy: &[Slice], quietest: Slice) -> Option<Stall> {
        let calls = self.calls;
        let time = Interval { from: noisy.first()?.time.from, to: noisy.last()?.time.to };
        let loudest = calls.record.logs.iter().max_by_key(|log| lines(log, time))?;
        let last_call = calls.load.iter().rfind(|call| calls.time(call).from <= time.from)?;

        let file = &loudest.file;
        let seconds = time.length() / SECOND;
        let total: u64 = noisy.iter().map(|slice| slice.lines).sum();
        let summary = format!(
            "the idle store logged about {total} lines in {seconds} s with no fault active, above all in {file}"
        );
        let index = calls.history.op(last_call.invocation()).index();
        let during =
            |time: Interval| format!("From {} s to {} s", time.from / SECOND, time.to / SECOND);
        let sentences = vec![
            format!("Let T1 = the last operation before the clients paused (op {index})."),
            format!(
                "{} no operation was pending, and {file} grew by about {} lines.",
                during(time),
                lines(loudest, time)
            ),
            format!(
                "{} the store was idle too, and all logs grew by about {}.",
                during(quietest.time),
                quietest.lines
            ),
        ];
        let before = Interval { from: calls.time(last_call).from, to: time.from };
        Some(Stall {
            from_ns: time.from,
            lasted_ns: time.length(),
            summary,
            witness: vec![last_call.invocation()],
            sentences,
            doubt: self.doubt(before, time.length()),
        })
    }
}

/// Estimates the lines that were added to a log in an interval. Those of one batch are taken to be
/// evenly spread over it.
fn lines(log: &CollectedLog, time: Interval) -> u64 {
    let mut previous = 0;
    let mut total = 0.0;
    for &Batch { last_line, written } in &log.batches {
        let overlap = written.to_ns.min(time.to as i64) - written.from_ns.max(time.from as i64);
        if overlap > 0 {
            let share = overlap as f64 / (written.to_ns - written.from_ns) as f64;
            total += last_line.saturating_sub(previous) as f64 * share;
        }
        previous = last_line;
    }
    total.round() as u64
}
