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

impl Progress<'_> {
    /// Returns the stalls, in order. Each lies in a different pause of the clients.
    pub(super) fn busy_idle_times(&self) -> Vec<Stall> {
        let calls = self.calls;
        let logs = &self.calls.record.logs;
        let pending = calls.load.iter().map(|call| match call.completion() {
            Some(_) => calls.time(call),
            None => Interval { to: calls.final_start, ..calls.time(call) },
        });
        let busy = Interval::union(pending.chain(calls.stalls.iter().copied()));
        let healthy = self.periods.iter().filter(|period| period.unhealthy.is_empty());
        let mut slices = Vec::new();
        for idle in healthy.flat_map(|period| period.time.without(&busy)) {
            for from in (0..idle.length() / SLICE_NS).map(|n| idle.from + n * SLICE_NS) {
                let time = Interval { from, to: from + SLICE_NS };
                slices.push((time, logs.iter().map(|log| lines(log, time)).sum::<u64>()));
            }
        }
        let Some(&(calm, least)) = slices.iter().min_by_key(|slice| slice.1) else {
            return Vec::new();
        };
        let stall = |run: &[(Interval, u64)]| {
            let time = Interval { from: run.first()?.0.from, to: run.last()?.0.to };
            let loudest = logs.iter().max_by_key(|log| lines(log, time))?;
            let last_call = calls.load.iter().rfind(|call| calls.time(call).from <= time.from)?;
            let seconds = time.length() / SECOND;
            let total = run.iter().map(|slice| slice.1).sum::<u64>();
            let index = calls.history.op(last_call.invocation()).index();
            let sentences = vec![
                format!("Let T1 = the last operation before the clients paused (op {index})."),
                format!(
                    "From {} s to {} s no operation was pending, and {} grew by about {} lines.",
                    time.from / SECOND,
                    time.to / SECOND,
                    loudest.file,
                    lines(loudest, time)
                ),
                format!(
                    "From {} s to {} s the store was idle too, and all logs grew by about {least}.",
                    calm.from / SECOND,
                    calm.to / SECOND
                ),
            ];
            let before = Interval { from: calls.time(last_call).from, to: time.from };
            Some(Stall {
                from_ns: time.from,
                lasted_ns: time.length(),
                summary: format!(
                    "the idle store logged about {total} lines in {seconds} s with no fault active, \
                     above all in {}",
                    loudest.file
                ),
                witness: vec![last_call.invocation()],
                sentences,
                doubt: self.doubt(before, time.length()),
            })
        };
        let longest_stall = |pause: &[(Interval, u64)]| {
            let runs = pause.split(|slice| !is_noisy(slice.1, least));
            let long = runs.filter(|run| run.len() as u64 * SLICE_NS >= self.bound);
            long.filter_map(stall).max_by_key(|stall| (stall.doubt.is_none(), stall.lasted_ns))
        };
        slices.chunk_by(|a, b| a.0.to == b.0.from).filter_map(longest_stall).collect()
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
