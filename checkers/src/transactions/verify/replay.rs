//! Verifying that a few transactions have no valid order, by executing every order.
//!
//! The replay keeps the contents of every key. A transaction may start when its reads match them,
//! and changes them when it commits. With `T1: r(x) = nil, w(y, 1)` and `T2: r(y) = nil, w(x, 1)`,
//! whichever commits first keeps the other from starting, so there is no serial order. There is a
//! snapshot order, in which both start first.
//!
//! Values written by transactions outside the set are ignored.

use deposed_history::{Position, Process, ValueRef};
use index_vec::{IndexVec, index_vec};
use rustc_hash::{FxHashMap, FxHashSet};

use super::raw::{RawMop, Workload};
use crate::budget::Reservation;
use crate::id::id_type;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;
use crate::{Budget, Exhausted};

/// The maximum number of states to explore.
const STATES_MAX: usize = 1 << 20;

/// The reason a replay could not try every order.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unfinished {
    #[error("there are too many orders to try")]
    TooMany,
    #[error("{0} before all orders had been tried")]
    Exhausted(#[from] Exhausted),
}

/// The maximum number of transactions, so that a set of them fits in a `u64`.
const TXNS_MAX: usize = 64;

/// A transaction as recorded in the history.
pub(crate) struct RawTxn<'h> {
    pub(crate) mops: Vec<RawMop<'h>>,
    pub(crate) invocation: Position,
    /// The position of the completion, or `None` if the transaction is indeterminate.
    pub(crate) completion: Option<Position>,
    pub(crate) process: Process,
}

impl RawTxn<'_> {
    /// Whether this transaction was acknowledged and observed a write of `other`.
    fn saw(&self, other: &Self, workload: Workload) -> bool {
        let shows = |key, value| {
            self.mops
                .iter()
                .any(|&(f, k, read)| f == "r" && k == key && workload.shows(read, value))
        };
        let mut writes = other.mops.iter().filter(|(f, ..)| *f == workload.write());
        self.completion.is_some()
            && self.invocation != other.invocation
            && writes.any(|&(_, key, value)| shows(key, value))
    }
}

id_type! {
    struct Key;
    struct Value;
}

/// Each key's values, oldest first. A register holds at most one.
type State = IndexVec<Key, Vec<Value>>;

/// A transaction with ids in place of its keys and values.
struct ReplayTxn {
    /// Keys and what they must hold when the transaction starts.
    expects: Vec<(Key, Vec<Value>)>,
    writes: Vec<(Key, Value)>,
    /// The bit set of transactions that must commit first.
    predecessors: u64,
}

