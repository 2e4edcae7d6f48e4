//! Decides transactions over several registers by the graph of transactions, if each value is written once.
//!
//! The registers together are linearizable exactly if their transactions are strictly serializable. With unique
//! values every read names its write, and [`RwRegister`] needs no search through all states.

use deposed_history::{Header, History, HistoryBuilder, Op, OpType, Position, Process, Value};
use rustc_hash::FxHashSet;

use super::decide::{Decision, Method, certify};
use super::models::{Access, MultiRegister, MultiRegisterOp};
use super::object::Scope;
use super::operation::TimedOp;
use super::time::Time;
use crate::transactions::serial_order;
use crate::{AnomalyKind, Checker, RwRegister};

/// The fraction of the remaining time for each of the two attempts. If both fail, the search decides.
const GRAPH_SHARE: f64 = 0.5;

type Operation = TimedOp<MultiRegisterOp>;

/// Returns a verified order or violation, or `None` if values repeat or the graph has not decided.
pub(crate) fn decide(
    model: &MultiRegister,
    scope: Scope<'_>,
    ops: &[Operation],
) -> Option<Decision> {
    let initial = Value::from(model.initial.map(i64::from));
    if !are_values_unique(ops, &initial) {
        return None;
    }
    let (txns, origins) = as_transactions(scope, ops, &initial);
    if let Some(order) = serial_order(&txns, &scope.budget.share(GRAPH_SHARE)) {
        let order = Vec::from_iter(order.iter().map(|txn| Time::at(origins[txn.index()])));
        let certified = certify(model, scope, &order, Method::Direct);
        if matches!(certified, Decision::Linearizable(_)) {
            return Some(certified);
        }
    }
    // With another initial value, the explanation would speak of nil in its place.
    if !initial.is_nil() {
        return None;
    }
    let analysis = RwRegister::default().check(&txns, &scope.budget.share(GRAPH_SHARE));
    let mut anomaly = analysis.anomalies.into_iter().next()?;
    for position in anomaly.positions_mut() {
        *position = origins[position.index()];
    }
    anomaly.kind = AnomalyKind::NotLinearizable;
    Some(Decision::Violation(Box::new(anomaly)))
}

fn are_values_unique(ops: &[Operation], initial: &Value) -> bool {
    let mut written = FxHashSet::default();
    ops.iter().flat_map(|timed| &*timed.op.0).all(|access| match access {
        Access::Read(_, value) => value == initial || !value.is_nil(),
        Access::Write(register, value) => {
            value != initial && !value.is_nil() && written.insert((register, value))
        }
    })
}

/// Returns the operations as a history of `txn`, and the position in the original of each of its events.
fn as_transactions(
    scope: Scope<'_>,
    ops: &[Operation],
    initial: &Value,
) -> (History, Vec<Position>) {
    let step = |access: &Access| match access {
        Access::Read(register, value) if value == initial => {
            vec!["r".into(), register.clone(), Value::Nil]
        }
        Access::Read(register, value) => vec!["r".into(), register.clone(), value.clone()],
        Access::Write(register, value) => vec!["w".into(), register.clone(), value.clone()],
    };
    let mut events = Vec::new();
    for timed in ops {
        let call = timed.call.call(scope.history);
        events.push((call.invocation(), OpType::Invoke, timed));
        events.extend(call.acknowledgement().map(|position| (position, OpType::Ok, timed)));
    }
    events.sort_unstable_by_key(|&(position, ..)| position);
    let mut builder = HistoryBuilder::new(Header::default());
    for &(position, kind, timed) in &events {
        let original = scope.history.op(position);
        let process: Process = original.process();
        let steps = Value::List(timed.op.0.iter().map(step).map(Value::List).collect());
        builder.push(&Op { index: original.index(), ..Op::new(kind, process, "txn", steps) });
    }
    (builder.finish(), events.into_iter().map(|(position, ..)| position).collect())
}
