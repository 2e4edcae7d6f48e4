//! Measures how far the reads of a register lag, and whether lag explains its history.
//!
//! Allowing a read to lag is the same as moving its invocation earlier. Here the read of 1 begins
//! 30 ms after 2 was written, so it lags by 30 ms:
//!
//! ```text
//! 0             10 20            30            60           70 ms
//! |-- write 1 --|  |-- write 2 --|             |-- read 1 --|
//!                                |<--- lag ----|
//! ```
//!
//! Reads that may lag without limit would mostly be concurrent, so each interval is trimmed again to
//! the part the read can use (`PROOFS.md`, L1). The result is a measurement and has no witness.

use deposed_history::Position;
use index_vec::IndexVec;

use super::automaton::search_register;
use super::operation::{Action, OpId, Operation, RegisterHistory, ValueId};
use super::precedence::{GraphOutcome, check_precedence};
use crate::Budget;
use crate::linearizable::models::Register;
use crate::linearizable::object::Scope;
use crate::linearizable::operation::MalformedOp;
use crate::linearizable::search::dfs::SearchOutcome;
use crate::linearizable::search::effort::{Effort, GaveUp};
use crate::linearizable::time::Time;

/// A register history with the clock times of its events.
pub(crate) struct LagSearch {
    register: RegisterHistory,
    spans: IndexVec<OpId, Span>,
    writers: IndexVec<ValueId, Writers>,
}

/// The interval of an operation on the clock.
#[derive(Debug, Clone, Copy)]
struct Span {
    invoked_ns: u64,
    /// `u64::MAX` if the operation is optional.
    returned_ns: u64,
    /// Whether the operation is a read, or a cas that failed on what it read. A cas that succeeded never lags, even
    /// if it left the value unchanged.
    may_lag: bool,
}

/// A summary of the operations that may have written a value.
#[derive(Debug, Clone, Copy)]
struct Writers {
    count: u32,
    first_invoked_ns: u64,
    last_returned_ns: u64,
}

/// The lag that a history needs to be linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lag {
    Unneeded,
    Needed,
    /// No lag makes the history linearizable.
    Insufficient,
}

impl LagSearch {
    /// Parses the operations of one register.
    pub(crate) fn new(scope: Scope<'_>) -> Result<Self, MalformedOp> {
        let history = scope.history;
        let register = RegisterHistory::parse(Register::new(true), scope)?;
        let event = |time: Time| history.op(time.position().unwrap_or(Position::FIRST));
        let mut spans = IndexVec::from(Vec::with_capacity(register.ops.len()));
        let nobody = Writers { count: 0, first_invoked_ns: u64::MAX, last_returned_ns: 0 };
        let mut writers = register.per_value(nobody);
        for op in register.ops.iter() {
            let invoked_ns = event(op.invoked).time();
            let returned_ns = if op.is_optional() { u64::MAX } else { event(op.returned).time() };
            let may_lag =
                event(op.invoked).f() == "read" || matches!(op.action, Action::FailedCas(_));
            spans.raw.push(Span { invoked_ns, returned_ns, may_lag });
            if let Some(value) = op.action.written() {
                let writers = &mut writers[value];
                writers.count += 1;
                writers.first_invoked_ns = writers.first_invoked_ns.min(invoked_ns);
                writers.last_returned_ns = writers.last_returned_ns.max(returned_ns);
            }
        }
        Ok(Self { register, spans, writers })
    }

    /// The value and interval of each read.
    fn reads(&self) -> impl Iterator<Item = (ValueId, Span)> {
        let ops = self.register.ops.iter().zip(self.spans.iter()).filter(|(_, span)| span.may_lag);
        ops.filter_map(|(op, span)| Some((op.action.observed()?, *span)))
    }

    /// The number of reads.
    pub(crate) fn reads_count(&self) -> usize {
        self.reads().count()
    }

