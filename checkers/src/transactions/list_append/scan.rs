//! List anomalies that are not cycles, found in one pass over the reads and the version orders.
//!
//! | anomaly | example |
//! |---|---|
//! | `G1a`, `garbage-read` | `r(x) = [1]`, but the append of 1 failed or was never made |
//! | `G1b` | `r(x) = [1]`, but one other transaction appended 1 and then 2 |
//! | `duplicate-elements` | `r(x) = [1, 1]` |
//! | `missed-own-write` | `append(x, 1), r(x) = []` in one transaction |
//! | `internal` | `r(x) = [1], r(x) = [1, 2]` in one transaction |
//! | `future-read` | `r(x) = [1], append(x, 1)` in one transaction |
//! | `incompatible-order` | `r(x) = [1, 2]` and `r(x) = [2]` |
//! | `dirty-update` | `r(x) = [1, 2]`, where 1 failed and 2 was acknowledged |
//! | `cyclic-versions` | `r(x) = [2, 1]` or `[2]`, but one transaction appended 1 and then 2 |

use index_vec::IndexVec;
use rustc_hash::{FxHashMap, FxHashSet};

use super::versions::{ListRead, Lists};
use crate::transactions::direct_anomalies::{check_intermediate, check_origin, find_lost_updates};
use crate::transactions::txns::{KeyId, Mop, Origin, Read, TxnId, ValueId, Write};
use crate::transactions::witness::certificate::{FoundAnomalies, Proof};

/// The index of a list's first element that no read may contain, for each reason.
#[derive(Debug, Clone, Copy, Default)]
struct FirstInvalid {
    aborted: Option<u32>,
    garbage: Option<u32>,
    duplicate: Option<u32>,
}

/// A transaction's accesses to a key so far.
#[derive(Debug, Default)]
struct KeyUse {
    /// Its reads, each with its index among the micro-operations.
    reads: Vec<(usize, Read<ListRead>)>,
    /// Its appends since the last read.
    appended: Vec<ValueId>,
    /// All its appends.
    own: Vec<ValueId>,
}

impl<'h> Lists<'h> {
    /// Reports the anomalies that are not cycles.
    pub(super) fn scan(&self, found: &mut FoundAnomalies<'h>) {
        let txns = &self.txns;
        // A prefix has the invalid elements of its version order that are within its length.
        let invalid_in_orders: IndexVec<KeyId, _> =
            txns.keys().map(|key| self.first_invalid(self.order(key))).collect();
        for txn in txns.acknowledged() {
            for read in txns.reads(txn) {
                let elements = self.elements_read(read);
                let invalid = match read.result {
                    ListRead::Prefix(_) => invalid_in_orders[read.key],
                    ListRead::Divergent(_) => self.first_invalid(elements),
                };
                self.check_elements(txn, elements, invalid, found);
            }
            self.check_own_accesses(txn, found);
        }
        for read in self.divergent_reads.iter() {
            found.add("incompatible-order", || Proof::Incompatible {
                one: txns.invocation(read.reader),
                other: txns.invocation(self.longest_reader(read.key)),
                key: txns.recorded_key(read.key),
            });
        }
        for key in txns.keys() {
            self.check_dirty_updates(key, found);
        }
        for txn in txns.committed() {
            self.check_own_order(txn, found);
        }
        find_lost_updates(txns, |_| true, found);
    }

    fn first_invalid(&self, elements: &[ValueId]) -> FirstInvalid {
        let mut first = FirstInvalid::default();
        let mut earlier = FxHashSet::default();
        for (index, &value) in (0..).zip(elements) {
            let origin = self.txns.origin(value);
            if !earlier.insert(value) && origin != Origin::Ambiguous {
                first.duplicate.get_or_insert(index);
            }
            match origin {
                Origin::Failed(_) => first.aborted = first.aborted.or(Some(index)),
                Origin::Nobody => first.garbage = first.garbage.or(Some(index)),
                Origin::Unique(_) | Origin::Ambiguous => {}
            }
        }
        first
    }

