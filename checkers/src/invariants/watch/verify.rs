//! The verifier of watch anomalies. It applies each definition directly to the witness operations.

use super::operations::{KeyHistory, Write};
use crate::Anomaly;

/// Returns whether an anomaly's witness proves it.
pub(super) fn proves(ops: &KeyHistory, anomaly: &Anomaly) -> bool {
    let cited = |invoke: u32| anomaly.witness.contains(&invoke);
    let batches: Vec<_> = ops.batches.iter().filter(|batch| cited(batch.invoke)).collect();
    let events = || batches.iter().flat_map(|batch| batch.events.iter().copied());
    let writes = || ops.writes.iter().filter(|(_, write)| cited(write.invoke));
    let placed: Vec<(i64, Write)> = writes()
        .flat_map(|(&value, &write)| {
            events().filter(move |e| e.1 == value).map(move |e| (e.0, write))
        })
        .collect();
    match anomaly.kind.as_str() {
        "unexpected-event" => batches.iter().any(|batch| {
            let unwritten = |value| ops.writes.get(value).is_none_or(|w| w.invoke > batch.complete);
            batch.events.iter().any(|(_, value)| unwritten(value))
        }),
        "duplicate-event" => {
            let repeated = batches.iter().any(|batch| {
                let mut all = batch.events.iter().enumerate();
                all.any(|(i, event)| {
                    event.0 <= batch.after || batch.events[i + 1..].contains(event)
                })
            });
            repeated || events().any(|a| events().any(|b| a.1 == b.1 && a.0 != b.0))
        }
        "reordered-event" => {
            batches.iter().any(|batch| !batch.events.is_sorted_by(|a, b| a.0 < b.0))
                || placed.iter().any(|a| placed.iter().any(|b| a.1.precedes(b.1) && a.0 > b.0))
        }
        "missing-event" => {
            let covering = |revision| {
                batches.iter().filter(move |b| b.after < revision && revision <= b.end())
            };
            let has_no_place = |write: Write| {
                let low =
                    placed.iter().filter(|p| p.1.precedes(write)).map(|p| p.0).max().unwrap_or(0);
                let high = placed.iter().filter(|p| write.precedes(p.1)).map(|p| p.0).min();
                // An uncovered range would start right after `low` or after the end of a batch.
                high.is_some_and(|high| {
                    let starts = batches.iter().map(|batch| batch.end()).chain([low]);
                    starts
                        .filter(|r| (low..high).contains(r))
                        .all(|r| covering(r + 1).next().is_some())
                })
            };
            events().any(|event| covering(event.0).any(|batch| !batch.events.contains(&event)))
                || writes()
                    .any(|(&value, &write)| events().all(|e| e.1 != value) && has_no_place(write))
        }
        _ => false,
    }
}
