//! Tests of refutation by windows, and of the witnesses of late violations.

use super::oracle::{
    End, Spec, TestCall, executed, history, is_linearizable, random_calls, rounds, show,
};
use super::other_models::{CounterSpec, HoldSpec, Kind, KvSpec, QueueOp, QueueSpec, SetSpec};
use super::{RegisterSpec, SPECS, TestOp, parsed, time, with_scope};
use crate::linearizable::decide::refute_window;
use crate::linearizable::models::{Counter, FifoQueue, Kv, Mutex, Register, Set};
use crate::linearizable::object::CallId;
use crate::linearizable::reductions::Reductions;
use crate::linearizable::search::model_automaton::ModelAutomaton;
use crate::linearizable::time::Time;
use crate::linearizable::verify::{VerifyError, verify};
use crate::linearizable::witness::window::find_illegal_window;
use crate::linearizable::witness::{Start, Witness};
use crate::random::Random;
use crate::{Checker, Linearizable, ModelKind, Verdict};

/// Asserts that windows refute only non-linearizable histories, and that the verifier agrees.
fn fuzz_windows<M: Reductions>(model: &M, spec: &impl Spec, keyed: bool) {
    let mut refuted = 0;
    for round in 0..rounds() / 4 {
        let calls = random_calls(spec, &mut Random::new(round), 10, round % 3 * 20);
        let history = &history(spec, &calls);
        with_scope(history, keyed, |scope| {
            let (automaton, entries) =
                ModelAutomaton::encode(model, &parsed(model, scope), scope.budget).unwrap();
            let mut automaton = automaton.with_weakenings();
            if find_illegal_window(&mut automaton, &entries, scope.budget).unwrap().is_some() {
                assert!(!is_linearizable(spec, &calls), "{}", show(history));
                let decision = refute_window(model, scope, (automaton, entries));
                assert!(decision.is_some(), "{}", show(history));
                refuted += 1;
            }
        });
    }
    assert!(refuted > rounds() / 400, "{}: {refuted} refuted", model.name());
}

#[test]
fn windows_agree_with_brute_force() {
    for spec in &SPECS {
        fuzz_windows(&Register::new(true), spec, false);
    }
    fuzz_windows(&FifoQueue, &QueueSpec { unique: false, narrow: true }, false);
    fuzz_windows(&Counter, &CounterSpec { down: true }, false);
    fuzz_windows(&Set, &SetSpec { unique: false }, false);
    fuzz_windows(&Mutex, &HoldSpec(Kind::Mutex), false);
    fuzz_windows(&Kv, &KvSpec { unique: false, puts: true }, true);
}

/// Appends successful, sequential operations to a history.
fn append<O: Clone>(calls: &mut Vec<TestCall<O>>, ops: &[O]) {
    for op in ops {
        let invoked = 2 * calls.len();
        calls.push(TestCall {
            process: 99_999,
            op: op.clone(),
            invoked,
            returned: invoked + 1,
            end: End::Ok,
        });
    }
}

/// The witness size for a violation that follows 400 operations, 20% of them indeterminate.
fn late_witness<S: Spec>(kind: ModelKind, spec: &S, violation: &[S::Op]) -> usize {
    let mut calls = executed(spec, &mut Random::new(1), 5, 400, 20);
    append(&mut calls, violation);
    witness_size(kind, spec, &calls)
}

fn witness_size<S: Spec>(kind: ModelKind, spec: &S, calls: &[TestCall<S::Op>]) -> usize {
    let analysis =
        Linearizable::new(kind).check(&history(spec, calls), &super::small_budget(60_000));
    assert_eq!(analysis.verdict, Verdict::Invalid, "{analysis:#?}");
    analysis.anomalies[0].witness.len()
}

#[test]
fn late_register_violations_have_small_witnesses() {
    use TestOp::{Cas, Read, Write};
    let spec = RegisterSpec { cas: true, values: Some(5), observes: true };
    let one = Some(1);
    let seven = Some(7);
    let witness = |ops: &[TestOp]| late_witness(ModelKind::CasRegister, &spec, ops);
    assert_eq!(witness(&[Write(seven), Write(one), Read(seven)]), 2);
    assert_eq!(witness(&[Write(seven), Cas(seven, one), Cas(seven, one)]), 2);

    // An indeterminate write of 7 can explain only one of two reads.
    let mut calls = executed(&spec, &mut Random::new(1), 5, 400, 20);
    append(&mut calls, &[Read(one), Write(seven), Read(seven), Write(one), Read(seven)]);
    let write = calls.len() - 4;
    (calls[write].process, calls[write].end) = (99_998, End::Info);
    assert_eq!(witness_size(ModelKind::CasRegister, &spec, &calls), 4);
}

#[test]
fn late_queue_violations_have_small_witnesses() {
    use QueueOp::{Dequeue, Enqueue};
    let reordered = [Enqueue(-1), Enqueue(-2), Dequeue(Some(-2)), Dequeue(Some(-1))];
    for unique in [true, false] {
        let spec = QueueSpec { unique, narrow: true };
        assert_eq!(late_witness(ModelKind::FifoQueue, &spec, &reordered), 4);
    }
}

/// Rule W7 must not apply when an indeterminate dequeue may have removed a kept value.
#[test]
fn the_verifier_requires_indeterminate_dequeues_that_could_matter() {
    use QueueOp::{Dequeue, Enqueue};
    let mut calls =
        vec![TestCall { process: 0, op: Dequeue(None), invoked: 0, returned: 1, end: End::Info }];
    append(&mut calls, &[Enqueue(1), Enqueue(2), Dequeue(Some(2)), Dequeue(Some(1))]);
    let history = history(&QueueSpec { unique: true, narrow: true }, &calls);
    let error = |start, last_return| {
        with_scope(&history, false, |scope| {
            let mut ops = parsed(&FifoQueue, scope).split_off(1);
            ops[3].returned = last_return;
            verify(&FifoQueue, scope, &Witness { start, until: Time::NEVER, ops: ops.into() }).err()
        })
    };
    let missing = Some(VerifyError::Missing(CallId::new(0)));
    assert_eq!(error(Start::Initial, time(9)), None);
    assert_eq!(error(Start::Initial, Time::NEVER), missing);
    assert_eq!(error(Start::Unknown(time(2)), time(9)), missing);
}
