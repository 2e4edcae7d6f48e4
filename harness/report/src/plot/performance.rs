//! Throughput and latency over the time of a run.

use std::collections::{BTreeMap, BTreeSet};

use deposed_analysis::{Interval, SECOND, Tally, percentile};
use deposed_history::{Call, Outcome};

use super::canvas::{Canvas, point};
use super::frame::{Frame, LEFT, round_step};
use crate::summary::Report;
use crate::text::{self, operation::outcome_name};

const OUTCOMES: [(&str, &str); 3] = [("ok", "ok"), ("fail", "failed"), ("info", "indeterminate")];

/// The completed operations of a run, grouped into time buckets of equal width.
pub(crate) struct Performance<'r> {
    report: &'r Report<'r>,
    width: u64,
    buckets: BTreeMap<u64, Vec<(Call, Interval)>>,
}

impl<'r> Performance<'r> {
    pub(crate) fn new(report: &'r Report<'r>) -> Self {
        let history = report.run.history;
        let end = report.timeline.end;
        let width = (round_step(end as f64 / 150.0) as u64).max(SECOND / 2);
        let mut buckets: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for op in history.calls().iter().filter(|op| op.completion().is_some()) {
            let time = Interval::of_operation(history, op);
            if time.to < end {
                buckets.entry(time.to / width).or_default().push((*op, time));
            }
        }
        Self { report, width, buckets }
    }

    fn interval(&self, bucket: u64) -> Interval {
        Interval { from: bucket * self.width, to: (bucket + 1) * self.width }
    }

    /// Draws completions per second, stacked by outcome.
    pub(crate) fn throughput(&self) -> Canvas {
        let mut frame = Frame::new(self.report, "Operations completed per second", 90.0);
        let rate = |count: u64| count as f64 * 1e9 / self.width as f64;
        let peak = self.buckets.values().map(|ops| rate(ops.len() as u64)).fold(1.0, f64::max);
        let step = round_step(peak / 4.0);
        let max = (peak / step).ceil() * step;
        for tick in (0..=max as u64).step_by(step as usize) {
            frame.row("soft", frame.y(tick as f64 / max), &format!("{} ops/s", text::count(tick)));
        }
        for (&bucket, ops) in &self.buckets {
            let mut tally = Tally::default();
            ops.iter().for_each(|(op, _)| tally.add(op.outcome()));
            let mut top = frame.bottom;
            for ((class, _), count) in OUTCOMES.into_iter().zip([tally.ok, tally.fail, tally.info])
            {
                if count > 0 {
                    let height = frame.bottom - frame.y(rate(count) / max);
                    top -= height;
                    frame.canvas.rect(class, frame.bar(self.interval(bucket), top, height), "");
                }
            }
        }
        frame.canvas.legend(LEFT, OUTCOMES);
        frame.canvas
    }

    /// Draws each operation's latency on a logarithmic axis, with the median of the successful ones.
    pub(crate) fn latency(&self) -> Canvas {
        let mut frame = Frame::new(self.report, "Latency", 120.0);
        let log = |ns: u64| (ns.max(1_000) as f64).log10();
        let ops = || self.buckets.values().flatten();
        let low = log(ops().map(|(_, time)| time.length()).min().unwrap_or(0)).floor();
        let high = log(ops().map(|(_, time)| time.length()).max().unwrap_or(0)).floor() + 1.0;
        let height = |ns| (log(ns) - low) / (high - low);
        for ns in (low as u32..=high as u32).map(|power| 10u64.saturating_pow(power)) {
            frame.row("soft", frame.y(height(ns)), &text::duration(ns));
        }
        for outcome in [Outcome::Ok, Outcome::Fail, Outcome::Info] {
            // Snapping to a grid bounds the number of dots.
            let dots: BTreeSet<_> = (ops().filter(|(op, _)| op.outcome() == outcome))
                .map(|(_, time)| {
                    (frame.x(time.to) as u32 & !1, frame.y(height(time.length())) as u32 & !1)
                })
                .collect();
            let data: String = dots.iter().map(|(x, y)| format!("M{x},{y}h0")).collect();
            frame.canvas.path(&format!("dots {}", outcome_name(outcome)), &data);
        }
        let mut data = String::new();
        let mut next = None;
        for (&bucket, ops) in &self.buckets {
            let ok = ops.iter().filter(|(op, _)| op.outcome() == Outcome::Ok);
            let mut latencies: Vec<_> = ok.map(|(_, time)| time.length()).collect();
            latencies.sort_unstable();
            if let Some(median) = percentile(&latencies, 50) {
                data += if next.replace(bucket + 1) == Some(bucket) { "L" } else { "M" };
                data += &point((
                    frame.x(bucket * self.width + self.width / 2),
                    frame.y(height(median)),
                ));
            }
        }
        frame.canvas.path("curve", &data);
        frame.canvas.legend(LEFT, OUTCOMES.into_iter().chain([("ink", "median latency")]));
        frame.canvas
    }
}
