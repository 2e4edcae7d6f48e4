//! A witness as a space-time diagram: a row per process, a bar per operation, and an arrow per
//! ordering constraint.

mod arrows;
mod axis;

use deposed_analysis::{Interval, reply_field};
use deposed_history::{Effect, History, Injection, Outcome, Position};

use super::canvas::{Anchor, Canvas, Rect, shorten, text_width};
use crate::summary::witness::{Member, Witness};
use crate::text::operation::outcome_name;
use crate::text::{self, fault};
use axis::Axis;

/// The width of the column of process names.
const GUTTER: f64 = 104.0;
const FAULT_ROW: f64 = 22.0;
const ROW: f64 = 58.0;
const BAR: f64 = 26.0;

/// Draws a witness with the faults that overlap it.
///
/// A label is drawn only where there is still room, so the order of drawing is that of importance.
pub(crate) fn draw(witness: &Witness<'_>, faults: &[Injection]) -> Canvas {
    let history = witness.history;
    let members = &witness.members;
    let room = (700.0 / members.len() as f64).max(190.0);
    let mut labels = Vec::new();
    let mut extents = Vec::new();
    for member in members {
        let label = shorten("", &format!("{}: {}", member.name, member.description), room);
        extents.push((member.op.invocation(), end(member), text_width("", &label) + 12.0));
        labels.push(label);
    }
    let axis = Axis::new(history, &extents, GUTTER);

    // Each kind of fault has a row above those of the processes.
    let mut kinds = Vec::new();
    let mut strips = Vec::new();
    for injection in faults {
        let time = Interval::of_fault(injection);
        if axis.is_timed && time.overlaps(axis.span()) {
            let top = FAULT_ROW * row_of(&mut kinds, &injection.fault);
            let strip =
                Rect { left: axis.x(time.from), right: axis.x(time.to), top, bottom: top + 18.0 };
            strips.push((injection, strip));
        }
    }
    let bars = place_bars(members, &axis, FAULT_ROW * kinds.len() as f64 + 14.0);
    let bottom =
        bars.iter().map(|bar| bar.bottom + 28.0).fold(arrows::depth(witness, &bars), f64::max);
    let mut canvas =
        Canvas::new("The operations of the witness over time", axis.right + 16.0, bottom);

    for (injection, strip) in strips {
        draw_fault(&mut canvas, injection, strip, bottom);
    }
    for (index, member) in members.iter().enumerate() {
        let bar = bars[index];
        draw_process(&mut canvas, history, member, bar, &axis);
        canvas.label_inside("on-fill", bar, &[&labels[index]]);
        canvas.reserve(bar);
        draw_lease(&mut canvas, history, member, bar, &axis);
    }
    let curves = arrows::draw(&mut canvas, witness, &bars);
    for (member, &bar) in members.iter().zip(&bars) {
        let offending = if member.offending { " offending" } else { "" };
        let class = format!("operation {}{offending}", outcome_name(member.op.outcome()));
        canvas.rect(&class, bar, &member.description);
    }
    arrows::label(&mut canvas, witness, &curves);
    if history.is_timed() && axis.is_timed {
        axis.draw(&mut canvas);
    }
    canvas
}

/// Returns the end of an operation's bar. An indeterminate one may take effect at any later time, so it has none.
fn end(member: &Member) -> Option<Position> {
    if member.op.outcome() == Outcome::Info { None } else { member.op.completion() }
}

/// Returns the bar of each operation, in a row for each process from `first_top` down.
fn place_bars(members: &[Member], axis: &Axis, first_top: f64) -> Vec<Rect> {
    let mut processes = Vec::new();
    let mut bars = Vec::new();
    for member in members {
        let top = first_top + ROW * row_of(&mut processes, &member.actor);
        let left = axis.invocation(member.op.invocation());
        let right = end(member).map_or(axis.right, |end| axis.completion(end));
        bars.push(Rect { left, right, top, bottom: top + BAR });
    }
    bars
}

/// Draws a fault as a strip, and shades the diagram below it.
fn draw_fault(canvas: &mut Canvas, injection: &Injection, strip: Rect, bottom: f64) {
    let class = if injection.effect() == Effect::Proven { "fault" } else { "unproven" };
    canvas.rect("band", Rect { bottom, ..strip }, "");
    canvas.rect(class, strip, &fault::name(injection));
    let kind = shorten("", &injection.fault, GUTTER - 8.0);
    canvas.label("soft", (4.0, strip.top + 9.0), Anchor::Start, &kind);
    canvas.label_inside("", strip, &[&fault::nodes(injection), &format!("#{}", injection.id)]);
}

/// Draws the name and the line of an operation's process, unless an earlier operation has.
fn draw_process(canvas: &mut Canvas, history: &History, member: &Member, bar: Rect, axis: &Axis) {
    let (_, y) = bar.center();
    let name = shorten("bold", &member.actor, GUTTER - 8.0);
    let is_first = canvas.label("bold", (4.0, y - 7.0), Anchor::Start, &name);
    if !is_first {
        return;
    }
    canvas.line("grid", (GUTTER, y), (axis.right, y));
    let invocation = history.op(member.op.invocation());
    if invocation.process().client_id().is_some()
        && let Some(node) = invocation.addressee()
    {
        let place = shorten("", &format!("client of {node}"), GUTTER - 8.0);
        canvas.label("soft", (4.0, y + 9.0), Anchor::Start, &place);
    }
}

/// Draws the lease that an operation was granted, if any, below its bar.
fn draw_lease(canvas: &mut Canvas, history: &History, member: &Member, bar: Rect, axis: &Axis) {
    let Some(lease_ms) = reply_field(history, &member.op, "lease_ms").and_then(|ms| ms.as_int())
    else {
        return;
    };
    let lease_ns = lease_ms.unsigned_abs().saturating_mul(1_000_000);
    let right = axis.x(history.op(member.op.invocation()).time().saturating_add(lease_ns));
    let lease = Rect { right, top: bar.bottom + 2.0, bottom: bar.bottom + 19.0, ..bar };
    canvas.rect("lease", lease, "");
    canvas.label_inside(
        "",
        lease,
        &[&format!("lease of {}, as granted", text::duration(lease_ns))],
    );
}

/// Returns the row of an item, and adds one if the item is new.
fn row_of<T: PartialEq>(rows: &mut Vec<T>, item: T) -> f64 {
    let row = rows.iter().position(|other| *other == item).unwrap_or(rows.len());
    if row == rows.len() {
        rows.push(item);
    }
    row as f64
}
