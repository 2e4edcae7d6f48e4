//! The verifier for the contents of logs and volumes.

use deposed_history::fencing::LogEvent;
use deposed_history::{History, Position, ValueRef};

use super::{Operation, elements, operations, success_at};
use crate::Anomaly;
use crate::AnomalyKind::{ReorderedLog, UnexpectedElement};

/// Verifies a witness of one read, of two reads, or of two writes and a read.
pub(in crate::invariants) fn log_contents<'h>(history: &'h History, anomaly: &Anomaly) -> bool {
    let field = |value: ValueRef<'h>, name: &str| {
        let (log, payload) = value.as_pair()?;
        payload.get(name).filter(|_| log.as_str() == anomaly.key.as_deref())
    };
    let listed_by = |at: Position| -> Vec<&'h str> {
        let Some(read) = success_at(history, "read", at) else { return Vec::new() };
        let values = field(read.result, "values").into_iter().flat_map(elements);
        values.chain(field(read.result, "last")).filter_map(ValueRef::as_str).collect()
    };
    let writes = || operations(history, "append").chain(operations(history, "fenced-write"));
    let id_of = |write: &Operation<'h>| field(write.argument, "id")?.as_str();
    let attempts = |id: &'h str| writes().filter(move |write| id_of(write) == Some(id));
    let is_before = |ids: &[&str], first: &str, second: &str| {
        let place = |wanted: &str| ids.iter().position(|&id| id == wanted);
        place(first).zip(place(second)).is_some_and(|(first, second)| first < second)
    };
    match (&anomaly.kind, &anomaly.witness[..]) {
        (UnexpectedElement, &[at]) => {
            let Some(read) = success_at(history, "read", at) else { return false };
            let is_logged = |id: &str| {
                history.ops().filter_map(LogEvent::parse).any(|event| {
                    matches!(event, LogEvent::Write { id: Some(own), accepted: true, .. } if own == id)
                })
            };
            listed_by(at).into_iter().any(|id| {
                attempts(id).all(|write| write.invocation > read.completion) && !is_logged(id)
            })
        }
        (ReorderedLog, &[one, other]) => {
            let one = listed_by(one);
            let other = listed_by(other);
            let mut shared = one.clone();
            shared.retain(|id| other.contains(id));
            shared
                .windows(2)
                .any(|two| is_before(&one, two[0], two[1]) && is_before(&other, two[1], two[0]))
        }
        (ReorderedLog, &[earlier, later, read]) => {
            let id_at = |at| id_of(&writes().find(|write| write.invocation == at)?);
            let Some((earlier, later)) = id_at(earlier).zip(id_at(later)) else { return false };
            let precedes_all = |write: Operation<'h>| {
                attempts(later).all(|other| write.precedes(other.invocation))
            };
            attempts(earlier).all(precedes_all) && is_before(&listed_by(read), later, earlier)
        }
        _ => false,
    }
}
