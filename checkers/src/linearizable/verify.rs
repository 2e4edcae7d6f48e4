//! Verifies a witness against the raw history, independently of the searches.
//!
//! Every `invalid` verdict passes through here, in release builds too. The verifier checks that the
//! witness is a sound weakening of the history, then enumerates its orders to confirm that none is
//! legal. Rules W1 to W15 are proved in `PROOFS.md`.

use std::iter::successors;

use deposed_history::{History, Outcome};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::NEVER;
use super::model::CallView;
use super::reductions::{Effect, Reductions};
use super::subhistory::{Start, Subhistory, TimedOp, project_op};
use crate::budget::Reservation;
use crate::{Budget, Exhausted};

/// The reason a witness was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VerifyError {
    /// An operation of the witness is not a weakening of one in the history.
    #[error("operation {0} of the witness is not a weaker form of the history's")]
    Altered(u32),
    /// The witness omits an operation that could affect it.
    #[error("operation {0} of the history is relevant but missing from the witness")]
    Missing(u32),
    /// The witness is linearizable.
    #[error("the witness is linearizable")]
    Legal,
    /// The budget ran out.
    #[error("{0}")]
    Exhausted(#[from] Exhausted),
}

/// Evidence that every order of a witness reaches a dead end.
#[derive(Debug)]
pub(crate) struct Refutation<State> {
    /// The first few dead ends, shortest first.
    pub(crate) dead_ends: Vec<DeadEnd<State>>,
    /// The total number of dead ends.
    pub(crate) count: usize,
    /// The witness index of the operation that is stuck in the furthest dead end.
    pub(crate) stuck: usize,
}

/// A partial linearization that cannot be completed.
#[derive(Debug)]
pub(crate) struct DeadEnd<State> {
    /// The linearized operations, as witness indices.
    pub(crate) order: Vec<usize>,
    /// The resulting state.
    pub(crate) state: State,
    /// An operation that can no longer be linearized before it returns.
    pub(crate) stuck: usize,
    /// Whether it stays impossible regardless of the remaining operations.
    pub(crate) whatever_else: bool,
    /// Operations that could come next but would not enable it.
    pub(crate) nor_after: Vec<usize>,
}

/// Operations tried between two polls of the clock.
const OPS_PER_POLL: usize = 10_000;

/// The number of dead ends kept for the explanation.
const DEAD_ENDS_MAX: usize = 4;

/// Verifies that `subhistory` proves the operations at the indices `calls` non-linearizable.
pub(crate) fn verify<M: Reductions>(
    model: &M,
    history: &History,
    calls: &[u32],
    keyed: bool,
    subhistory: &Subhistory<M::Op>,
    budget: &Budget,
) -> Result<Refutation<M::State>, VerifyError> {
    let mut kept: FxHashMap<u32, &TimedOp<M::Op>> =
        subhistory.kept.iter().map(|kept| (kept.call, kept)).collect();
    if kept.len() != subhistory.kept.len() || !subhistory.kept.is_sorted_by_key(|kept| kept.inv) {
        return Err(VerifyError::Altered(0));
    }
    let ops: Vec<&M::Op> = subhistory.kept.iter().map(|kept| &kept.op).collect();
    let definite: Vec<&M::Op> =
        subhistory.kept.iter().filter(|kept| !kept.is_optional()).map(|kept| &kept.op).collect();
    let may_omit = |op: &M::Op| {
        model.is_read_only(op)
            || model.dispensable(op, &ops)
            || subhistory.begin == Start::Initial && model.dispensable_given(op, &ops, &definite)
    };
    let begin = match subhistory.begin {
        Start::Initial => 0,
        Start::Unknown(time) => time,
    };
    for &index in calls {
        let call = history.calls()[index as usize];
        let inv = call.invoke + 1;
        let ret = match call.complete() {
            Some(position) if call.outcome() != Outcome::Info => position + 1,
            _ => NEVER,
        };
        // Operations outside the window may always be omitted (W1, W2).
        if (inv > subhistory.until || ret < begin) && !kept.contains_key(&index) {
            continue;
        }
        let view = CallView::new(history, call, keyed);
        if call.outcome() == Outcome::Fail && !view.is_precondition() {
            continue;
        }
        let Some(op) = model.parse(&view).map_err(|_| VerifyError::Altered(index))? else {
            continue;
        };
        let Some(op) = project_op(model, op, &subhistory.parts) else { continue };
        if let Some(kept) = kept.remove(&index) {
            let same_op = kept.op == op || model.relaxed(&op).as_ref() == Some(&kept.op);
            let certain = !kept.is_optional();
            let same_time = kept.inv <= inv.max(begin) && (kept.inv >= begin) && kept.ret >= ret;
            let certain_inside = !certain || inv >= begin && kept.ret <= subhistory.until;
            if !same_op || !same_time || !certain_inside || inv > subhistory.until {
                return Err(VerifyError::Altered(index));
            }
        } else if !may_omit(&op) {
            return Err(VerifyError::Missing(index));
        }
    }
    if let Some(&index) = kept.keys().min() {
        return Err(VerifyError::Altered(index));
    }
    let start = match subhistory.begin {
        Start::Initial => model.init(),
        Start::Unknown(_) => model.unknown_state().ok_or(VerifyError::Altered(0))?,
    };
    refute(model, start, &subhistory.kept, budget)
}

