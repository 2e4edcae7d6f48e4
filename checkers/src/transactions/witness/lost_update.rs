//! Detection of lost updates: two transactions read the same version and both overwrote it.

use super::certificate::{Findings, Proof};
use crate::budget::ReservedVec;
use crate::interner::NONE;
use crate::transactions::txns::Txns;
use crate::{Budget, Exhausted};

/// The read-modify-write transactions seen so far.
pub(crate) struct Updates {
    /// The first transaction that updated each version, or [`NONE`].
    first: ReservedVec<u32>,
}

impl Updates {
    /// Marks a version whose lost update has been reported.
    const REPORTED: u32 = NONE - 1;

    pub(crate) fn of(versions: usize, budget: &Budget) -> Result<Self, Exhausted> {
        Ok(Self { first: ReservedVec::filled(NONE, versions, budget)? })
    }

    /// Records that `txn` read and overwrote `version`, and reports the second transaction to do
    /// so.
    pub(crate) fn add<'h>(
        &mut self,
        txns: &Txns<'h>,
        version: usize,
        (txn, key): (u32, u32),
        found: &mut Findings<'h>,
    ) {
        let first = &mut self.first[version];
        if *first == NONE {
            *first = txn;
            return;
        }
        let one = std::mem::replace(first, Self::REPORTED);
        if one == Self::REPORTED {
            return;
        }
        found.add("lost-update", || Proof::LostUpdate {
            one: txns.invoke(one),
            other: txns.invoke(txn),
            key: txns.key_value(key),
        });
    }
}
