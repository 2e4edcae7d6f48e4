//! The time axis and fault shading that all plots of a whole run share.

use deposed_analysis::Interval;

use super::canvas::{Anchor, Canvas, Rect, shorten};
use crate::summary::Report;
use crate::text;

pub(super) const WIDTH: f64 = 900.0;
/// The horizontal extent of the plotting area.
pub(super) const LEFT: f64 = 104.0;
pub(super) const RIGHT: f64 = 884.0;
pub(super) const TOP: f64 = 10.0;

/// A canvas whose horizontal axis is the time of the run.
pub(super) struct Frame {
    pub(super) canvas: Canvas,
    pub(super) bottom: f64,
    end: u64,
}

impl Frame {
    /// Draws the axis below a plotting area of the given height, and shades the faults.
    pub(super) fn new(report: &Report<'_>, title: &str, height: f64) -> Self {
        let bottom = TOP + height;
        let end = report.timeline.end;
        let mut frame = Self { canvas: Canvas::new(title, WIDTH, bottom + 26.0), bottom, end };
        for fault in Interval::union(report.faults.iter().map(Interval::of_fault)) {
            frame.canvas.rect("band", frame.bar(fault, TOP, height), "");
        }
        frame.canvas.line("axis", (LEFT, bottom), (RIGHT, bottom));
        for ns in (0..=end).step_by(round_step(end as f64 / 12.0) as usize) {
            let x = frame.x(ns);
            let label = format!("{} s", ns as f64 / 1e9);
            frame.canvas.line("axis", (x, bottom), (x, bottom + 4.0));
            frame.canvas.label("soft", (x, bottom + 15.5), Anchor::Middle, &label);
        }
        frame
    }

    pub(super) fn x(&self, ns: u64) -> f64 {
        LEFT + (RIGHT - LEFT) * ns.min(self.end) as f64 / self.end as f64
    }

    /// Returns the vertical position of a fraction of the plotting area's height.
    pub(super) fn y(&self, fraction: f64) -> f64 {
        self.bottom - (self.bottom - TOP) * fraction
    }

    pub(super) fn bar(&self, time: Interval, top: f64, height: f64) -> Rect {
        Rect { left: self.x(time.from), right: self.x(time.to), top, bottom: top + height }
    }

    /// Draws a horizontal grid line with a label in the left margin.
    pub(super) fn row(&mut self, class: &str, y: f64, label: &str) {
        self.canvas.line("grid", (LEFT, y), (RIGHT, y));
        self.canvas.label(class, (LEFT - 8.0, y), Anchor::End, &shorten(class, label, LEFT - 10.0));
    }

    /// Describes an interval for a tooltip.
    pub(super) fn period(&self, time: Interval) -> String {
        format!("{} to {}", text::timestamp(time.from), text::timestamp(time.to.min(self.end)))
    }
}

/// Rounds up to 1, 2 or 5 times a power of ten, and to at least 1.
pub(super) fn round_step(least: f64) -> f64 {
    let power = 10f64.powi(least.max(1.0).log10() as i32);
    power * [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= least).unwrap_or(10.0)
}