    /// For each stale read, the nanoseconds between its value certainly being overwritten and its
    /// invocation. Values with several possible writers are skipped.
    pub(crate) fn certain_lags(&self) -> Vec<u64> {
        let ops = self.register.ops.iter().zip(self.spans.iter());
        let changes = ops.filter(|(op, _)| op.action.written().is_some() && !op.is_optional());
        let mut changes = Vec::from_iter(changes.map(|(_, span)| *span));
        changes.sort_unstable_by_key(|change| change.invoked_ns);
        // Give each change the earliest return among it and those invoked later.
        let mut earliest = u64::MAX;
        for change in changes.iter_mut().rev() {
            earliest = earliest.min(change.returned_ns);
            change.returned_ns = earliest;
        }
        let lag = |(value, read): (ValueId, Span)| {
            let Writers { count, last_returned_ns, .. } = self.writers[value];
            let later = match (value == ValueId::INITIAL, count) {
                (true, 0) => 0,
                (false, 1) => {
                    changes.partition_point(|change| change.invoked_ns <= last_returned_ns)
                }
                _ => return None,
            };
            read.invoked_ns.checked_sub(changes.get(later)?.returned_ns).filter(|lag| *lag > 0)
        };
        self.reads().filter_map(lag).collect()
    }

    /// Decides whether the history is linearizable as it is, or else with lagging reads.
    pub(crate) fn lag(&self, effort: Effort, budget: &Budget) -> Result<Lag, GaveUp> {
        Ok(if self.is_linearizable(0, effort, budget)? {
            Lag::Unneeded
        } else if self.is_linearizable(u64::MAX, effort, budget)? {
            Lag::Needed
        } else {
            Lag::Insufficient
        })
    }

    /// Whether the history is linearizable when reads may lag by `lag_ns`.
    fn is_linearizable(
        &self,
        lag_ns: u64,
        effort: Effort,
        budget: &Budget,
    ) -> Result<bool, GaveUp> {
        budget.check()?;
        let register = self.with_lag(lag_ns);
        match check_precedence(&register) {
            GraphOutcome::Undecided => match search_register(&register, effort, budget)?.outcome {
                SearchOutcome::GaveUp { why, .. } => Err(why),
                outcome => Ok(outcome == SearchOutcome::Legal),
            },
            outcome => Ok(matches!(outcome, GraphOutcome::Linearizable(_))),
        }
    }

    /// The history with read intervals adjusted for `lag_ns`. Events are put in order again, and
    /// operations that touch are concurrent.
    fn with_lag(&self, lag_ns: u64) -> RegisterHistory {
        let original = &self.register.ops;
        let count = self.spans.len();
        let mut events = Vec::with_capacity(2 * count);
        for (id, op) in original.iter_enumerated() {
            let (invoked_ns, returned_ns) = self.interval_ns(id, lag_ns);
            events.push((invoked_ns, false, id));
            if !op.is_optional() {
                events.push((returned_ns, true, id));
            }
        }
        events.sort_unstable();
        let mut ops: IndexVec<OpId, Operation> = Vec::with_capacity(count).into();
        let mut new_id: IndexVec<OpId, OpId> = original.indices().collect();
        for (position, (_, is_return, id)) in (0..).map(Position::new).zip(events) {
            if is_return {
                ops[new_id[id]].returned = Time::at(position);
            } else {
                new_id[id] = ops.push(Operation { invoked: Time::at(position), ..original[id] });
            }
        }
        RegisterHistory { ops, value_count: self.register.value_count }
    }

    /// The interval in which an operation can take effect under `lag_ns` (L1).
    fn interval_ns(&self, op: OpId, lag_ns: u64) -> (u64, u64) {
        let Span { invoked_ns, returned_ns, may_lag } = self.spans[op];
        let start = if may_lag { invoked_ns.saturating_sub(lag_ns) } else { invoked_ns };
        let value = match self.register.ops[op].action {
            Action::Read(value) => value,
            // It can come before everything else, where the initial value makes it fail.
            Action::FailedCas(value) if start == 0 && value != ValueId::INITIAL => return (0, 0),
            _ => return (start, returned_ns),
        };
        let writers = self.writers[value];
        // The initial value needs no writer.
        let available = if value == ValueId::INITIAL { 0 } else { writers.first_invoked_ns };
        if available > returned_ns {
            // No write of the value began before the read returned, so L1 does not apply.
            return (start, returned_ns);
        }
        let start = start.max(available);
        (start, start.max(writers.last_returned_ns).min(returned_ns))
    }
}
