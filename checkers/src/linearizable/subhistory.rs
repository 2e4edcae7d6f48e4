//! Weakened subsets of an object's operations, which serve as witnesses.

use std::hash::Hash;

use deposed_history::{Call, History, Outcome, Value};
use rustc_hash::FxHashSet;

use super::NEVER;
use super::model::{CallView, Malformed};
use super::reductions::Reductions;
use super::search::automaton::Entry;

/// A weakened form of an object's history.
///
/// Every weakening preserves linearizability (`PROOFS.md`, "Witnesses"), so if the subhistory is
/// not linearizable, neither is the history.
#[derive(Debug, Clone)]
pub(crate) struct Subhistory<Op> {
    /// The starting time and state.
    pub(crate) begin: Start,
    /// The end time. Operations invoked later are dropped; those returning later are optional.
    pub(crate) until: u32,
    /// The parts of the object that the history is projected onto; empty for the whole object.
    pub(crate) parts: Vec<Value>,
    /// The retained operations, sorted by invocation time.
    pub(crate) kept: Vec<TimedOp<Op>>,
}

/// The point at which a subhistory starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// The start of the history, in the model's initial state.
    Initial,
    /// The given time, in an unknown state. Operations that returned earlier are dropped, and
    /// pending ones become optional.
    Unknown(u32),
}

/// A parsed operation with its real-time interval.
#[derive(Debug, Clone)]
pub(crate) struct TimedOp<Op> {
    /// The index into [`History::calls`].
    pub(crate) call: u32,
    pub(crate) op: Op,
    pub(crate) inv: u32,
    /// The return time, or [`NEVER`] if the operation is optional.
    pub(crate) ret: u32,
}

impl<Op> TimedOp<Op> {
    pub(crate) const fn is_optional(&self) -> bool {
        self.ret == NEVER
    }
}

impl<Op: Clone + Eq + Hash> Subhistory<Op> {
    /// Drops the optional operations that the definite ones show to be irrelevant (W15). This must
    /// be the last step, because further weakening could make them relevant again.
    pub(crate) fn pruned<M: Reductions<Op = Op>>(&self, model: &M) -> Self {
        let all: Vec<&Op> = self.kept.iter().map(|kept| &kept.op).collect();
        let definite = self.kept.iter().filter(|kept| !kept.is_optional());
        let definite: Vec<&Op> = definite.map(|kept| &kept.op).collect();
        let mut pruned = self.clone();
        if self.begin == Start::Initial {
            let optional = self.kept.iter().filter(|kept| kept.is_optional());
            let mut irrelevant: FxHashSet<&Op> = optional.map(|kept| &kept.op).collect();
            irrelevant.retain(|op| model.dispensable_given(op, &all, &definite));
            pruned.kept.retain(|kept| !kept.is_optional() || !irrelevant.contains(&kept.op));
        }
        pruned
    }

    /// Keeps the operations at the indices `calls` that were invoked after `begin`, and, as
    /// optional operations, all others that could affect them.
    pub(crate) fn around<M: Reductions<Op = Op>>(
        model: &M,
        kept: &[TimedOp<Op>],
        calls: &[usize],
        begin: Start,
    ) -> Self {
        let from = match begin {
            Start::Initial => 0,
            Start::Unknown(time) => time,
        };
        let until = calls.iter().map(|&at| kept[at].ret).max().unwrap_or(NEVER);
        let is_named = |at: usize| kept[at].inv >= from && calls.binary_search(&at).is_ok();
        let named = calls.iter().filter(|&&at| is_named(at));
        let named: Vec<&Op> = named.map(|&at| &kept[at].op).collect();
        let weakened = |(at, call): (usize, &TimedOp<Op>)| {
            if is_named(at) {
                return Some(call.clone());
            }
            let matters = !model.is_read_only(&call.op) && !model.dispensable(&call.op, &named);
            matters.then(|| TimedOp { inv: call.inv.max(from), ret: NEVER, ..call.clone() })
        };
        let inside = kept.iter().enumerate();
        let inside = inside.filter(|(_, call)| call.inv <= until && call.ret >= from);
        Self { begin, until, parts: Vec::new(), kept: inside.filter_map(weakened).collect() }
    }
}

