//! Finds impossible reads in multi-register transactions, in linear time (`PROOFS.md`, M1).

use deposed_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::ShortcutResult;
use crate::linearizable::models::{Access, MultiRegister, MultiRegisterOp};
use crate::linearizable::subhistory::TimedOp;
use crate::{Budget, Exhausted};

/// Finds a transaction that reads a value that was never written, or contradicts its own earlier
/// accesses.
pub(crate) fn check(
    model: MultiRegister,
    ops: &[TimedOp<MultiRegisterOp>],
    budget: &Budget,
) -> ShortcutResult {
    find(&model.unwritten(), ops, budget).map_or_else(ShortcutResult::from, |found| match found {
        Some(at) => {
            ShortcutResult::IllegalAmong { name: "read-of-unwritten-value", calls: vec![at] }
        }
        None => ShortcutResult::Undecided,
    })
}

fn find(
    initial: &Value,
    ops: &[TimedOp<MultiRegisterOp>],
    budget: &Budget,
) -> Result<Option<usize>, Exhausted> {
    let accesses = || ops.iter().flat_map(|call| &*call.op.0);
    let _memory = budget.hold((accesses().count() * size_of::<[&Value; 4]>()) as u64)?;
    let mut written: FxHashSet<(&Value, &Value)> = FxHashSet::default();
    for access in budget.pace(accesses()) {
        if let Access::Write(register, value) = access? {
            written.insert((register, value));
        }
    }
    for (at, call) in ops.iter().enumerate() {
        // The values that this transaction has read or written so far.
        let mut own: FxHashMap<&Value, &Value> = FxHashMap::default();
        for access in budget.pace(&*call.op.0) {
            let access = access?;
            let (Access::Read(register, value) | Access::Write(register, value)) = access;
            let fits = match own.insert(register, value) {
                Some(known) => known == value,
                None => value == initial || written.contains(&(register, value)),
            };
            if matches!(access, Access::Read(..)) && !fits {
                return Ok(Some(at));
            }
        }
    }
    Ok(None)
}
