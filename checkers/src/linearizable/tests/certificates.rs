//! A checker that misses a violation cannot give `valid`, because the verifier refuses its order.

use deposed_history::{Header, History, Op, OpType, Process, Value};

use super::{parsed, stale, time, with_scope};
use crate::linearizable::decide::Decision;
use crate::linearizable::models::{FifoQueue, Register};
use crate::linearizable::object::CallId;
use crate::linearizable::operation::TimedOp;
use crate::linearizable::register::checker::RegisterChecker;
use crate::linearizable::register::operation::RegisterHistory;
use crate::linearizable::search::effort::Effort;
use crate::linearizable::search_checker::SearchChecker;
use crate::linearizable::unique_queue;
use crate::linearizable::verify::{ReplayError, replay};

/// A number of events that lies beyond the end of these histories.
const LATE: usize = 100;

fn assert_refused(decision: Decision, reason: &str) {
    let Decision::Undecided { reason: given, .. } = &decision else { panic!("{decision:?}") };
    assert!(given.contains("failed verification") && given.contains(reason), "{given}");
}

fn without_real_time<Op>(ops: Vec<TimedOp<Op>>) -> Vec<TimedOp<Op>> {
    (LATE..).zip(ops).map(|(late, op)| TimedOp { returned: time(late), ..op }).collect()
}

#[test]
fn a_graph_that_lacks_an_edge_or_a_node_is_refused() {
    let model = Register::new(true);
    let decide = |defect: fn(&mut RegisterHistory)| {
        with_scope(&stale(), false, |scope| {
            let mut register = RegisterHistory::parse(model, scope).unwrap();
            defect(&mut register);
            RegisterChecker(model).decide_parsed(scope, &register, Effort::Quick).unwrap()
        })
    };
    assert_refused(
        decide(|register| register.ops.raw[1].returned = time(LATE)),
        "after it returned",
    );
    assert_refused(decide(|register| register.ops.raw.truncate(2)), "operation 2 is missing");
    let misread = |register: &mut RegisterHistory| {
        register.ops.raw[2].action =
            register.ops.raw[2].action.map(|_| register.ops.raw[1].action.written().unwrap());
    };
    assert_refused(decide(misread), "does not allow operation 2");
}

#[test]
fn a_search_that_ignores_real_time_is_refused() {
    let model = Register::new(true);
    with_scope(&stale(), false, |scope| {
        let ops = without_real_time(parsed(&model, scope));
        let decision = SearchChecker::new(model).decide_parsed(scope, &ops, Effort::Quick);
        assert_refused(decision.unwrap(), "after it returned");
    });
}

#[test]
fn a_queue_checker_that_ignores_real_time_is_refused() {
    let call = |(f, value): (&'static str, i64)| {
        [OpType::Invoke, OpType::Ok]
            .map(|kind| Op::new(kind, Process::Client(0), f, Value::Int(value)))
    };
    let ops = [("enqueue", 1), ("enqueue", 2), ("dequeue", 2), ("dequeue", 1)].map(call).concat();
    with_scope(&History::from_ops(Header::default(), &ops), false, |scope| {
        let ops = without_real_time(parsed(&FifoQueue, scope));
        assert_refused(unique_queue::decide(&FifoQueue, scope, &ops).unwrap(), "after it returned");
    });
}

#[test]
fn an_order_may_not_repeat_or_invent_an_operation() {
    with_scope(&stale(), false, |scope| {
        let replay = |events: &[usize]| {
            replay(&Register::new(true), scope, &Vec::from_iter(events.iter().copied().map(time)))
        };
        assert_eq!(replay(&[0, 2, 0, 4]), Err(ReplayError::Foreign));
        assert_eq!(replay(&[0, 1]), Err(ReplayError::Foreign));
        assert_eq!(replay(&[0, 4, 2]), Err(ReplayError::Late(CallId::new(1))));
    });
}
