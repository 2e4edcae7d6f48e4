//! Projects a history onto a few parts of the object, such as set elements or queue values.
//!
//! Projection preserves linearizability (`PROOFS.md`, W9). A projection without a linearization
//! therefore proves a violation, and is far easier to search, verify and read than the whole.

use deposed_history::Value;
use rustc_hash::FxHashMap;

use crate::budget::Reservation;
use crate::linearizable::reductions::Reductions;
use crate::linearizable::search::automaton::{Entry, INITIAL};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::effort::Effort;
use crate::linearizable::search::limits::Limits;
use crate::linearizable::search::model_automaton::ModelAutomaton;
use crate::linearizable::subhistory::{TimedOp, project_op};
use crate::{Budget, Exhausted};

/// The configurations allowed per attempt, in addition to two per operation.
const NODES_PER_TRY: u64 = 200_000;

/// Finds a minimal set of parts whose projection is non-linearizable. Returns an empty set if the
/// object has no parts, all parts are needed, or the budget runs out.
pub(crate) fn minimal_parts<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    budget: &Budget,
) -> Vec<Value> {
    let mut memory = Reservation::new(budget);
    let bytes: usize = kept.iter().map(|kept| model.op_bytes(&kept.op)).sum();
    if memory.hold(2 * (bytes + size_of_val(kept)) as u64).is_err() {
        return Vec::new();
    }
    let Ok(mut parts) = parts_of(model, kept, budget) else { return Vec::new() };
    let all = parts.len();
    let is_illegal = |parts: &[Value], more: &[Value]| {
        let mut parts = [parts, more].concat();
        parts.sort_unstable();
        illegal_from(model, kept, &parts, NODES_PER_TRY, budget).is_some()
    };
    // Bisect for the shortest prefix of `parts` that completes a violation. Its last part is
    // needed.
    let mut needed: Vec<Value> = Vec::new();
    while needed.is_empty() || !is_illegal(&needed, &[]) {
        let (mut low, mut high) = (0, parts.len());
        if budget.check().is_err() || high == 0 || !is_illegal(&needed, &parts) {
            return Vec::new();
        }
        while low + 1 < high {
            let middle = (low + high) / 2;
            if is_illegal(&needed, &parts[..middle]) { high = middle } else { low = middle }
        }
        parts.truncate(high);
        needed.extend(parts.pop());
    }
    needed.sort_unstable();
    if needed.len() < all { needed } else { Vec::new() }
}

/// The number of parts, rarest first, that are also tried in pairs.
const PAIRED_MAX: usize = 128;

/// The number of parts that a quick attempt considers, and its replacement for [`NODES_PER_TRY`].
const QUICK_PARTS: usize = 8;
const QUICK_NODES: u64 = 2_000;

/// Finds one or two parts whose projection is non-linearizable, and the time at which its search
/// got stuck. Rare parts go first: they are the cheapest to search and the most constrained.
pub(crate) fn find_illegal_projection<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    effort: Effort,
    budget: &Budget,
) -> Option<(Vec<Value>, u32)> {
    let mut parts = parts_of(model, kept, budget).ok()?;
    let nodes = if effort == Effort::Quick {
        parts.truncate(QUICK_PARTS);
        QUICK_NODES
    } else {
        NODES_PER_TRY
    };
    let paired = &parts[..parts.len().min(PAIRED_MAX)];
    let pairs = (0..paired.len()).flat_map(|b| (0..b).map(move |a| (&paired[a], &paired[b])));
    let single = parts.iter().map(|part| vec![part.clone()]);
    let mut sets = single.chain(pairs.map(|(a, b)| vec![a.min(b).clone(), a.max(b).clone()]));
    sets.find_map(|parts| {
        illegal_from(model, kept, &parts, nodes, budget).map(|reached| (parts, reached))
    })
}

/// Returns the first of the sorted `sets` whose projection is non-linearizable, and the time at
/// which its search got stuck.
pub(crate) fn first_illegal_projection<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    mut sets: impl Iterator<Item = Vec<Value>>,
    budget: &Budget,
) -> Option<(Vec<Value>, u32)> {
    sets.find_map(|parts| {
        let reached = illegal_from(model, kept, &parts, NODES_PER_TRY, budget)?;
        Some((parts, reached))
    })
}

/// All parts of the object, ordered by the number of operations that involve them.
fn parts_of<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    budget: &Budget,
) -> Result<Vec<Value>, Exhausted> {
    let mut counts: FxHashMap<Value, usize> = FxHashMap::default();
    for kept in budget.pace(kept) {
        model.each_part(&kept?.op, &mut |part| *counts.entry(part.clone()).or_default() += 1);
    }
    let mut parts: Vec<_> = counts.into_iter().map(|(part, count)| (count, part)).collect();
    parts.sort_unstable();
    Ok(parts.into_iter().map(|(_, part)| part).collect())
}

/// The time at which a search of the projection gets stuck, or `None` if it finds a linearization
/// or gives up.
fn illegal_from<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    parts: &[Value],
    nodes: u64,
    budget: &Budget,
) -> Option<u32> {
    budget.check().ok()?;
    let mut automaton = ModelAutomaton::new(model);
    let entries = project(model, kept, parts, &mut automaton);
    let nodes_max = nodes + 2 * entries.len() as u64;
    let limits = Limits { budget, nodes_max, cancelled: None };
    match search(&mut automaton, INITIAL, &entries, limits).outcome {
        SearchOutcome::Illegal { reached } => Some(reached),
        _ => None,
    }
}

/// Encodes the projection of the history onto `parts`.
pub(crate) fn project<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    parts: &[Value],
    automaton: &mut ModelAutomaton<'_, M>,
) -> Vec<Entry> {
    let left =
        kept.iter().filter_map(|kept| Some((kept, project_op(model, kept.op.clone(), parts)?)));
    left.map(|(kept, op)| Entry { kind: automaton.kind(&op), inv: kept.inv, ret: kept.ret })
        .collect()
}
