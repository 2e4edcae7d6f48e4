//! Anomalies that need no dependency graph and are the same for lists and registers.

use rustc_hash::FxHashMap;

use super::txns::{KeyId, Mop, Origin, TxnId, Txns, ValueId};
use super::witness::certificate::{FoundAnomalies, Proof};

/// Reports a read of a value that only failed transactions wrote (G1a), or that nobody wrote.
pub(crate) fn check_origin<'h>(
    txns: &Txns<'h, impl Copy>,
    reader: TxnId,
    value: ValueId,
    found: &mut FoundAnomalies<'h>,
) {
    let reader = txns.invocation(reader);
    let recorded = || txns.recorded_pair(value);
    match txns.origin(value) {
        Origin::Failed(writer) => found.add("G1a", || {
            let (key, value) = recorded();
            Proof::Aborted { reader, writer, key, value }
        }),
        Origin::Nobody => found.add("garbage-read", || {
            let (key, value) = recorded();
            Proof::Garbage { reader, key, value }
        }),
        Origin::Unique(_) | Origin::Ambiguous => {}
    }
}

/// Reports a read whose `newest` value was not its writer's last write to the key (G1b).
pub(crate) fn check_intermediate<'h>(
    txns: &Txns<'h, impl Copy>,
    reader: TxnId,
    newest: ValueId,
    found: &mut FoundAnomalies<'h>,
) {
    if let Some(next) = txns.overwritten_by(newest)
        && let Some(writer) = txns.writer(newest).filter(|&writer| writer != reader)
    {
        let reader = txns.invocation(reader);
        let writer = txns.invocation(writer);
        let ((key, value), next) = (txns.recorded_pair(newest), txns.recorded_value(next));
        found.add("G1b", || Proof::Intermediate { reader, writer, key, value, next });
    }
}

/// Reports each version that two transactions read and then overwrote, such as nil in
/// `r(x) = nil, w(x, 1)` and `r(x) = nil, w(x, 2)`. Whichever was second did not see the first.
///
/// `is_one_version` says whether equal results of reads are the same version.
pub(crate) fn find_lost_updates<'h, R: Copy + Ord>(
    txns: &Txns<'h, R>,
    is_one_version: impl Fn(R) -> bool,
    found: &mut FoundAnomalies<'h>,
) {
    // For each key that the transaction has used, its first read, until it writes the key.
    let mut first_reads: FxHashMap<KeyId, Option<R>> = FxHashMap::default();
    let mut updates = Vec::new();
    for txn in txns.acknowledged() {
        first_reads.clear();
        for &mop in txns.mops(txn) {
            match mop {
                Mop::Read(read) => {
                    first_reads.entry(read.key).or_insert(Some(read.result));
                }
                Mop::Write(write) => {
                    let version = first_reads.insert(write.key, None).flatten();
                    if let Some(version) = version.filter(|&version| is_one_version(version)) {
                        updates.push((write.key, version, txn));
                    }
                }
            }
        }
    }
    updates.sort_unstable();
    for same_version in updates.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
        if let &[(key, _, one), (_, _, other), ..] = same_version {
            let one = txns.invocation(one);
            let other = txns.invocation(other);
            let key = txns.recorded_key(key);
            found.add("lost-update", || Proof::LostUpdate { one, other, key });
        }
    }
}