/// Whether some order explains all reads. For each pair of invocation positions in `known`, the
/// first transaction must commit before the second starts.
pub(crate) fn is_explained(
    txns: &[RawTxn<'_>],
    known: &[(Position, Position)],
    workload: Workload,
    isolation: Isolation,
    order: OrderKind,
    budget: &Budget,
) -> Result<bool, Unfinished> {
    if txns.is_empty() || txns.len() > TXNS_MAX {
        return if txns.is_empty() { Ok(true) } else { Err(Unfinished::TooMany) };
    }
    let (compact, keys) = assign_ids(txns, known, workload, isolation, order);
    let overlap = isolation == Isolation::Snapshot;
    let start = (0u64, 0u64, index_vec![Vec::new(); keys]);
    // A state is stored at most twice: in `seen` and in `next`.
    let bytes_of = |state: &State| {
        let values = state.iter().map(|held| size_of_val(held) + size_of_val(&held[..]));
        2 * (size_of::<(u64, u64, State)>() + values.sum::<usize>()) as u64
    };
    let mut steps = budget.steps();
    let mut memory = Reservation::new(budget);
    let mut bytes = 0;
    let all = (1u64 << (txns.len() - 1) << 1).wrapping_sub(1);
    let mut seen: FxHashSet<(u64, u64, State)> = FxHashSet::default();
    let mut next = vec![start];
    // Each step is a start or a commit. In a serial order they alternate.
    while let Some((started, committed, state)) = next.pop() {
        if committed == all {
            return Ok(true);
        }
        if !seen.insert((started, committed, state.clone())) {
            continue;
        }
        steps.step()?;
        bytes += bytes_of(&state);
        memory.hold(bytes)?;
        if seen.len() > STATES_MAX {
            return Err(Unfinished::TooMany);
        }
        for (number, txn) in compact.iter().enumerate() {
            let bit = 1 << number;
            let open = started & !committed;
            if started & bit == 0 {
                let alone = overlap || open == 0;
                let fits = txn.expects.iter().all(|(key, holds)| state[*key] == *holds);
                if alone && fits && txn.predecessors & !committed == 0 {
                    next.push((started | bit, committed, state.clone()));
                }
            } else if open & bit != 0 {
                let rivals = (0..compact.len()).filter(|&o| o != number && open & (1 << o) != 0);
                let mut rivals = rivals.flat_map(|other| &compact[other].writes);
                let is_rival =
                    |(key, _): &(Key, Value)| txn.writes.iter().any(|(own, _)| own == key);
                if rivals.any(is_rival) {
                    continue;
                }
                let mut after = state.clone();
                for &(key, value) in &txn.writes {
                    if workload == Workload::Register {
                        after[key].clear();
                    }
                    after[key].push(value);
                }
                next.push((started, committed | bit, after));
            }
        }
    }
    Ok(false)
}

/// Numbers the keys and values. Returns the transactions and the key count.
fn assign_ids(
    txns: &[RawTxn<'_>],
    known: &[(Position, Position)],
    workload: Workload,
    isolation: Isolation,
    order: OrderKind,
) -> (Vec<ReplayTxn>, usize) {
    let mut keys: FxHashMap<ValueRef<'_>, Key> = FxHashMap::default();
    let mut values: FxHashMap<(Key, ValueRef<'_>), Value> = FxHashMap::default();
    for (f, key, value) in txns.iter().flat_map(|txn| &txn.mops) {
        let next = Key::new(keys.len());
        let key = *keys.entry(*key).or_insert(next);
        if *f == workload.write() {
            let next = Value::new(values.len());
            values.entry((key, *value)).or_insert(next);
        }
    }
    let compact = |txn: &RawTxn<'_>| {
        let mut compact = ReplayTxn { expects: Vec::new(), writes: Vec::new(), predecessors: 0 };
        for (f, key, value) in &txn.mops {
            let key = keys[key];
            if *f == workload.write() {
                compact.writes.push((key, values[&(key, *value)]));
                continue;
            }
            let of_key = |&&(own, _): &&(Key, Value)| own == key;
            let own = match workload {
                Workload::Append => compact.writes.iter().any(|write| of_key(&write)),
                // A read of another transaction's value is external, even after an own write.
                Workload::Register => {
                    let read = values.get(&(key, *value));
                    compact.writes.iter().filter(of_key).any(|(_, wrote)| Some(wrote) == read)
                }
            };
            let writes_key =
                || txn.mops.iter().any(|(f, k, _)| *f == workload.write() && keys[k] == key);
            let may_be_stale = isolation == Isolation::Cursor && !writes_key();
            // The reads of an indeterminate transaction are unknown.
            if own || txn.completion.is_none() || may_be_stale {
                continue;
            }
            let holds: Vec<Value> = match (workload, value) {
                (Workload::Append, ValueRef::List(list)) => {
                    list.iter().filter_map(|v| values.get(&(key, v)).copied()).collect()
                }
                (_, ValueRef::Nil) => Vec::new(),
                (_, value) => match values.get(&(key, *value)) {
                    Some(&value) => vec![value],
                    None => continue,
                },
            };
            compact.expects.push((key, holds));
        }
        for (other, before) in txns.iter().enumerate() {
            let ended = before.completion.is_some_and(|completion| completion < txn.invocation);
            let ordered = match order {
                OrderKind::Data => false,
                OrderKind::Process => before.process == txn.process,
                OrderKind::RealTime => true,
            };
            // Even a read that may be stale follows the write that it shows.
            let saw = isolation == Isolation::Cursor && txn.saw(before, workload);
            if ended && ordered || saw || known.contains(&(before.invocation, txn.invocation)) {
                compact.predecessors |= 1 << other;
            }
        }
        compact
    };
    (txns.iter().map(compact).collect(), keys.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_replay_is_an_error() {
        let txn = |at: usize| RawTxn {
            mops: vec![("w", ValueRef::Int(0), ValueRef::Int(at as i64))],
            invocation: Position::new(at),
            completion: None,
            process: Process::Client(at as u32),
        };
        let check = |count| {
            let txns: Vec<RawTxn<'_>> = (0..count).map(txn).collect();
            let order = OrderKind::Data;
            let budget = &Budget::unlimited();
            is_explained(&txns, &[], Workload::Register, Isolation::Serial, order, budget)
        };
        assert!(matches!(check(TXNS_MAX), Ok(true)));
        assert!(matches!(check(TXNS_MAX + 1), Err(Unfinished::TooMany)));
    }
}
