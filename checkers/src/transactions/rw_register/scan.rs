//! Register anomalies that are not cycles, found in one pass over the transactions.
//!
//! | anomaly | example |
//! |---|---|
//! | `G1a`, `garbage-read` | `r(x) = 1`, but the write of 1 failed or was never made |
//! | `G1b` | `r(x) = 1`, but one other transaction wrote 1 and then 2 |
//! | `missed-own-write` | `w(x, 1), r(x) = 2` in one transaction |
//! | `internal` | `r(x) = 1, r(x) = 2` in one transaction |
//! | `future-read` | `r(x) = 1, w(x, 1)` in one transaction |

use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashMap;

use super::Registers;
use crate::transactions::direct_anomalies::{check_intermediate, check_origin, find_lost_updates};
use crate::transactions::txns::{Mop, Origin, Read, ValueId, Write};
use crate::transactions::witness::certificate::{FoundAnomalies, Proof};

impl<'h> Registers<'h> {
    /// Reports the anomalies that are not cycles.
    pub(super) fn scan(&self, found: &mut FoundAnomalies<'h>) {
        let txns = &self.txns;
        // What the current transaction last read from or wrote to each key.
        let mut expected = FxHashMap::default();
        // What it last wrote.
        let mut own = FxHashMap::default();
        let mut is_written_yet: IndexVec<ValueId, _> = index_vec![false; txns.value_count()];
        for reader in txns.acknowledged() {
            let txn = txns.invocation(reader);
            let mut internal = None;
            let mut missed = None;
            expected.clear();
            own.clear();
            for (mop, &access) in txns.mops(reader).iter().enumerate() {
                match access {
                    Mop::Write(Write { key, value }) => {
                        expected.insert(key, Some(value));
                        own.insert(key, value);
                        is_written_yet[value] = true;
                    }
                    Mop::Read(Read { key, result }) => {
                        if expected.insert(key, result).is_some_and(|expected| expected != result) {
                            internal.get_or_insert(mop);
                        }
                        if own.get(&key).is_some_and(|&written| Some(written) != result) {
                            missed.get_or_insert(mop);
                        }
                        let Some(value) = result else { continue };
                        check_origin(txns, reader, value, found);
                        check_intermediate(txns, reader, value, found);
                        if txns.writer(value) == Some(reader) && !is_written_yet[value] {
                            let (key, value) = txns.recorded_pair(value);
                            found.add("future-read", || Proof::Future { txn, mop, key, value });
                        }
                    }
                }
            }
            if let Some(mop) = missed {
                found.add("missed-own-write", || Proof::MissedOwn { txn, mop });
            } else if let Some(mop) = internal {
                found.add("internal", || Proof::Internal { txn, mop });
            }
        }
        // A value written twice does not identify a version.
        let is_one_version =
            |read: Option<_>| read.is_none_or(|v| txns.origin(v) != Origin::Ambiguous);
        find_lost_updates(txns, is_one_version, found);
    }
}
