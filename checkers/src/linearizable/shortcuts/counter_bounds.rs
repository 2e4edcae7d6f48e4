//! Checks counter reads against the bounds implied by the adds (`PROOFS.md`, C1).

use super::ShortcutResult;
use crate::Budget;
use crate::linearizable::models::CounterOp;
use crate::linearizable::subhistory::TimedOp;

/// Finds the first read that is out of bounds, in O(n log n).
pub(crate) fn check(ops: &[TimedOp<CounterOp>], _budget: &Budget) -> ShortcutResult {
    let adds = || {
        ops.iter().filter_map(|call| match call.op {
            CounterOp::Add(amount) => Some((call, i128::from(amount))),
            CounterOp::Read(_) => None,
        })
    };
    let invoked = Sums::of(adds().map(|(call, amount)| (call.inv, amount)));
    let returned = Sums::of(adds().map(|(call, amount)| (call.ret, amount)));
    let is_impossible = |call: &&TimedOp<CounterOp>| {
        let CounterOp::Read(seen) = call.op else { return false };
        let (may, must) = (invoked.before(call.ret), returned.before(call.inv));
        !(may.down + must.up..=may.up + must.down).contains(&i128::from(seen))
    };
    let Some(read) = ops.iter().filter(is_impossible).min_by_key(|call| call.ret) else {
        return ShortcutResult::Undecided;
    };
    let matters = |call: &TimedOp<CounterOp>| match call.op {
        CounterOp::Add(amount) => amount != 0 && call.inv < read.ret,
        CounterOp::Read(_) => call.inv == read.inv,
    };
    let calls = (0..ops.len()).filter(|&at| matters(&ops[at])).collect();
    ShortcutResult::Illegal { name: "counter-out-of-bounds", until: read.ret, calls }
}

/// The totals of the negative and the positive adds.
#[derive(Debug, Clone, Copy, Default)]
struct Sum {
    down: i128,
    up: i128,
}

/// Prefix sums of the adds, sorted by time.
struct Sums(Vec<(u32, Sum)>);

impl Sums {
    fn of(adds: impl Iterator<Item = (u32, i128)>) -> Self {
        let mut adds: Vec<(u32, i128)> = adds.collect();
        adds.sort_unstable();
        let mut sum = Sum::default();
        let up_to = |(time, amount): (u32, i128)| {
            sum = Sum { down: sum.down + amount.min(0), up: sum.up + amount.max(0) };
            (time, sum)
        };
        Self(adds.into_iter().map(up_to).collect())
    }

    /// The totals of the adds before `time`.
    fn before(&self, time: u32) -> Sum {
        let count = self.0.partition_point(|(at, _)| *at < time);
        count.checked_sub(1).map_or_else(Sum::default, |last| self.0[last].1)
    }
}
