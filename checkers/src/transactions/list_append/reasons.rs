//! Recovering the reads and appends that justify a dependency edge.

use super::edges::DataDependencies;
use super::versions::Versions;
use crate::graph::Rel;
use crate::transactions::txns::{Mop, Txns};
use crate::transactions::witness::certificate::EdgeReason;

/// The reason for an edge between two transactions.
pub(crate) fn reason<'h>(
    txns: &Txns<'h>,
    versions: &Versions,
    data: &DataDependencies,
    (from, rel, to): (u32, Rel, u32),
) -> Option<EdgeReason<'h>> {
    if rel == Rel::WW {
        let is_known = |mop: &&Mop| mop.is_write() && txns.writer(mop.data) == Some(to);
        let next = txns.mops(to).iter().filter(is_known).find_map(|mop| {
            let key = mop.key();
            let below = match versions.place(mop.data) {
                0 if versions.is_seen(mop.data) => None,
                0 => data.last(txns, versions, key),
                place => versions.order(key)[..place as usize - 1]
                    .iter()
                    .rev()
                    .find_map(|&value| Some((txns.writer(value)?, value))),
            };
            let (_, before) = below.filter(|&(writer, _)| writer == from)?;
            Some(EdgeReason::Overwrote {
                key: txns.key_value(key),
                before: txns.original_value(before),
                after: txns.original_value(mop.data),
                reader: txns.invoke(versions.longest_reader(txns, key)),
                seen: versions.place(mop.data) > 0,
            })
        });
        return next.or_else(|| later_write(txns, versions, from, to));
    }
    if rel == Rel::WR {
        return txns.reads(to).find_map(|mop| {
            let &value = versions.seen(mop.key(), mop.data).last()?;
            (txns.writer(value) == Some(from)).then(|| EdgeReason::ReadFrom {
                key: txns.key_value(mop.key()),
                value: txns.original_value(value),
            })
        });
    }
    let reads = || (0..).zip(txns.mops(from)).filter(|(_, mop)| !mop.is_write());
    let next = reads().find_map(|(at, mop)| {
        let key = mop.key();
        let after = match data.next_after_read(txns, versions, key, mop.data)? {
            Some((writer, value)) => (writer == to).then_some(value),
            None => {
                data.tail(key).iter().find(|unseen| unseen.writer == to).map(|unseen| unseen.value)
            }
        }?;
        Some(EdgeReason::Missed {
            key: txns.key_value(key),
            mop: at,
            after: txns.original_value(after),
        })
    });
    // Fall back to a version later than the next one.
    next.or_else(|| {
        reads().filter(|(_, mop)| Versions::divergent(mop.data).is_none()).find_map(|(at, mop)| {
            let key = mop.key();
            let later = |value| versions.place(value) > mop.data || !versions.is_seen(value);
            let after = txns.mops(to).iter().find(|write| {
                write.is_write()
                    && write.key() == key
                    && txns.writer(write.data) == Some(to)
                    && later(write.data)
            })?;
            let after = txns.original_value(after.data);
            Some(EdgeReason::Missed { key: txns.key_value(key), mop: at, after })
        })
    })
}

/// Justifies a ww edge between versions that are not adjacent.
fn later_write<'h>(
    txns: &Txns<'h>,
    versions: &Versions,
    from: u32,
    to: u32,
) -> Option<EdgeReason<'h>> {
    let writes = |txn: u32| {
        let by = move |mop: &&Mop| mop.is_write() && txns.writer(mop.data) == Some(txn);
        txns.mops(txn).iter().filter(by)
    };
    writes(from).filter(|mop| versions.place(mop.data) > 0).find_map(|before| {
        let key = before.key();
        let place = versions.place(before.data);
        let after = writes(to).find(|mop| {
            let later = versions.place(mop.data) > place || !versions.is_seen(mop.data);
            mop.key() == key && later
        })?;
        Some(EdgeReason::Overwrote {
            key: txns.key_value(key),
            before: txns.original_value(before.data),
            after: txns.original_value(after.data),
            reader: txns.invoke(versions.longest_reader(txns, key)),
            seen: versions.place(after.data) > 0,
        })
    })
}

/// A transaction that observed a write.
pub(crate) fn reader_of(txns: &Txns<'_>, versions: &Versions, write: &Mop) -> Option<u32> {
    match versions.place(write.data) {
        0 => Some(versions.divergent_read_with(write.data)?.reader),
        _ => Some(versions.longest_reader(txns, write.key())),
    }
}
