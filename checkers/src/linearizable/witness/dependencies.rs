//! Infers write-read dependencies between the operations of a witness, for any model.

use rustc_hash::FxHashSet;

use crate::linearizable::reductions::Reductions;
use crate::linearizable::subhistory::{Start, Subhistory, TimedOp};

/// The largest witness that is analyzed.
const OPS_MAX: usize = 8;

/// The maximum number of states explored per pair of operations.
const STATES_MAX: usize = 200;

/// Returns the pairs `(a, b)` such that `b` is possible, but only after `a`.
pub(super) fn dependencies<M: Reductions>(
    model: &M,
    subhistory: &Subhistory<M::Op>,
) -> Vec<(usize, usize)> {
    let start = match subhistory.begin {
        Start::Initial => Some(model.init()),
        Start::Unknown(_) => model.unknown_state(),
    };
    let Some(start) = start.filter(|_| subhistory.kept.len() <= OPS_MAX) else { return Vec::new() };
    let all = 0..subhistory.kept.len();
    // An unknown start state allows everything at first, so real-time order must be respected.
    let in_time = matches!(subhistory.begin, Start::Unknown(_));
    let due_before = |call: &TimedOp<M::Op>| {
        let returned =
            all.clone().filter(|&other| in_time && subhistory.kept[other].ret < call.inv);
        returned.fold(0, |due, other| due | 1 << other)
    };
    let due: Vec<u32> = subhistory.kept.iter().map(due_before).collect();
    let can_happen = |at, without| can_happen(model, &subhistory.kept, &start, &due, (at, without));
    let possible = all.clone().filter(|&at| can_happen(at, at));
    let pairs = possible.flat_map(|at| all.clone().map(move |other| (other, at)));
    let pairs = pairs.filter(|&(other, at)| other != at && !can_happen(at, other));
    let pairs: Vec<(usize, usize)> = pairs.collect();
    // Drop dependencies that follow from another dependency and real-time order.
    let follows = |&(other, at): &(usize, usize)| {
        let mut between = pairs.iter().filter(|(first, _)| *first == other);
        between.any(|&(_, mid)| subhistory.kept[mid].ret < subhistory.kept[at].inv)
    };
    pairs.iter().copied().filter(|pair| !in_time || !follows(pair)).collect()
}

/// Whether operation `at` is possible without operation `without`; true if the search is cut short.
/// `due` holds each operation's required predecessors as a bit set.
fn can_happen<M: Reductions>(
    model: &M,
    kept: &[TimedOp<M::Op>],
    start: &M::State,
    due: &[u32],
    (at, without): (usize, usize),
) -> bool {
    let is_next = |call: usize, taken: u32| due[call] & !taken == 0;
    let mut seen = FxHashSet::default();
    // Marking both as taken excludes them from the order without blocking their successors.
    let mut open = vec![(1 << at | 1 << without, start.clone())];
    while let Some((taken, state)) = open.pop() {
        let is_possible = || model.step(&state, &kept[at].op).is_some();
        if is_next(at, taken) && is_possible() || seen.len() > STATES_MAX {
            return true;
        }
        for other in (0..kept.len()).filter(|&call| taken >> call & 1 == 0 && is_next(call, taken))
        {
            let Some(state) = model.step(&state, &kept[other].op) else { continue };
            let next = (taken | 1 << other, state);
            if seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    false
}
