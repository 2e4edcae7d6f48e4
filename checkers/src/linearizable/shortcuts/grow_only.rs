//! Checks sets and lists with unique elements. The reads determine when each element was added, so
//! no search is needed (`PROOFS.md`, A1).

use deposed_history::Value;
use rustc_hash::FxHashMap;

use super::ShortcutResult;
use crate::budget::ReservedVec;
use crate::linearizable::NEVER;
use crate::linearizable::models::{ListOp, SetOp};
use crate::linearizable::subhistory::TimedOp;
use crate::{Budget, Exhausted};

/// The common form of set and list operations.
pub(crate) enum Growth<'a> {
    Added(&'a Value),
    /// A read of the complete contents.
    Read(&'a [Value]),
}

/// Elements, each with a lower bound on the number of elements added before it.
type Additions<'a> = Vec<(&'a Value, usize)>;

/// An operation on a grow-only collection.
pub(crate) trait GrowOnly {
    fn growth(&self) -> Growth<'_>;

    /// Returns the elements added between a read and one that is at least as large. If the reads
    /// are incompatible, fails with two elements that show it.
    fn added_between<'a>(
        seen: &'a [Value],
        more: &'a [Value],
    ) -> Result<Additions<'a>, [&'a Value; 2]>;
}

impl GrowOnly for SetOp {
    fn growth(&self) -> Growth<'_> {
        match self {
            Self::Add(element) => Growth::Added(element),
            Self::Read(elements) => Growth::Read(elements),
        }
    }

    fn added_between<'a>(
        seen: &'a [Value],
        more: &'a [Value],
    ) -> Result<Additions<'a>, [&'a Value; 2]> {
        let mut old = seen.iter().peekable();
        let is_new = |element: &&Value| old.next_if(|other| other == element).is_none();
        let added: Additions<'a> =
            more.iter().filter(is_new).map(|element| (element, seen.len())).collect();
        let Some(gone) = old.next() else { return Ok(added) };
        let new = more.iter().find(|element| seen.binary_search(element).is_err());
        Err([gone, new.unwrap_or(gone)])
    }
}

impl GrowOnly for ListOp {
    fn growth(&self) -> Growth<'_> {
        match self {
            Self::Append(element) => Growth::Added(element),
            Self::Read(items) => Growth::Read(items),
        }
    }

    fn added_between<'a>(
        seen: &'a [Value],
        more: &'a [Value],
    ) -> Result<Additions<'a>, [&'a Value; 2]> {
        match seen.iter().zip(more).find(|(one, other)| one != other) {
            Some((one, other)) => Err([one, other]),
            None => Ok(more.iter().zip(0..).skip(seen.len()).collect()),
        }
    }
}

/// Approximate working memory per operation.
const BYTES_PER_OP: usize = 96;

/// Checks one set or list. A violation is reported as the one or two elements that show it.
pub(crate) fn check<Op: GrowOnly>(ops: &[TimedOp<Op>], budget: &Budget) -> ShortcutResult {
    try_check(ops, budget).unwrap_or_else(ShortcutResult::from)
}

fn try_check<Op: GrowOnly>(
    ops: &[TimedOp<Op>],
    budget: &Budget,
) -> Result<ShortcutResult, Exhausted> {
    let _memory = budget.hold((ops.len() * BYTES_PER_OP) as u64)?;
    let illegal = |elements: &[&Value]| {
        ShortcutResult::IllegalProjection(elements.iter().copied().cloned().collect())
    };
    // An element with n predecessors has rank 2n + 1, and a read of n elements has rank 2n.
    let mut ranks: FxHashMap<&Value, u32> = FxHashMap::default();
    let mut reads = ReservedVec::new(budget);
    for call in ops {
        match call.op.growth() {
            Growth::Added(element) => {
                let again = ranks.insert(element, NEVER).is_some();
                if again {
                    return Ok(ShortcutResult::Undecided);
                }
            }
            Growth::Read(elements) => reads.push(elements)?,
        }
    }
    reads.sort_by(|one, other| one.len().cmp(&other.len()))?;
    let mut seen: &[Value] = &[];
    for &read in reads.iter() {
        budget.check()?;
        let between = match Op::added_between(seen, read) {
            Ok(between) => between,
            Err(elements) => return Ok(illegal(&elements)),
        };
        for (element, before) in between {
            match ranks.get_mut(element) {
                Some(rank) if *rank == NEVER => *rank = 2 * before as u32 + 1,
                _ => return Ok(illegal(&[element])),
            }
        }
        seen = read;
    }
    let rank = |op: &Op| match op.growth() {
        Growth::Added(element) => ranks[element],
        Growth::Read(elements) => 2 * elements.len() as u32,
    };
    let Some((first, second)) = real_time_conflict(ops, rank, budget)? else {
        return Ok(ShortcutResult::Legal);
    };
    Ok(match (first.growth(), second.growth()) {
        (Growth::Added(one), Growth::Added(other)) => illegal(&[one, other]),
        (Growth::Added(element), Growth::Read(_)) | (Growth::Read(_), Growth::Added(element)) => {
            illegal(&[element])
        }
        (Growth::Read(more), Growth::Read(seen)) => match Op::added_between(seen, more) {
            Ok(between) => illegal(&[between[0].0]),
            Err(elements) => illegal(&elements),
        },
    })
}

/// Finds two operations whose real-time order contradicts their ranks.
fn real_time_conflict<'a, Op>(
    ops: &'a [TimedOp<Op>],
    rank: impl Fn(&Op) -> u32,
    budget: &Budget,
) -> Result<Option<(&'a Op, &'a Op)>, Exhausted> {
    let returns = ops.iter().filter(|call| !call.is_optional());
    let mut returned =
        ReservedVec::of(returns.map(|call| (call.ret, rank(&call.op), &call.op)), budget)?;
    returned.sort_by(|one, other| one.0.cmp(&other.0))?;
    let mut returned = returned.iter().peekable();
    let mut latest = None;
    for call in budget.pace(ops) {
        let TimedOp { op, inv, .. } = call?;
        while let Some(&(_, rank, op)) = returned.next_if(|(ret, ..)| ret < inv) {
            latest = latest.filter(|&(before, _)| before >= rank).or(Some((rank, op)));
        }
        if let Some((before, first)) = latest
            && rank(op) < before
        {
            return Ok(Some((first, op)));
        }
    }
    Ok(None)
}
