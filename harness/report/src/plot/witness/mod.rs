//! A witness as a space-time diagram: a row per process, a bar per operation, and an arrow per
//! ordering constraint.

mod arrows;
mod axis;

use deposed_analysis::{Interval, reply_field};
use deposed_history::{Effect, Injection, Outcome};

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
pub(crate) fn draw(witness: &Witness<'_>, faults: &[Injection]) -> Canvas {
    let history = witness.history;
    let members = &witness.members;
    let room = (700.0 / members.len() as f64).max(190.0);
    let labels: Vec<_> = (members.iter())
        .map(|member| shorten("", &format!("{}: {}", member.name, member.description), room))
        .collect();
    // An indeterminate operation may take effect at any later time, so its bar has no end.
    let end =
        |member: &Member| member.op.completion().filter(|_| member.op.outcome() != Outcome::Info);
    let extents = (members.iter().zip(&labels))
        .map(|(member, label)| (member.op.invocation(), end(member), text_width("", label) + 12.0));
    let axis = Axis::new(history, &Vec::from_iter(extents), GUTTER);

    let faults: Vec<_> = faults
        .iter()
        .filter(|f| axis.is_timed && Interval::of_fault(f).overlaps(axis.span()))
        .collect();
    let mut kinds = Vec::new();
    let fault_rows: Vec<_> = faults.iter().map(|fault| row_of(&mut kinds, &fault.fault)).collect();
    let mut processes = Vec::new();
    let bar = |member: &Member| {
        let row = row_of(&mut processes, member.actor.clone());
        let top = FAULT_ROW * kinds.len() as f64 + 14.0 + ROW * row;
        let right = end(member).map_or(axis.right, |end| axis.completion(end));
        Rect { left: axis.invocation(member.op.invocation()), right, top, bottom: top + BAR }
    };
    let bars: Vec<_> = members.iter().map(bar).collect();
    let bottom =
        bars.iter().map(|bar| bar.bottom + 28.0).fold(arrows::depth(witness, &bars), f64::max);
    let mut canvas =
        Canvas::new("The operations of the witness over time", axis.right + 16.0, bottom);

    for (injection, row) in faults.into_iter().zip(fault_rows) {
        let time = Interval::of_fault(injection);
        let top = FAULT_ROW * row;
        let name = fault::name(injection);
        let strip =
            Rect { left: axis.x(time.from), right: axis.x(time.to), top, bottom: top + 18.0 };
        canvas.rect("band", Rect { bottom, ..strip }, "");
        canvas.rect(
            if injection.effect() == Effect::Proven { "fault" } else { "unproven" },
            strip,
            &name,
        );
        canvas.label(
            "soft",
            (4.0, top + 9.0),
            Anchor::Start,
            &shorten("", &injection.fault, GUTTER - 8.0),
        );
        canvas.label_inside("", strip, &[&fault::nodes(injection), &format!("#{}", injection.id)]);
    }
    for ((member, &bar), label) in members.iter().zip(&bars).zip(&labels) {
        let invoke = history.op(member.op.invocation());
        let y = bar.center().1;
        if canvas.label(
            "bold",
            (4.0, y - 7.0),
            Anchor::Start,
            &shorten("bold", &member.actor, GUTTER - 8.0),
        ) {
            canvas.line("grid", (GUTTER, y), (axis.right, y));
            if let Some(node) = invoke.node().filter(|_| invoke.process().client_id().is_some()) {
                canvas.label(
                    "soft",
                    (4.0, y + 9.0),
                    Anchor::Start,
                    &shorten("", &format!("client of {node}"), GUTTER - 8.0),
                );
            }
        }
        canvas.label_inside("on-fill", bar, &[label]);
        canvas.reserve(bar);
        if let Some(ms) = reply_field(history, &member.op, "lease_ms").and_then(|ms| ms.as_int()) {
            let term = ms.unsigned_abs().saturating_mul(1_000_000);
            let right = axis.x(invoke.time().saturating_add(term));
            let lease = Rect { right, top: bar.bottom + 2.0, bottom: bar.bottom + 19.0, ..bar };
            canvas.rect("lease", lease, "");
            canvas.label_inside(
                "",
                lease,
                &[&format!("lease of {}, as granted", text::duration(term))],
            );
        }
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

/// Returns the row of an item, and adds one if the item is new.
fn row_of<T: PartialEq>(rows: &mut Vec<T>, item: T) -> f64 {
    let row = rows.iter().position(|other| *other == item).unwrap_or(rows.len());
    rows.extend((row == rows.len()).then_some(item));
    row as f64
}