/// A partial linearization.
struct Node<State> {
    /// The parent node and the operation linearized after it.
    from: Option<(usize, usize)>,
    event: usize,
    taken: OpSet,
    state: State,
}

/// A bit set of witness indices, stored inline up to 128.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OpSet(SmallVec<[u64; 2]>);

impl OpSet {
    fn none_of(calls: usize) -> Self {
        Self(SmallVec::from_elem(0, calls.div_ceil(64)))
    }

    fn has(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 == 1
    }

    fn with(&self, index: usize) -> Self {
        let mut with = self.clone();
        with.0[index / 64] |= 1 << (index % 64);
        with
    }

    fn and(&self, others: &Self) -> Self {
        Self(self.0.iter().zip(&others.0).map(|(a, b)| a & b).collect())
    }

    fn without(&self, others: &Self) -> Self {
        Self(self.0.iter().zip(&others.0).map(|(a, b)| a & !b).collect())
    }

    fn is_subset(&self, others: &Self) -> bool {
        self.0.iter().zip(&others.0).all(|(a, b)| a & !b == 0)
    }
}

/// The events of a witness in time order.
struct Timeline<'a, M: Reductions> {
    model: &'a M,
    kept: &'a [TimedOp<M::Op>],
    /// The time, the operation, and whether the event is a return.
    events: Vec<(u32, usize, bool)>,
    /// The optional operations.
    optional: OpSet,
    /// For each operation, the previous equal one by return time, then by invocation time.
    twin: Vec<Option<usize>>,
    /// Whether every operation is read-only or only grows the state.
    only_grows: bool,
    /// Whether unobservable states may be merged (W12).
    merges_states: bool,
}

impl<'a, M: Reductions> Timeline<'a, M> {
    fn of(model: &'a M, kept: &'a [TimedOp<M::Op>]) -> Self {
        let mut events = Vec::new();
        let mut optional = OpSet::none_of(kept.len());
        for (index, call) in kept.iter().enumerate() {
            events.push((call.inv, index, false));
            if call.is_optional() {
                optional = optional.with(index);
            } else {
                events.push((call.ret, index, true));
            }
        }
        let mut twin = vec![None; kept.len()];
        let mut last: FxHashMap<&M::Op, usize> = FxHashMap::default();
        let mut by_return: Vec<usize> = (0..kept.len()).collect();
        by_return.sort_by_key(|&index| kept[index].ret);
        for index in by_return {
            twin[index] = last.insert(&kept[index].op, index);
        }
        events.sort_unstable();
        let grows = |call: &TimedOp<M::Op>| {
            matches!(model.effect(&call.op), Effect::Grows | Effect::ReadOnly)
        };
        let only_grows = kept.iter().all(grows);
        let anywhere = |call: &TimedOp<M::Op>| matches!(model.effect(&call.op), Effect::Arbitrary);
        let merges_states = model.is_total() && !kept.iter().any(anywhere);
        Self { model, kept, events, optional, twin, only_grows, merges_states }
    }

