//! A time axis that keeps the order of events but compresses distances, so that an operation of a
//! millisecond and a pause of ten seconds fit into one diagram.

use deposed_analysis::Interval;
use deposed_history::History;

use crate::plot::canvas::{Anchor, Canvas};
use crate::plot::frame::RIGHT;
use crate::text;

/// The space before the first event and after the last.
const MARGIN: f64 = 24.0;

/// The horizontal positions of a witness's events.
pub(super) struct Axis {
    stops: Vec<Stop>,
    left: f64,
    pub(super) right: f64,
}

struct Stop {
    /// The position in the history, and whether a bar ends here. A log event has both stops.
    event: (u32, bool),
    time: u64,
    x: f64,
}

impl Axis {
    /// Lays out one or more bars, each given as its invocation, completion and minimum width.
    pub(super) fn new(history: &History, bars: &[(u32, Option<u32>, f64)], left: f64) -> Self {
        let ends = bars.iter().filter_map(|&(_, end, _)| Some((end?, true)));
        let mut events: Vec<_> =
            bars.iter().map(|&(start, ..)| (start, false)).chain(ends).collect();
        events.sort_unstable();
        let mut axis = Self { stops: Vec::new(), left, right: 0.0 };
        let needed = |axis: &Self, end, x| {
            let ending = bars.iter().filter(|bar| bar.1 == end);
            ending.map(|&(start, _, width)| axis.invocation(start) + width).fold(x, f64::max)
        };
        for event @ (position, is_end) in events {
            let previous = axis.stops.last();
            let time = history.op(position).time().max(previous.map_or(0, |stop| stop.time));
            let step = |stop: &Stop| 26.0 + 7.0 * ((time - stop.time) as f64 / 1e6).ln_1p();
            let x = previous.map_or(0.0, |stop| stop.x + step(stop));
            let x = if is_end { needed(&axis, Some(position), x) } else { x };
            axis.stops.push(Stop { event, time, x });
        }
        let length = needed(&axis, None, axis.stops.last().map_or(1.0, |stop| stop.x));
        let stretch = ((RIGHT - left - 2.0 * MARGIN) / length).max(1.0);
        axis.stops.iter_mut().for_each(|stop| stop.x = left + MARGIN + stop.x * stretch);
        axis.right = left + 2.0 * MARGIN + length * stretch;
        axis
    }

    pub(super) fn invocation(&self, position: u32) -> f64 {
        self.stops[self.stops.partition_point(|stop| stop.event < (position, false))].x
    }

    pub(super) fn completion(&self, position: u32) -> f64 {
        self.stops[self.stops.partition_point(|stop| stop.event < (position, true))].x
    }

    pub(super) fn span(&self) -> Interval {
        Interval { from: self.stops[0].time, to: self.stops[self.stops.len() - 1].time }
    }

    /// Interpolates the position of a time. Times outside the witness map to the edges.
    pub(super) fn x(&self, time: u64) -> f64 {
        let (before, after) =
            self.stops.split_at(self.stops.partition_point(|stop| stop.time < time));
        match (before.last(), after.first()) {
            (None, _) => self.left,
            (_, None) => self.right,
            (Some(a), Some(b)) => {
                a.x + (b.x - a.x) * (time - a.time) as f64 / (b.time - a.time) as f64
            }
        }
    }

    /// Appends the axis to a diagram, with the true distance between neighboring events.
    pub(super) fn draw(&self, canvas: &mut Canvas) {
        let y = canvas.height;
        canvas.height += 24.0;
        canvas.line("axis", (self.left, y), (self.right, y));
        let start = format!("from {}", text::timestamp(self.span().from));
        canvas.label("soft", (4.0, y + 13.0), Anchor::Start, &start);
        for stop in &self.stops {
            canvas.line("axis", (stop.x, y - 4.0), (stop.x, y + 4.0));
        }
        for (a, b) in self.stops.iter().zip(&self.stops[1..]).filter(|(a, b)| b.x - a.x > 44.0) {
            canvas.label(
                "soft",
                (a.x.midpoint(b.x), y + 13.0),
                Anchor::Middle,
                &text::duration(b.time - a.time),
            );
        }
    }
}