    fn check_elements(
        &self,
        reader: TxnId,
        elements: &[ValueId],
        invalid: FirstInvalid,
        found: &mut FoundAnomalies<'h>,
    ) {
        let element = |index: Option<u32>| elements.get(index? as usize).copied();
        for value in [invalid.aborted, invalid.garbage].into_iter().filter_map(element) {
            check_origin(&self.txns, reader, value, found);
        }
        if let Some(value) = element(invalid.duplicate) {
            let (reader, (key, value)) =
                (self.txns.invocation(reader), self.txns.recorded_pair(value));
            found.add("duplicate-elements", || Proof::Duplicate { reader, key, value });
        }
        if let Some(&newest) = elements.last() {
            check_intermediate(&self.txns, reader, newest, found);
        }
    }

    /// Reports a transaction's first read that contradicts its earlier accesses, and its first
    /// append that it had already read.
    fn check_own_accesses(&self, txn: TxnId, found: &mut FoundAnomalies<'h>) {
        let txns = &self.txns;
        let mut uses: FxHashMap<KeyId, KeyUse> = FxHashMap::default();
        let mut internal = None;
        let mut missed = None;
        let mut future = None;
        for (index, &mop) in txns.mops(txn).iter().enumerate() {
            match mop {
                Mop::Write(Write { key, value }) => {
                    let KeyUse { reads, appended, own } = uses.entry(key).or_default();
                    own.push(value);
                    if future.is_none() && txns.writer(value).is_some() {
                        let early = reads.iter().find(|&&(_, read)| self.contains(read, value));
                        future = early.map(|&(index, _)| (index, value));
                    }
                    appended.push(value);
                }
                Mop::Read(read) => {
                    let KeyUse { reads, appended, own } = uses.entry(read.key).or_default();
                    if !own.iter().all(|value| self.elements_read(read).contains(value)) {
                        missed.get_or_insert(index);
                    }
                    let before_own = self.elements_read(read).strip_suffix(appended.as_slice());
                    let previous = reads.last().map(|&(_, previous)| self.elements_read(previous));
                    if before_own.is_none() || previous.is_some() && previous != before_own {
                        internal.get_or_insert(index);
                    }
                    reads.push((index, read));
                    appended.clear();
                }
            }
        }
        let txn = txns.invocation(txn);
        if let Some(mop) = missed {
            found.add("missed-own-write", || Proof::MissedOwn { txn, mop });
        } else if let Some(mop) = internal {
            found.add("internal", || Proof::Internal { txn, mop });
        }
        if let Some((mop, value)) = future {
            let (key, value) = txns.recorded_pair(value);
            found.add("future-read", || Proof::Future { txn, mop, key, value });
        }
    }

    /// Reports acknowledged appends that follow aborted ones.
    fn check_dirty_updates(&self, key: KeyId, found: &mut FoundAnomalies<'h>) {
        let txns = &self.txns;
        let mut aborted = None;
        for &element in self.order(key) {
            if let Origin::Failed(failed) = txns.origin(element) {
                aborted.get_or_insert((failed, element));
            } else if let Some(writer) = txns.writer(element)
                && txns.spans[writer].is_acknowledged()
                && let Some((failed, value)) = aborted.take()
            {
                found.add("dirty-update", || Proof::DirtyUpdate {
                    failed,
                    txn: txns.invocation(writer),
                    reader: txns.invocation(self.longest_reader(key)),
                    key: txns.recorded_key(key),
                    value: txns.recorded_value(value),
                    after: txns.recorded_value(element),
                });
            }
        }
    }

    /// Reports an append that is in the version order without its transaction's previous append to
    /// the key before it.
    fn check_own_order(&self, txn: TxnId, found: &mut FoundAnomalies<'h>) {
        let txns = &self.txns;
        for Write { key, value: first } in txns.unique_writes(txn) {
            if let Some(second) = txns.overwritten_by(first)
                && txns.writer(second).is_some()
                && let Some(ordinal) = self.ordinal(second)
                && self.ordinal(first).is_none_or(|first| first > ordinal)
            {
                found.add("cyclic-versions", || Proof::OwnOrder {
                    txn: txns.invocation(txn),
                    reader: txns.invocation(self.longest_reader(key)),
                    key: txns.recorded_key(key),
                    first: txns.recorded_value(first),
                    second: txns.recorded_value(second),
                });
            }
        }
    }
}