    /// The first return, from `event` on, of an operation that is not yet linearized.
    fn stop(&self, event: usize, taken: &OpSet) -> usize {
        let is_past = |(_, index, returns): &&(u32, usize, bool)| !returns || taken.has(*index);
        event + self.events[event..].iter().take_while(is_past).count()
    }

    /// Finds a remaining definite operation that `state` makes impossible (W11, W13).
    fn ruled_out(&self, event: usize, taken: &OpSet, state: &M::State) -> Option<usize> {
        let rules_out = |index: usize| self.model.rules_out(state, &self.kept[index].op);
        self.remaining(event, taken).find(|&index| {
            self.only_grows && rules_out(index) || self.is_unreachable(index, taken, state)
        })
    }

    /// Whether no combination of the remaining operations can enable the one at `index` (W13).
    fn is_unreachable(&self, index: usize, taken: &OpSet, state: &M::State) -> bool {
        let TimedOp { op, ret, .. } = &self.kept[index];
        let before = (0..self.kept.len()).take_while(|&other| self.kept[other].inv < *ret);
        let mut others = before
            .filter(|&other| other != index && !taken.has(other))
            .map(|other| &self.kept[other].op);
        self.model.is_unreachable(state, op, &mut others)
    }

    /// Whether no definite operation can come next, and no single optional one enables `due`.
    fn is_stuck(&self, event: usize, due: usize, taken: &OpSet, state: &M::State) -> bool {
        let after = |state: &M::State, index: usize| self.model.step(state, &self.kept[index].op);
        let mut others = self.candidates(event, due, taken).into_iter();
        after(state, due).is_none()
            && others.all(|index| {
                after(state, index).is_none_or(|state| {
                    self.kept[index].is_optional() && after(&state, due).is_none()
                })
            })
    }

    /// Whether no remaining read can observe `state` (W12).
    fn is_unobservable(&self, event: usize, taken: &OpSet, state: &M::State) -> bool {
        let op = |index: usize| &self.kept[index].op;
        let mut reads =
            self.remaining(event, taken).filter(|&index| self.model.is_read_only(op(index)));
        self.merges_states && reads.all(|index| self.model.rules_out(state, op(index)))
    }

    /// The definite operations that are not yet linearized.
    fn remaining(&self, event: usize, taken: &OpSet) -> impl Iterator<Item = usize> {
        let returns = self.events[event..].iter().filter(|(_, _, returns)| *returns);
        returns.map(|&(_, index, _)| index).filter(|&index| !taken.has(index))
    }

    /// The operations to try next when `due` returns at `event` (W8, W10).
    fn candidates(&self, event: usize, due: usize, taken: &OpSet) -> Vec<usize> {
        let open: Vec<usize> = self.events[..event]
            .iter()
            .filter(|&&(_, index, returns)| !returns && !taken.has(index))
            .map(|&(_, index, _)| index)
            .collect();
        let op = |index: usize| &self.kept[index].op;
        if open.iter().all(|&other| other == due || self.model.commute(op(due), op(other))) {
            return vec![due];
        }
        let now = self.events[event].0;
        let is_open = |&index: &usize| !taken.has(index) && self.kept[index].inv < now;
        let before = |&index: &usize| self.twin[index];
        let is_first =
            |index: &usize| !successors(before(index), before).any(|twin| is_open(&twin));
        open.into_iter().filter(is_first).collect()
    }
}

/// Replaces operations by their canonical forms (W14).
fn canonical<M: Reductions>(model: &M, kept: &[TimedOp<M::Op>]) -> Vec<TimedOp<M::Op>> {
    let ops: Vec<&M::Op> = kept.iter().map(|kept| &kept.op).collect();
    let canonical = |kept: &TimedOp<M::Op>| {
        let op = model.canonical(&kept.op, &ops).unwrap_or_else(|| kept.op.clone());
        TimedOp { op, ..*kept }
    };
    kept.iter().map(canonical).collect()
}