/// A [`Subhistory`] in the automaton's encoding, used while it is being minimized.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    pub(crate) begin: Start,
    pub(crate) until: u32,
    /// The retained operations, sorted by invocation time.
    pub(crate) kept: Vec<Weakened>,
}

/// An operation of a [`Draft`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Weakened {
    /// The index of the original entry.
    pub(crate) of: u32,
    /// The weakened entry.
    pub(crate) entry: Entry,
}

impl Draft {
    /// A draft of the complete history.
    pub(crate) fn whole(entries: &[Entry]) -> Self {
        let kept = (0..).zip(entries).map(|(of, &entry)| Weakened { of, entry });
        Self { begin: Start::Initial, until: NEVER, kept: kept.collect() }
    }

    /// The weakened entries, as input for a search.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.kept.iter().map(|kept| kept.entry).collect()
    }

    /// Makes the operations that lie entirely within the draft definite again.
    pub(crate) fn restore_returns(&mut self, entries: &[Entry]) {
        for kept in &mut self.kept {
            let whole = entries[kept.of as usize];
            if whole.inv == kept.entry.inv && whole.ret <= self.until {
                kept.entry.ret = whole.ret;
            }
        }
    }

    /// Decodes the draft into model operations projected onto `parts`. Fails with the first
    /// operation that the model cannot parse.
    pub(crate) fn decode<M: Reductions>(
        &self,
        model: &M,
        history: &History,
        keyed: bool,
        entries: &[Entry],
        parts: Vec<Value>,
    ) -> Result<Subhistory<M::Op>, (u32, Malformed)> {
        let mut kept = Vec::with_capacity(self.kept.len());
        for &Weakened { of, entry } in &self.kept {
            let whole = entries[of as usize];
            let calls = history.calls();
            let call = calls.partition_point(|call| call.invoke + 1 < whole.inv) as u32;
            let read = parse(model, history, call, keyed).map_err(|malformed| (call, malformed))?;
            let Some(TimedOp { call, op, .. }) = read else { continue };
            let Some(op) = project_op(model, op, &parts) else { continue };
            let relaxed = (entry.kind != whole.kind).then(|| model.relaxed(&op)).flatten();
            kept.push(TimedOp { call, op: relaxed.unwrap_or(op), inv: entry.inv, ret: entry.ret });
        }
        Ok(Subhistory { begin: self.begin, until: self.until, parts, kept })
    }
}

/// Projects `op` onto `parts`, or returns it unchanged if `parts` is empty.
pub(crate) fn project_op<M: Reductions>(model: &M, op: M::Op, parts: &[Value]) -> Option<M::Op> {
    if parts.is_empty() { Some(op) } else { model.project(&op, parts) }
}

/// The invocation and return times of an operation. A time is an event position plus 1; an
/// indeterminate operation returns at [`NEVER`].
pub(crate) fn interval(call: Call) -> (u32, u32) {
    let ret = match (call.outcome(), call.complete()) {
        (Outcome::Ok | Outcome::Fail, Some(position)) => position + 1,
        _ => NEVER,
    };
    (call.invoke + 1, ret)
}

/// Parses the operation at `index`. Returns `None` if it does not constrain the history.
pub(crate) fn parse<M: Reductions>(
    model: &M,
    history: &History,
    index: u32,
    keyed: bool,
) -> Result<Option<TimedOp<M::Op>>, Malformed> {
    parse_call(model, history, index, history.calls()[index as usize], keyed)
}

/// Like [`parse`], but with the outcome taken from `call`.
pub(crate) fn parse_call<M: Reductions>(
    model: &M,
    history: &History,
    index: u32,
    call: Call,
    keyed: bool,
) -> Result<Option<TimedOp<M::Op>>, Malformed> {
    let view = CallView::new(history, call, keyed);
    if call.outcome() == Outcome::Fail && !view.is_precondition() {
        return Ok(None);
    }
    let (inv, ret) = interval(call);
    let op = model.parse(&view)?;
    Ok(op
        .filter(|op| !(call.outcome() == Outcome::Info && model.is_read_only(op)))
        .map(|op| TimedOp { call: index, op, inv, ret }))
}
