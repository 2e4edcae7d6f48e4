//! The count of the challenges under which guarantees have held.
//!
//! The search judges all its trials before each new one, and nearly everything holds in nearly all of them. So that is
//! summed up here, and enters the table once.

use std::collections::BTreeMap;

use deposed_checkers::Guarantee;

use super::{Column, EntryResult, GuaranteeTable, Injected};

/// A value for each guarantee, by its discriminant.
pub(super) type PerGuarantee<T> = [T; Guarantee::ALL.len()];

/// The sums of one column.
#[derive(Default)]
pub(super) struct Survivals<'a> {
    trials: PerGuarantee<u64>,
    challenges_by_fault: BTreeMap<&'a str, PerGuarantee<u64>>,
}

impl<'a> Survivals<'a> {
    /// Counts the challenges of one trial to the guarantees that are `intact` in it. Returns which had any.
    pub(super) fn count_challenges(
        &mut self,
        injections: &[&'a Injected],
        intact: &PerGuarantee<bool>,
    ) -> PerGuarantee<bool> {
        let mut is_challenged = PerGuarantee::default();
        for injection in injections {
            let counts = self.challenges_by_fault.entry(&injection.fault).or_default();
            for &guarantee in &injection.challenged {
                if intact[guarantee as usize] {
                    counts[guarantee as usize] += 1;
                    is_challenged[guarantee as usize] = true;
                }
            }
        }
        is_challenged
    }

    /// Counts a trial in which a guarantee has held.
    pub(super) const fn count_trial(&mut self, guarantee: Guarantee) {
        self.trials[guarantee as usize] += 1;
    }

    pub(super) fn record(&self, table: &mut GuaranteeTable, column: Column) {
        for guarantee in Guarantee::ALL {
            let trials = self.trials[guarantee as usize];
            let mut challenges = BTreeMap::new();
            for (&fault, counts) in &self.challenges_by_fault {
                if counts[guarantee as usize] > 0 {
                    challenges.insert(fault.to_owned(), counts[guarantee as usize]);
                }
            }
            if trials > 0 {
                table.record(guarantee, column, EntryResult::Held { trials, challenges });
            }
        }
    }
}
