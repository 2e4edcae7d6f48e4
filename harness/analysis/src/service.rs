//! Availability and latency as the clients experienced them while the load was running.

use deposed_core::{Answer, Function};
use deposed_history::fencing::LogEvent;
use deposed_history::{Call, History, Outcome, Process, stalls};

use crate::interval::{Interval, SECOND};
use crate::run::Run;

/// Measurements of the load phase, which excludes recovery and the final reads.
#[derive(Debug)]
pub(crate) struct Service {
    /// The end of the load phase.
    pub(crate) end: u64,
    /// The intervals between served writes, which together cover the load phase except its stalls.
    pub(crate) write_gaps: Vec<Interval>,
    /// The latencies of successful operations in nanoseconds, ascending.
    pub(crate) latencies: Vec<u64>,
    /// The time in the load phase for which deposed itself could not test, in nanoseconds.
    pub(crate) stalled: u64,
    pub(crate) availability: Option<f64>,
    /// Whether any operation succeeded in the final phase.
    pub(crate) has_final_reads: bool,
}

impl Service {
    pub(crate) fn new(run: &Run<'_>) -> Self {
        let (history, marker) = (run.history, LogEvent::FinalPhase.to_op());
        let final_phase = (history.ops())
            .find(|op| op.process() == Process::Log && op.f() == &*marker.f)
            .map_or(u32::MAX, |op| op.position());
        let ops = history.calls();
        let (load, finals) = ops.split_at(ops.partition_point(|op| op.invoke < final_phase));
        let last = load.iter().map(|op| Interval::of_operation(history, op).to).max();
        let planned = run.plan.limits.time.as_nanos() as u64;
        let end = last.unwrap_or(0).min(planned);

        let stalls = stalls(history).into_iter().map(|s| Interval { from: s.from, to: s.to });
        let stalls: Vec<_> = stalls.collect();
        let is_stalled =
            |time: Interval| stalls.iter().any(|s| s.from < time.to && time.from < s.to);

        // A second counts only if it shows something: a pending write, or an unserved operation.
        let mut seconds: Vec<Option<bool>> = vec![None; end.div_ceil(SECOND) as usize];
        let (mut writes, mut latencies) = (vec![0, end], Vec::new());
        for op in load {
            let time = Interval::of_operation(history, op);
            let (write, served) = (is_write(history, op), is_served(history, op));
            let (first, last) = ((time.from / SECOND) as usize, (time.to / SECOND) as usize);
            if write || !served {
                for (second, up) in seconds.iter_mut().enumerate().take(last + 1).skip(first) {
                    *up.get_or_insert(false) |= served && second == last;
                }
            }
            writes.extend((write && served && time.to < end).then_some(time.to));
            latencies.extend(
                (op.outcome() == Outcome::Ok && !is_stalled(time)).then_some(time.length()),
            );
        }
        for (from, second) in (0..).step_by(SECOND as usize).zip(&mut seconds) {
            second.take_if(|up| !*up && is_stalled(Interval { from, to: from + SECOND }));
        }
        writes.sort_unstable();
        latencies.sort_unstable();
        let observed = seconds.iter().flatten().count();
        let up = seconds.iter().filter(|up| **up == Some(true)).count();
        Self {
            end,
            write_gaps: writes
                .windows(2)
                .flat_map(|w| Interval { from: w[0], to: w[1] }.without(&stalls))
                .collect(),
            stalled: stalls.iter().map(|s| s.to.min(planned).saturating_sub(s.from)).sum(),
            latencies,
            availability: (observed > 0).then(|| up as f64 / observed as f64),
            has_final_reads: finals.iter().any(|op| op.outcome() == Outcome::Ok),
        }
    }
}

/// Returns whether the store processed an operation. A correct rejection is service too.
pub fn is_served(history: &History, op: &Call) -> bool {
    Answer::of(history, op) != Answer::Unserved
}

/// Returns whether an operation did what it is for: see [`Answer::Progress`].
pub fn is_progress(history: &History, op: &Call) -> bool {
    Answer::of(history, op) == Answer::Progress
}

/// Returns whether an operation changes the store if it makes progress.
pub fn is_write(history: &History, op: &Call) -> bool {
    Function::of(history, op).is_some_and(|f| f.writes(&history.op(op.invoke).value().to_value()))
}
