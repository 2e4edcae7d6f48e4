//! Checks the history while a run is in progress, for `--fail-fast`.
//!
//! This only decides when to stop. The verdict always comes from the offline analysis.

use std::sync::Arc;
use std::time::{Duration, Instant};

use deposed_checkers::{Anomaly, AnomalyKind, Guarantee, Guarantees};
use deposed_core::plan::Limits;
use deposed_core::{Waivers, Workload};
use deposed_history::{Header, History, Op};

use super::check::attempt;
use crate::event::Events;

/// The least time between two checks, in the time of the history.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a check as a multiple of its duration, which leaves the cores to the store.
const PAUSE_FACTOR: u32 = 20;

/// Consumes the events of a run, and checks all of them now and then, until there is a violation.
pub(crate) fn first_violation(
    events: impl IntoIterator<Item = Op>,
    header: &Header,
    workload: &Arc<dyn Workload>,
    guarantees: &Guarantees,
) -> Option<Anomaly> {
    let mut ops = Vec::new();
    let mut due = INTERVAL;
    for op in events {
        let now = Duration::from_nanos(op.time);
        ops.push(op);
        if now < due {
            continue;
        }
        let start = Instant::now();
        let history = History::from_ops(Header { is_prefix: true, ..header.clone() }, &ops);
        let found = match workload.parts() {
            [] => violation(&history, &**workload, guarantees),
            parts => parts
                .iter()
                .find_map(|part| violation(&history.part(part.name()), &**part, guarantees)),
        };
        if found.is_some() {
            return found;
        }
        due = now + INTERVAL.max(start.elapsed() * PAUSE_FACTOR);
    }
    None
}

fn violation(history: &History, workload: &dyn Workload, settings: &Guarantees) -> Option<Anomaly> {
    let limits = Limits {
        check_time: Duration::from_secs(2),
        check_memory_bytes: 256 << 20,
        check_threads: Some(1),
        ..Limits::default()
    };
    let waivers = Waivers::new(settings, history);
    // Only the last of the final reads shows that a write is lost, unless no read at all may miss one.
    let reads_are_fresh = workload.guarantees(settings).contains(&Guarantee::LinearizableReads)
        && !waivers.at_end().contains(Guarantee::LinearizableReads);
    let checkers = waivers.checkers_of(workload);
    let checks =
        checkers.iter().map(|checker| attempt(history, &**checker, &limits, &Events::new(drop)));
    checks.flat_map(|(check, _)| check.analysis.anomalies).find(|anomaly| {
        // The audit log, which is collected at the end, may show that the resource kept the write.
        let awaits_log =
            anomaly.kind == AnomalyKind::DualLeaderEffect && workload.needs_audit_log();
        !awaits_log && (reads_are_fresh || !anomaly.kind.is_loss())
    })
}

#[cfg(test)]
mod tests {
    use deposed_history::{OpType, Process};
    use serde_json::{Value, json};

    use super::*;

    /// Checks sequential operations of a workload, one every 3 s, each as `(f, argument, result)`.
    fn violates(workload: &str, operations: &[(&str, Value, Value)]) -> bool {
        let events = (1..).zip(operations).flat_map(|(turn, (f, argument, result))| {
            [(OpType::Invoke, argument, 0), (OpType::Ok, result, 3)].map(|(kind, value, took)| Op {
                time: (turn * 3 + took) * 1_000_000_000,
                ..Op::new(kind, Process::Client(0), f, value.clone().into())
            })
        });
        let workload = crate::Registry::builtin().workload(workload).unwrap();
        let header = Header { keyed: workload.keyed(), ..Header::default() };
        let events = events.zip(0..).map(|(op, index)| Op { index, ..op });
        first_violation(events, &header, &workload, &Guarantees::default()).is_some()
    }

    #[test]
    fn a_stale_read_stops_the_run() {
        let write = |value| ("write", json!(["a", value]), json!(["a", value]));
        let read = |value| ("read", json!(["a", null]), json!(["a", value]));
        assert!(violates("register", &[write(1), write(2), read(1)]));
        assert!(!violates("register", &[write(1), write(2), read(2)]));
    }

    #[test]
    fn an_element_that_is_still_queued_does_not() {
        let enqueue = |value| ("enqueue", json!(value), json!(value));
        let empty = ("dequeue", json!(null), json!(null));
        assert!(!violates("queue", &[enqueue(1), enqueue(2), empty]));
    }
}
