//! Monotonic atomic view for lists: after reading from a transaction, a reader must see all its
//! writes (PROOFS.md, S10).

use super::versions::Versions;
use super::weak_levels::ListAnalysis;
use crate::Exhausted;
use crate::budget::ReservedVec;
use crate::interner::NONE;
use crate::transactions::witness::certificate::{EdgeReason, Proof, Step};

/// A write that a transaction's later reads must include.
#[derive(Debug, Clone, Copy)]
struct RequiredWrite {
    reader: u32,
    writer: u32,
    value: u32,
    /// The 1-based position in the version order, or [`NONE`] if the write was never observed.
    place: u32,
    /// The key and value through which the reader observed the writer.
    seen: (u32, u32),
}

impl<'h> ListAnalysis<'_, 'h> {
    /// Finds a transaction that read from another and then missed one of its writes.
    pub(super) fn atomic_view_violation(&self) -> Result<Option<Proof<'h>>, Exhausted> {
        let Self { txns, versions, .. } = self;
        // The latest required write of each key.
        let mut due: ReservedVec<Option<RequiredWrite>> =
            ReservedVec::filled(None, txns.key_count(), self.budget)?;
        // The inner loop can be quadratic, so it checks the budget.
        let mut steps = self.budget.steps();
        for txn in txns.acknowledged() {
            let reads = (0..).zip(txns.mops(txn)).filter(|(_, mop)| !mop.is_write());
            for (at, mop) in reads.filter(|(_, mop)| Versions::divergent(mop.data).is_none()) {
                let key = mop.key();
                let missed =
                    due[key as usize].filter(|due| due.reader == txn && due.place > mop.data);
                if let Some(RequiredWrite { writer, value, seen, .. }) = missed {
                    let (reader, writer) = (txns.invoke(txn), txns.invoke(writer));
                    let after = txns.original_value(value);
                    let missed = EdgeReason::Missed { key: txns.key_value(key), mop: at, after };
                    let (key, value) = (txns.key_value(seen.0), txns.original_value(seen.1));
                    return Ok(Some(Proof::Cycle(vec![
                        Step { from: reader, to: writer, because: missed },
                        Step {
                            from: writer,
                            to: reader,
                            because: EdgeReason::ReadFrom { key, value },
                        },
                    ])));
                }
                let newest = versions.seen(key, mop.data).last();
                let Some((&newest, writer)) =
                    newest.and_then(|value| Some((value, txns.writer(*value)?)))
                else {
                    continue;
                };
                for write in txns.writes(writer).filter(|_| writer != txn) {
                    steps.step()?;
                    let place = match versions.place(write.data) {
                        0 => NONE,
                        place => place,
                    };
                    let last = &mut due[write.key() as usize];
                    if last.is_none_or(|last| last.reader != txn || last.place < place) {
                        let (reader, value, seen) = (txn, write.data, (key, newest));
                        *last = Some(RequiredWrite { reader, writer, value, place, seen });
                    }
                }
            }
        }
        Ok(None)
    }
}
