//! Checkers for invariants that can be decided by counting, without searching for an order. For
//! example, sets and queues keep their acknowledged elements, counters stay within bounds, ids are
//! unique, and leases expire on time. Every anomaly must pass an independent verifier.

mod bank;
mod counter_bounds;
mod last_write;
mod lease_expiry;
mod log_contents;
mod queue_order;
mod set_full;
#[cfg(test)]
mod tests;
mod total_queue;
mod txn_durability;
mod unique_ids;
mod verify;
mod watch;

pub use bank::Bank;
pub use counter_bounds::CounterBounds;
pub use last_write::LastWrite;
pub use lease_expiry::LeaseExpiry;
pub use log_contents::LogContents;
pub use queue_order::QueueOrder;
pub use set_full::SetFull;
pub use total_queue::TotalQueue;
pub use txn_durability::TxnDurability;
pub use unique_ids::UniqueIds;
pub use watch::Watch;

use deposed_history::{History, Position, ValueRef};
use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use crate::{Analysis, AnomalyKind, Occurrences, Undecided, Verdict};

/// At most this many anomalies of one kind are listed; all are counted.
const LISTED_MAX: usize = 16;

/// A map from history values to `T`, in order of first appearance.
type ByValue<'h, T> = IndexMap<ValueRef<'h>, T, FxBuildHasher>;

/// Reports missing evidence if no operation of a function succeeded.
fn untested(history: &History, f: &str) -> Option<Undecided> {
    (!has_succeeded(history, f)).then(|| Undecided::untested(history, &format!("no {f} succeeded")))
}

/// Returns the invocation and the completion of each successful operation of a function.
fn successes(history: &History, f: &str) -> impl Iterator<Item = (Position, Position)> {
    let calls = history.calls().iter().filter(move |call| history.op(call.invocation()).f() == f);
    calls.filter_map(|call| Some((call.invocation(), call.acknowledgement()?)))
}

/// Returns whether any operation of a function succeeded.
fn has_succeeded(history: &History, f: &str) -> bool {
    history.calls().iter().filter_map(|call| call.acknowledgement()).any(is_f(history, f))
}

/// Returns a predicate for whether the event at a position has the function `name`.
fn is_f(history: &History, name: &str) -> impl Fn(Position) -> bool {
    move |position| history.op(position).f() == name
}

/// Records `count` lost elements in the figures of a verified analysis.
fn count_losses(mut analysis: Analysis, count: u64) -> Analysis {
    let kind = AnomalyKind::LostElement;
    if !analysis.anomalies.iter().any(|anomaly| anomaly.kind == kind) {
        analysis.figures.lost_writes.clear();
        analysis.figures.loss_windows.clear();
    }
    // Of the windows that one read ends, the first contains the others.
    let mut ends = std::collections::BTreeSet::new();
    analysis.figures.loss_windows.retain(|&(_, to_ns)| ends.insert(to_ns));
    analysis.figures.lost_writes.sort_unstable();
    classify(analysis, kind, Occurrences { count, ..Occurrences::default() }, false)
}

/// Records the occurrences of one kind in the figures of a verified analysis, if any of them was
/// confirmed. If they are `permitted`, they stop counting as violations.
fn classify(
    mut analysis: Analysis,
    kind: AnomalyKind,
    mut found: Occurrences,
    permitted: bool,
) -> Analysis {
    if !analysis.anomalies.iter().any(|anomaly| anomaly.kind == kind) {
        return analysis;
    }
    if !permitted {
        analysis.figures.violations.insert(kind, found);
        return analysis;
    }
    let count = found.count;
    found.examples = analysis.anomalies.extract_if(.., |anomaly| anomaly.kind == kind).collect();
    analysis.figures.permitted.insert(kind, found);
    let others = analysis.anomaly_count.saturating_sub(count);
    // More can be listed than are counted, if it is uncertain which of the elements were lost.
    analysis.anomaly_count = others.max(u64::from(!analysis.anomalies.is_empty()));
    if analysis.anomalies.is_empty() {
        if others > 0 {
            let reason = format!("the budget ran out before {others} anomalies were verified");
            analysis.undecided.push(Undecided::new(Default::default(), reason));
        }
        analysis.verdict =
            if analysis.undecided.is_empty() { Verdict::Valid } else { Verdict::Unknown };
    }
    analysis
}
