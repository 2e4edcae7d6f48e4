//! Which calls of a witness made others possible: who wrote what was read, whatever the object is.

use rustc_hash::FxHashSet;

use super::case::{Begin, Case, Kept};
use super::model::Model;

/// Witnesses of more calls are not looked at.
const CALLS_MAX: usize = 8;

/// States that are tried for one pair of calls.
const STATES_MAX: usize = 200;

/// Pairs of calls of which the second can happen after the first, and never without it. That is so whenever the others
/// happened; where the state before them is not known, given only who had returned before whom was invoked.
pub(super) fn enabled<M: Model>(model: &M, case: &Case<M::Op>) -> Vec<(usize, usize)> {
    let start = match case.begin {
        Begin::Initially => Some(model.init()),
        Begin::Anyhow(_) => model.anything(),
    };
    let Some(start) = start.filter(|_| case.kept.len() <= CALLS_MAX) else { return Vec::new() };
    let all = 0..case.kept.len();
    // Where the state before them is not known, it matters who had returned before whom was invoked.
    let in_time = matches!(case.begin, Begin::Anyhow(_));
    let due_before = |call: &Kept<M::Op>| {
        let returned = all.clone().filter(|&other| in_time && case.kept[other].ret < call.inv);
        returned.fold(0, |due, other| due | 1 << other)
    };
    let due: Vec<u32> = case.kept.iter().map(due_before).collect();
    let can_happen = |at, without| can_happen(model, &case.kept, &start, &due, (at, without));
    let possible = all.clone().filter(|&at| can_happen(at, at));
    let pairs = possible.flat_map(|at| all.clone().map(move |other| (other, at)));
    let pairs = pairs.filter(|&(other, at)| other != at && !can_happen(at, other));
    let pairs: Vec<(usize, usize)> = pairs.collect();
    // What only follows from time is no reason of its own.
    let follows = |&(other, at): &(usize, usize)| {
        let mut between = pairs.iter().filter(|(first, _)| *first == other);
        between.any(|&(_, mid)| case.kept[mid].ret < case.kept[at].inv)
    };
    pairs.iter().copied().filter(|pair| !in_time || !follows(pair)).collect()
}

/// Whether a call can happen in the beginning or after some others, but not after `without`. If it takes too long to
/// find out, it can. `due` has for each call those that have to come before it, as bits.
fn can_happen<M: Model>(
    model: &M,
    kept: &[Kept<M::Op>],
    start: &M::State,
    due: &[u32],
    (at, without): (usize, usize),
) -> bool {
    let is_next = |call: usize, taken: u32| due[call] & !taken == 0;
    let mut seen = FxHashSet::default();
    // Those two count as taken: they do not happen before, and nobody waits for them.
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
