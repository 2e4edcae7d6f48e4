//! Puts the events of a history from another tool into the order of their times.
//!
//! Checkers take the order of events for real time. A recorder that writes an invocation together
//! with its completion, or one client after another, lists them in some other order. And no order of the
//! lines tells which of two clients acted first within one tick of the clock, so those are concurrent.

use rustc_hash::FxHashMap;

use crate::{Diagnostic, History, HistoryBuilder, OpRef, OpType};

fn is_client(op: &OpRef<'_>) -> bool {
    op.process().client_id().is_some()
}

/// Returns whether the times of the clients' events never decrease.
pub(crate) fn has_ascending_times(history: &History) -> bool {
    history.ops().filter(is_client).map(OpRef::time).is_sorted()
}

/// Returns the history in the order of its times, or `None` if the events of its clients are in
/// that order already. Events keep their indices.
///
/// # Errors
/// If the times contradict the order of the lines and also the order within one client.
pub(crate) fn sort_by_time(history: &History) -> Result<Option<History>, Diagnostic> {
    // At equal times invocations come first, which makes the operations concurrent.
    let rank = |op: OpRef<'_>| (op.time(), op.kind() != OpType::Invoke);
    let times = || history.ops().filter(is_client).map(OpRef::time);
    let has_no_clock = !history.is_timed() || times().min() == times().max();
    if has_no_clock || history.ops().filter(is_client).map(rank).is_sorted() {
        return Ok(None);
    }
    let mut last = FxHashMap::default();
    let mut keys = Vec::new();
    let mut backwards = None;
    for op in history.ops() {
        let key = last.entry(op.process()).or_insert((0, false));
        backwards = backwards.or((is_client(&op) && op.time() < key.0).then_some(op));
        *key = rank(op).max(*key);
        keys.push((*key, op.position()));
    }
    if let Some(op) = backwards {
        let of_clients = keys.iter().filter(|(_, position)| is_client(&history.op(*position)));
        if of_clients.map(|((time, _), _)| time).is_sorted() {
            return Ok(None);
        }
        let message = format!(
            "the time of process {} goes backwards here, and the times of different processes \
             contradict the order of the lines",
            op.process()
        );
        let hint = "correct the times, or remove them if the lines are in the order of events";
        return Err(Diagnostic::at(op.location(), message, hint));
    }
    keys.sort_unstable();
    let mut builder = HistoryBuilder::new(history.header().clone());
    keys.iter().for_each(|(_, position)| builder.push_op(&history.op(*position).to_op(), true));
    Ok(Some(builder.finish()))
}

#[cfg(test)]
mod tests {
    use crate::{ReadOptions, read};

    /// Reads reads that are listed as `(process, start, end)`, and returns the times of all events.
    fn times(calls: &[(u32, u64, u64)]) -> Result<Vec<u64>, String> {
        let event = |process, kind, time| {
            format!("{{:process {process} :type :{kind} :f :read :value nil :time {time}}}\n")
        };
        let text: String = calls
            .iter()
            .map(|&(p, from, to)| event(p, "invoke", from) + &event(p, "ok", to))
            .collect();
        let loaded = read(text.as_bytes(), &ReadOptions::default()).map_err(|e| e.to_string())?;
        Ok(loaded.history.ops().map(|op| op.time()).collect())
    }

    #[test]
    fn times_decide_unless_they_contradict_themselves() {
        assert_eq!(times(&[(1, 2, 3), (0, 1, 4)]).unwrap(), [1, 2, 3, 4]);
        assert_eq!(times(&[(1, 5, 6), (0, 1, 4)]).unwrap(), [1, 4, 5, 6]);
        let refusal = times(&[(1, 5, 6), (1, 1, 2), (0, 3, 4)]).unwrap_err();
        assert!(refusal.contains("line 3") && refusal.contains("process 1"), "{refusal}");
    }
}
