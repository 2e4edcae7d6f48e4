//! Routing and labeling of the arrows between the bars of a witness.

use deposed_checkers::EdgeKind;

use crate::plot::canvas::{Anchor, Canvas, Point, Rect, point};
use crate::summary::witness::{Arrow, Witness};

/// With more arrows than this, only their numbers are shown.
const WORDED_MAX: usize = 6;

/// A cubic Bézier curve.
pub(super) struct Curve([Point; 4]);

impl Curve {
    fn route(arrow: &Arrow<'_>, bars: &[Rect]) -> Self {
        let from = bars[arrow.from];
        let to = bars[arrow.to];
        let kind = arrow.edge.kind;
        let ((from_x, from_y), (to_x, to_y)) = (from.center(), to.center());
        let forward = from.right <= to.left;
        let downward = from_y < to_y;
        let exit_y = if downward { from.bottom } else { from.top };
        if to.right < from.left || forward && kind == EdgeKind::DeadEnd {
            // Backwards in time: pass below both bars.
            let low = from.bottom.max(to.bottom) + 44.0;
            Self([(from_x, from.bottom), (from_x, low), (to_x, low), (to_x, to.bottom)])
        } else if !forward {
            // Concurrent operations: opposite arrows run side by side.
            let left = from.left.max(to.left);
            let right = from.right.min(to.right);
            let x = left + (right - left) * if downward { 0.2 } else { 0.7 };
            let start = (x, exit_y);
            let end = (x, if downward { to.top } else { to.bottom });
            Self([start, start, end, end])
        } else if from_y == to_y || matches!(kind, EdgeKind::RealTime | EdgeKind::Process) {
            let middle = from.right.midpoint(to.left);
            Self([(from.right, from_y), (middle, from_y), (middle, to_y), (to.left, to_y)])
        } else {
            // A data dependency leaves vertically, clear of a real-time arrow between the same bars.
            let x = from.left + 30.0;
            let y = to_y + 7.0;
            Self([(x, exit_y), (x, y), (x + 20.0, y), (to.left, y)])
        }
    }

    fn at(&self, t: f64) -> Point {
        let u = 1.0 - t;
        let weights = [u * u * u, 3.0 * u * u * t, 3.0 * u * t * t, t * t * t];
        self.0
            .iter()
            .zip(weights)
            .fold((0.0, 0.0), |sum, (p, w)| (sum.0 + p.0 * w, sum.1 + p.1 * w))
    }
}

/// Returns the height that the arrows and their labels need.
pub(super) fn depth(witness: &Witness<'_>, bars: &[Rect]) -> f64 {
    let curves = witness.arrows.iter().map(|arrow| Curve::route(arrow, bars));
    curves.map(|curve| curve.at(0.5).1.max(curve.0[1].1 - 20.0) + 30.0).fold(0.0, f64::max)
}

fn color(arrow: &Arrow<'_>) -> &'static str {
    if arrow.contradictory { "lost" } else { "ink" }
}

/// Draws the arrows and returns their curves.
pub(super) fn draw(canvas: &mut Canvas, witness: &Witness<'_>, bars: &[Rect]) -> Vec<Curve> {
    let draw = |arrow: &Arrow<'_>| {
        let curve = Curve::route(arrow, bars);
        let [a, b, c, d] = curve.0.map(point);
        let class = if arrow.contradictory { "curve contradictory" } else { "curve" };
        canvas.path(class, &format!("M{a}C{b} {c} {d}"));
        let tip = curve.0[3];
        let near = curve.at(0.95);
        let angle = (near.1 - tip.1).atan2(near.0 - tip.0);
        let [left, right] = [angle - 0.42, angle + 0.42]
            .map(|a| point((tip.0 + 11.0 * a.cos(), tip.1 + 11.0 * a.sin())));
        canvas.path(color(arrow), &format!("M{d}L{left}L{right}Z"));
        curve
    };
    witness.arrows.iter().map(draw).collect()
}

/// Numbers the arrows, then adds their meanings where room remains.
pub(super) fn label(canvas: &mut Canvas, witness: &Witness<'_>, curves: &[Curve]) {
    let mut numbered = Vec::new();
    for (number, (arrow, curve)) in (1..).zip(witness.arrows.iter().zip(curves)) {
        let mut places =
            [0.5, 0.4, 0.6, 0.3, 0.7, 0.25, 0.75, 0.2, 0.8].map(|t| curve.at(t)).into_iter();
        numbered.extend(
            places.find(|&at| canvas.badge(color(arrow), at, number)).map(|at| (arrow, at)),
        );
    }
    for (arrow, (x, y)) in numbered.into_iter().filter(|_| curves.len() <= WORDED_MAX) {
        let class = if arrow.contradictory { "bold bad halo" } else { "halo" };
        let mut places = [
            ((x + 13.0, y), Anchor::Start),
            ((x - 13.0, y), Anchor::End),
            ((x, y + 18.0), Anchor::Middle),
        ];
        if arrow.edge.contradicts_real_time(witness.history) {
            places.reverse();
        }
        let _ =
            places.into_iter().any(|(at, anchor)| canvas.label(class, at, anchor, arrow.label()));
    }
}
