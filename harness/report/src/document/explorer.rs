//! The data of the history explorer. A long history is reduced to windows around its anomalies.

use std::collections::BTreeSet;

use deposed_analysis::Interval;
use deposed_history::{Call, Position};
use serde_json::{Value, json};

use crate::summary::Report;
use crate::text::{self, clean, count, fault, operation};

/// The budget for encoded operations, which keeps the page below 5 MB.
const BYTES_MAX: usize = 3_500_000;
/// The number of witnesses offered for each kind of anomaly.
const WITNESSES_MAX: usize = 10;

/// The input of `explorer.js`.
pub(crate) struct Explorer {
    /// A sentence that says which operations are included.
    pub(crate) scope: String,
    /// JSON without `<`, which is safe inside a script element. Times are in microseconds.
    pub(crate) json: String,
}

impl Explorer {
    pub(super) fn new(report: &Report<'_>) -> Self {
        let history = report.run.history;
        let mut witnesses = Vec::new();
        let mut members = BTreeSet::new();
        for (index, finding) in report.findings.iter().enumerate() {
            for anomaly in finding.examples.iter().take(WITNESSES_MAX) {
                let ops = anomaly.witness.iter().take(100).filter_map(|&at| history.call_at(at));
                members.extend(ops.clone().map(|op| op.invocation()));
                let names: Vec<_> = ops
                    .map(|op| {
                        (history.op(op.invocation()).index(), anomaly.name_of(op.invocation()))
                    })
                    .collect();
                if !names.is_empty() {
                    let label = text::cut(&format!("{}: {}", anomaly.kind, anomaly.summary), 120);
                    witnesses.push(json!({ "finding": index, "label": label, "names": names }));
                }
            }
        }
        let (subject, anchors) = anchors(report, &members);
        let mut nearest_first: Vec<_> = (history.calls().iter())
            .map(|op| {
                let time = history.op(op.invocation()).time();
                let after = anchors.partition_point(|&anchor| anchor < time);
                let neighbors = anchors[after.saturating_sub(1)..].iter().take(2);
                (
                    neighbors.map(|anchor| anchor.abs_diff(time)).min(),
                    !members.contains(&op.invocation()),
                    op,
                )
            })
            .collect();
        nearest_first.sort_by_key(|&(distance, other, _)| (distance, other));
        let mut ops = Vec::new();
        let mut bytes = 0;
        for (.., op) in &nearest_first {
            let encoded = encode(&row(report, op));
            bytes += encoded.len() + 1;
            if bytes > BYTES_MAX {
                break;
            }
            ops.push(encoded);
        }

        let total = count(nearest_first.len() as u64);
        let radius = nearest_first.get(ops.len()).and_then(|(distance, ..)| *distance);
        let scope = radius.map_or(format!("All {total} operations."), |radius| {
            format!(
                "To keep this file small, it has only the {} of {total} operations within {} of \
                 {subject}. The run directory has the whole history.",
                count(ops.len() as u64),
                text::duration(radius),
            )
        });
        let radius = radius.unwrap_or(u64::MAX);
        let end = report.counts.span_ns;
        let windows =
            Interval::union(anchors.iter().map(|at| Interval {
                from: at.saturating_sub(radius),
                to: at.saturating_add(radius),
            }));
        let bar = |time: Interval, row: &str, label: &str| {
            json!([time.from / 1000, time.to.min(end) / 1000, clean(row), clean(label)])
        };
        let faults =
            report.faults.iter().map(|f| bar(Interval::of_fault(f), &f.fault, &fault::nodes(f)));
        let terms = report
            .timeline
            .terms
            .iter()
            .map(|term| bar(term.time, &format!("{} leads", term.node), ""));
        let context = json!({
            "end": end / 1000,
            "clients": report.run.plan.load.concurrency.max(1),
            "windows": Vec::from_iter(windows.into_iter().map(|window| bar(window, "", ""))),
            "bars": Vec::from_iter(faults.chain(terms)),
            "witnesses": witnesses,
            "journal": Vec::from_iter(report.excerpted_journal().iter().map(|entry| {
                json!([entry.time_ns.map(|time| time / 1000), entry.time(), entry.source.to_string(), entry.text])
            })),
        });
        Self { scope, json: format!("[{},[{}]]", encode(&context), ops.join(",")) }
    }
}

/// Returns the ascending times around which operations are kept, and their description.
fn anchors(report: &Report<'_>, witnessed: &BTreeSet<Position>) -> (&'static str, Vec<u64>) {
    let candidates: [(_, BTreeSet<u64>); 3] = [
        ("a witness", witnessed.iter().map(|&at| report.run.history.op(at).time()).collect()),
        ("a failover", report.timeline.failovers.iter().map(|f| f.change.time).collect()),
        ("the start of a fault", report.faults.iter().map(|fault| fault.begin.time).collect()),
    ];
    let found = candidates.into_iter().find(|(_, times)| !times.is_empty());
    found.map_or(("the start", vec![0]), |(subject, times)| (subject, Vec::from_iter(times)))
}

/// Returns `[index, start, latency, process, node, keys, outcome, description]`.
fn row(report: &Report<'_>, op: &Call) -> Value {
    let history = report.run.history;
    let invoke = history.op(op.invocation());
    let time = Interval::of_operation(history, op);
    let lost = report.timeline.lost.contains_key(&op.invocation());
    let error = operation::error(history, op).map_or(String::new(), |error| format!(" ({error})"));
    json!([
        invoke.index(),
        time.from / 1000,
        op.completion().map(|_| time.length() / 1000),
        invoke.process().client_id(),
        clean(invoke.node().unwrap_or_default()),
        operation::keys(history, op),
        if lost { "lost" } else { operation::outcome_name(op.outcome()) },
        operation::describe(history, op, false) + &error,
    ])
}

fn encode(value: &Value) -> String {
    value.to_string().replace('<', "\\u003c")
}
