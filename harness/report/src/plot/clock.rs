//! The clock offsets that clock faults recorded as evidence.

use std::collections::BTreeMap;

use deposed_history::{FaultEvent, History, Value};

use super::canvas::{Canvas, point};
use super::frame::{Frame, LEFT};
use crate::summary::Report;
use crate::text;

/// The evidence field that lists a node's readings as `[age in ms, offset in ns, error in ns]`.
const READINGS: &str = "readings_ago_ms_ns_ns";
const COLORS: [&str; 5] = ["leader", "info", "fenced", "lost", "ink"];

/// Draws the offsets on a symmetric logarithmic axis, if any were recorded.
pub(crate) fn draw(report: &Report<'_>) -> Option<Canvas> {
    let nodes = readings(report.run.history);
    let decades = |ns: i64| (ns.unsigned_abs() as f64 / 1e6).max(1.0).log10().copysign(ns as f64);
    let max = nodes.values().flatten().map(|&(_, ns)| decades(ns).abs() as u32 + 1).max()?;
    let height = |ns| 0.5 + decades(ns) / f64::from(2 * max);
    let mut frame = Frame::new(report, "Clock offsets", 130.0);
    let ticks = (1..=max).rev().step_by(2).map(|power| 10i64.saturating_pow(power + 6));
    for ns in [0].into_iter().chain(ticks.flat_map(|ns| [ns, -ns])) {
        frame.row("soft", frame.y(height(ns)), &text::signed_duration(ns));
    }
    for (color, readings) in COLORS.iter().cycle().zip(nodes.values()) {
        let data: String = (readings.iter().step_by(readings.len().div_ceil(2_000)))
            .map(|&(time, ns)| {
                format!("M{}m-2,-2h4v4h-4z", point((frame.x(time), frame.y(height(ns)))))
            })
            .collect();
        frame.canvas.path(color, &data);
    }
    let names: Vec<_> = nodes.keys().map(|node| format!("clock offset of {node}")).collect();
    frame.canvas.legend(LEFT, COLORS.into_iter().cycle().zip(names.iter().map(String::as_str)));
    Some(frame.canvas)
}

/// Returns each node's readings as `(time, offset)` in nanoseconds.
fn readings(history: &History) -> BTreeMap<String, Vec<(u64, i64)>> {
    let mut nodes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for op in history.ops() {
        let figures = FaultEvent::parse(op).and_then(|event| Some(event.evidence?.figures));
        let Some(Value::Map(by_node)) = figures else { continue };
        for (node, figures) in &by_node {
            for reading in figures.get(READINGS).and_then(Value::as_list).unwrap_or_default() {
                if let (Some(node), Some([Value::Int(age_ms), Value::Int(offset), _])) =
                    (node.as_str(), reading.as_list())
                {
                    let time =
                        op.time().saturating_sub(age_ms.unsigned_abs().saturating_mul(1_000_000));
                    nodes.entry(node.to_owned()).or_default().push((time, *offset));
                }
            }
        }
    }
    nodes
}
