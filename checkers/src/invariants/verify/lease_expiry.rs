//! The verifier for leased keys.

use deposed_history::{History, leaderless};

use super::{Operation, operations, success_at};
use crate::Anomaly;
use crate::AnomalyKind::{LeaseCutShort, LeaseOutlived};

/// Verifies a witness of a key's only put, and a read that found the key more than `late_max_ns`
/// too late or missed it too early.
pub(in crate::invariants) fn lease_expiry(
    history: &History,
    anomaly: &Anomaly,
    late_max_ns: u64,
) -> bool {
    let verify = || {
        let [put, read] = anomaly.witness[..] else { return None };
        let put = success_at(history, "put-leased", put)?;
        let read = success_at(history, "read", read)?;
        let key = put.argument.as_pair()?.0;
        let has_key = |op: &Operation<'_>| op.argument.as_pair().is_some_and(|pair| pair.0 == key);
        if !has_key(&read) || operations(history, "put-leased").filter(has_key).count() != 1 {
            return None;
        }
        let lease_ms = put.result.as_pair()?.1.get("lease_ms")?.as_int()?;
        let lease_ns = u64::try_from(lease_ms).ok()?.checked_mul(1_000_000)?;
        let is_absent = read.result.as_pair()?.1.is_nil();
        let [put_begin, put_end, read_begin, read_end] =
            [put.invocation, put.completion, read.invocation, read.completion]
                .map(|at| history.op(at).time());
        Some(if is_absent {
            // Clock drift may shorten a lease by one percent.
            let is_early = read_end.saturating_sub(put_begin) < lease_ns - lease_ns / 100;
            anomaly.kind == LeaseCutShort && read_begin >= put_end && is_early
        } else {
            let longest_ns = lease_ns.saturating_add(late_max_ns);
            anomaly.kind == LeaseOutlived
                && read_begin > may_last_until(history, put_end, longest_ns)
        })
    };
    verify() == Some(true)
}

/// Returns the latest time at which a key may exist, restarting its lease after every fault that
/// may have changed the leader until nothing extends it any more.
fn may_last_until(history: &History, from_ns: u64, length_ns: u64) -> u64 {
    let elections = leaderless(history, "put-leased");
    let mut until_ns = from_ns.saturating_add(length_ns);
    loop {
        let begun = elections.iter().filter(|election| election.from <= until_ns);
        let restarts = begun.map(|election| election.to.saturating_add(length_ns));
        match restarts.max().filter(|&later| later > until_ns) {
            Some(later) => until_ns = later,
            None => return until_ns,
        }
    }
}
