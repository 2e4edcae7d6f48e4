//! Transactions on several registers that read what is in none: they are found however many others may have
//! happened.

use deposed_history::Value;
use rustc_hash::{FxHashMap, FxHashSet};

use super::case::Kept;
use super::models::{Access, MultiRegister, MultiRegisterOp};
use super::shortcut::Shortcut;
use crate::{Budget, Exhausted};

/// Looks for a transaction that reads what nobody wrote, or not what it has read or written there itself.
pub(crate) fn unwritten(
    model: MultiRegister,
    kept: &[Kept<MultiRegisterOp>],
    budget: &Budget,
) -> Shortcut {
    find(&model.unwritten(), kept, budget).map_or_else(Shortcut::from, |found| match found {
        Some(at) => Shortcut::IllegalAmong { name: "read-of-unwritten-value", calls: vec![at] },
        None => Shortcut::Undecided,
    })
}

fn find(
    initial: &Value,
    kept: &[Kept<MultiRegisterOp>],
    budget: &Budget,
) -> Result<Option<usize>, Exhausted> {
    let accesses = || kept.iter().flat_map(|kept| &*kept.op.0);
    let _memory = budget.hold((accesses().count() * size_of::<[&Value; 4]>()) as u64)?;
    let mut written: FxHashSet<(&Value, &Value)> = FxHashSet::default();
    for access in budget.pace(accesses()) {
        if let Access::Write(register, value) = access? {
            written.insert((register, value));
        }
    }
    for (at, kept) in kept.iter().enumerate() {
        // What is known of registers since the transaction began.
        let mut own: FxHashMap<&Value, &Value> = FxHashMap::default();
        for access in budget.pace(&*kept.op.0) {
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