/// Enumerates all orders that are not dominated (W7 to W14). Fails with [`VerifyError::Legal`] if
/// one is a linearization.
fn refute<M: Reductions>(
    model: &M,
    start: M::State,
    named: &[TimedOp<M::Op>],
    budget: &Budget,
) -> Result<Refutation<M::State>, VerifyError> {
    let kept = &canonical(model, named)[..];
    let timeline = Timeline::of(model, kept);
    // Maps (definite operations, state) to the sets of optional operations used to get there.
    let mut seen: FxHashMap<(OpSet, M::State), Vec<OpSet>> = FxHashMap::default();
    let mut nodes = vec![Node {
        from: None,
        event: 0,
        taken: OpSet::none_of(kept.len()),
        state: start.clone(),
    }];
    // Each dead end is a node, its stuck operation, and the operations that could come next.
    let mut dead_ends: Vec<(usize, usize, Vec<usize>)> = Vec::new();
    let mut memory = Reservation::new(budget);
    // Both a node and its entry in `seen` hold operation sets.
    let set = size_of::<OpSet>() + kept.len().div_ceil(64) * size_of::<u64>();
    let node_bytes = 3 * (set + size_of::<Node<M::State>>());
    let nodes_per_poll = (OPS_PER_POLL / kept.len().max(1)).max(1);
    let mut states = 0;
    // The representative of all unobservable states.
    let mut unobservable: Option<M::State> = None;
    // Breadth first, so that dominating nodes are found before the ones they dominate.
    for at in 0.. {
        let Some(Node { event, taken, state, .. }) = nodes.get(at) else { break };
        if at.is_multiple_of(nodes_per_poll) {
            budget.check()?;
            memory.hold((nodes.len() * node_bytes + states) as u64)?;
        }
        let event = timeline.stop(*event, taken);
        let Some(&(_, due, _)) = timeline.events.get(event) else { return Err(VerifyError::Legal) };
        if let Some(lost) = timeline.ruled_out(event, taken, state) {
            dead_ends.push((at, lost, Vec::new()));
            continue;
        }
        let mut next = Vec::new();
        for index in timeline.candidates(event, due, taken) {
            let Some(mut state) = model.step(state, &kept[index].op) else { continue };
            let taken = taken.with(index);
            if timeline.is_unobservable(event, &taken, &state) {
                // The representative may come from a later point, where fewer reads remained.
                let known =
                    unobservable.filter(|known| timeline.is_unobservable(event, &taken, known));
                state = known.unwrap_or(state);
                unobservable = Some(state.clone());
            }
            let used = taken.and(&timeline.optional);
            let ways = seen.entry((taken.without(&used), state.clone())).or_default();
            // A node that used a subset of the optional operations dominates this one (W7).
            if !ways.iter().any(|fewer| fewer.is_subset(&used)) {
                states += 2 * model.state_bytes(&state, &kept[index].op);
                ways.push(used);
                next.push(Node { from: Some((at, index)), event, taken, state });
            }
        }
        if next.is_empty() && timeline.is_stuck(event, due, taken, state) {
            let can_happen = |&index: &usize| model.step(state, &kept[index].op).is_some();
            let others = timeline.candidates(event, due, taken).into_iter().filter(can_happen);
            dead_ends.push((at, due, others.collect()));
        }
        nodes.append(&mut next);
    }
    let stuck = dead_ends.iter().map(|&(_, stuck, _)| stuck).max_by_key(|&stuck| kept[stuck].ret);
    let count = dead_ends.len();
    let dead_end = |(at, stuck, nor_after): (usize, usize, Vec<usize>)| {
        let order = path(&nodes, at);
        let step = |state: M::State, &index: &usize| model.step(&state, &named[index].op);
        let state = order.iter().try_fold(start.clone(), step);
        let state = state.unwrap_or_else(|| nodes[at].state.clone());
        let whatever_else = timeline.is_unreachable(stuck, &nodes[at].taken, &state)
            || timeline.only_grows && model.rules_out(&state, &named[stuck].op);
        DeadEnd { order, state, stuck, whatever_else, nor_after }
    };
    let dead_ends = dead_ends.into_iter().take(DEAD_ENDS_MAX).map(dead_end).collect();
    Ok(Refutation { dead_ends, count, stuck: stuck.unwrap_or(0) })
}

fn path<State>(nodes: &[Node<State>], at: usize) -> Vec<usize> {
    let mut path = Vec::new();
    let mut at = at;
    while let Some((before, index)) = nodes[at].from {
        path.push(index);
        at = before;
    }
    path.reverse();
    path
}
