//! The state of each node's machine over the time of a run: processor, memory, disk space and pressure.

use deposed_core::MachineSample;

use super::canvas::{Anchor, Canvas, point};
use super::frame::{Frame, LEFT, TOP};
use crate::summary::Report;

const HEADING: f64 = 20.0;
const STRIP: f64 = 16.0;
const NODES_MAX: usize = 16;

/// A quantity that has one strip for each node.
struct Quantity {
    heading: String,
    value: fn(&MachineSample) -> Option<u64>,
    /// The value that fills a strip.
    full: u64,
}

/// Draws the samples of all nodes on the axis of the timeline, unless there are none.
pub(crate) fn draw(report: &Report<'_>) -> Option<Canvas> {
    let end_ns = report.timeline.end as i64;
    let is_shown =
        |sample: &&MachineSample| sample.during.to_ns > 0 && sample.during.from_ns < end_ns;
    let machines = report.run.record.machines.iter().take(NODES_MAX);
    let machines = Vec::from_iter(
        machines.map(|(node, samples)| (node, Vec::from_iter(samples.iter().filter(is_shown)))),
    );
    let quantities =
        quantities(&Vec::from_iter(machines.iter().flat_map(|(_, samples)| samples.clone())));
    if quantities.is_empty() {
        return None;
    }
    let height = quantities.len() as f64 * (HEADING + STRIP * machines.len() as f64);
    let mut frame = Frame::new(report, "The machines", height + 4.0);
    let mut top = TOP;
    for quantity in &quantities {
        frame.canvas.label("bold", (LEFT, top + HEADING / 2.0), Anchor::Start, &quantity.heading);
        top += HEADING;
        for (node, samples) in &machines {
            frame.canvas.label("soft", (LEFT - 8.0, top + STRIP / 2.0), Anchor::End, node);
            top += STRIP;
            strip(&mut frame, quantity, samples, top);
        }
    }
    Some(frame.canvas)
}

/// Lists the quantities that any sample has.
fn quantities(samples: &[&MachineSample]) -> Vec<Quantity> {
    type Value = fn(&MachineSample) -> Option<u64>;
    let most = |value: Value| samples.iter().copied().filter_map(value).max();
    let least = |value: Value| samples.iter().copied().filter_map(value).min();
    let mib = |bytes: u64| format!("{} MiB", crate::text::count(bytes >> 20));
    let mut quantities = Vec::new();
    let mut add = |heading, value: Value, full| quantities.push(Quantity { heading, value, full });

    let value: Value = |sample| sample.cpu_percent.map(u64::from);
    if let Some(full) = most(value) {
        add(format!("CPU: up to {full} % of a core"), value, full);
    }
    let value: Value = |sample| Some(sample.store_memory_bytes);
    if let Some(full) = most(value) {
        let free = least(|sample| sample.free_memory_bytes)
            .map(|free| format!(", with at least {} free", mib(free)));
        let heading =
            format!("Memory of the store: up to {}{}", mib(full), free.unwrap_or_default());
        add(heading, value, full);
    }
    let value: Value = |sample| sample.free_disk_bytes;
    if let Some((low, full)) = least(value).zip(most(value)) {
        add(format!("Free disk space: {} to {}", mib(low), mib(full)), value, full);
    }
    let pressures: [(&str, Value); 3] = [
        ("CPU", |sample| sample.cpu_pressure_percent.map(u64::from)),
        ("memory", |sample| sample.memory_pressure_percent.map(u64::from)),
        ("I/O", |sample| sample.io_pressure_percent.map(u64::from)),
    ];
    let peak = |(resource, value): (&str, Value)| {
        Some(format!("{} % for {resource}", most(value)?.min(100)))
    };
    let peaks = Vec::from_iter(pressures.into_iter().filter_map(peak));
    if !peaks.is_empty() {
        let highest: Value = |sample| {
            sample
                .cpu_pressure_percent
                .max(sample.memory_pressure_percent)
                .max(sample.io_pressure_percent)
                .map(u64::from)
        };
        let heading = format!("Pressure: tasks waited for up to {}", crate::text::list(&peaks));
        add(heading, highest, 100);
    }
    quantities
}

/// Draws one bar for each sample, standing on a line at `bottom`.
fn strip(frame: &mut Frame, quantity: &Quantity, samples: &[&MachineSample], bottom: f64) {
    let mut data = String::new();
    for sample in samples {
        let Some(value) = (quantity.value)(sample).filter(|&value| value > 0) else { continue };
        let top = bottom - (STRIP - 3.0) * (value as f64 / quantity.full as f64).min(1.0);
        let [left, right] =
            [sample.during.from_ns, sample.during.to_ns].map(|ns| frame.x(ns.max(0) as u64));
        let corners = [(left, bottom), (left, top), (right, top), (right, bottom)].map(point);
        data += &format!("M{}Z", corners.join("L"));
    }
    frame.canvas.line("grid", (LEFT, bottom), (frame.x(u64::MAX), bottom));
    frame.canvas.path("load", &data);
}
