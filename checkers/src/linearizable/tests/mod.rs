//! Tests of each algorithm against a brute-force oracle, and of the verifier.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_history::{Header, History, Op, OpType, Position, Process, Value};

use super::checker::Linearizable;
use super::decide::{Decision, ObjectChecker, conclude};
use super::models::{Register, RegisterOp};
use super::object::{CallId, Object, Scope};
use super::operation::{TimedOp, parse_all};
use super::reductions::Reductions;
use super::register::automaton::{RegisterAutomaton, search_register};
use super::register::operation::RegisterHistory;
use super::search::dfs::{SearchOutcome, SearchResult};
use super::search::effort::Effort;
use super::time::Time;
use super::verify::{VerifyError, verify};
use super::witness::{Start, Witness};
use crate::budget::Reservation;
use crate::random::Random;
use crate::{Budget, Checker, Verdict};

mod certificates;
mod exhaustive;
mod explanations;
mod hard_histories;
mod local_refutation;
mod minimality;
mod oracle;
mod other_models;
mod read_lag;
mod registers;
mod regressions;

use oracle::{End, TestCall, history, is_linearizable, random_calls};
use other_models::built_in;
use registers::{RegisterOp as TestOp, RegisterSpec};

/// Checks a register without its precedence graph.
#[derive(Clone, Copy)]
enum SearchOnly {
    Correct,
    /// A broken search that rejects every history at its last operation.
    AlwaysIllegal,
}

impl ObjectChecker for SearchOnly {
    fn model_name(&self) -> &str {
        "cas-register"
    }

    fn decide(&self, scope: Scope<'_>, _effort: Effort) -> Decision {
        let model = Register::new(true);
        let register = RegisterHistory::parse(model, scope).expect("a register");
        let result = match self {
            Self::Correct => {
                search_register(&register, Effort::Full, scope.budget).expect("a budget")
            }
            Self::AlwaysIllegal => {
                let reached = register.ops.raw.last().map_or(Time::START, |last| last.invoked);
                SearchResult {
                    outcome: SearchOutcome::Illegal { reached },
                    order: Vec::new(),
                    nodes: 0,
                }
            }
        };
        conclude(&model, scope, result, || RegisterAutomaton::encode_with_weakenings(&register))
    }
}

fn checker_of(checker: impl ObjectChecker + 'static) -> Box<dyn Checker> {
    Box::new(Linearizable::with_checker(checker))
}

/// Calls `test` with the whole history as one object.
fn with_scope<T>(history: &History, keyed: bool, test: impl FnOnce(Scope<'_>) -> T) -> T {
    let calls = &Object::whole(history).calls;
    test(Scope { history, keyed, calls, budget: &Budget::unlimited() })
}

fn parsed<M: Reductions>(model: &M, scope: Scope<'_>) -> Vec<TimedOp<M::Op>> {
    parse_all(model, scope, &mut Reservation::new(scope.budget)).expect("operations of the model")
}

/// The time of the event that has `index` events before it.
fn time(index: usize) -> Time {
    Time::at(Position::new(index))
}

/// 64 MiB and a clock that advances on every poll, so that exhaustive search fails on any machine.
fn small_budget(polls_max: u64) -> Budget {
    let polls = AtomicU64::new(0);
    let clock = move || Duration::from_millis(polls.fetch_add(1, Ordering::Relaxed));
    Budget::new(clock, Duration::from_millis(polls_max), 64 << 20, 1)
}

const SPECS: [RegisterSpec; 4] = [
    RegisterSpec { cas: true, values: None, observes: false },
    RegisterSpec { cas: true, values: None, observes: true },
    RegisterSpec { cas: true, values: Some(3), observes: false },
    RegisterSpec { cas: true, values: Some(3), observes: true },
];

#[test]
fn the_register_search_agrees_with_brute_force() {
    for spec in SPECS {
        oracle::fuzz("register", &spec, &[("search", checker_of(SearchOnly::Correct))], 9);
    }
}

/// The sequential history `write 1; write 2; read 1`.
fn stale() -> History {
    let op = |kind, process, f, value: i64| {
        Op::new(kind, Process::Client(process), f, Value::Int(value))
    };
    let ops = [("write", 1), ("write", 2), ("read", 1)]
        .map(|(f, value)| [op(OpType::Invoke, 0, f, value), op(OpType::Ok, 0, f, value)]);
    History::from_ops(Header::default(), &ops.concat())
}

/// Verifies the whole of [`stale`] as a witness, after `change`.
fn verify_changed(
    change: impl FnOnce(&mut Start, &mut Vec<TimedOp<RegisterOp>>),
) -> Result<(), VerifyError> {
    let model = Register::new(true);
    with_scope(&stale(), false, |scope| {
        let mut start = Start::Initial;
        let mut ops = parsed(&model, scope);
        change(&mut start, &mut ops);
        verify(&model, scope, &Witness { start, until: Time::NEVER, ops: ops.into() }).map(drop)
    })
}

#[test]
fn the_verifier_rejects_unsound_witnesses() {
    let altered = |call| Err(VerifyError::Altered(CallId::new(call)));
    assert_eq!(verify_changed(|_, _| {}), Ok(()));
    // The write of the observed value cannot be omitted.
    let missing = Err(VerifyError::Missing(CallId::new(0)));
    assert_eq!(verify_changed(|_, ops| drop(ops.remove(0))), missing);
    // Without the write in between there is an order.
    assert_eq!(verify_changed(|_, ops| drop(ops.remove(1))), Err(VerifyError::Legal));
    // Nobody read 3.
    assert_eq!(verify_changed(|_, ops| ops[2].op = RegisterOp::Read(Value::Int(3))), altered(2));
    // Shortening an interval is not a weakening.
    assert_eq!(verify_changed(|_, ops| ops[2].invoked = time(5)), altered(2));
    assert_eq!(verify_changed(|_, ops| ops[0].returned = time(0)), altered(0));
    // Making a write optional is sound, but leaves a linearization.
    assert_eq!(verify_changed(|_, ops| ops[1].returned = Time::NEVER), Err(VerifyError::Legal));
    // A window may begin with the second write, but what is pending then cannot stay definite.
    let starting_at = |event| {
        verify_changed(|start, ops| {
            ops.remove(0);
            (*start, ops[0].invoked) = (Start::Unknown(time(event)), time(event));
        })
    };
    assert_eq!([starting_at(2), starting_at(3)], [Ok(()), altered(1)]);
    // The history has no such operation, and has each of its own once and in order.
    assert_eq!(verify_changed(|_, ops| ops[2].call = CallId::new(7)), altered(7));
    assert_eq!(verify_changed(|_, ops| ops.push(ops[2].clone())), Err(VerifyError::Malformed));
    assert_eq!(verify_changed(|_, ops| ops.swap(0, 1)), Err(VerifyError::Malformed));
}

#[test]
fn a_rejected_witness_is_reported_as_unknown() {
    let spec = RegisterSpec { cas: true, values: None, observes: true };
    let call =
        |process, op, invoked, returned, end| TestCall { process, op, invoked, returned, end };
    let calls = vec![
        call(0, TestOp::Write(Some(1)), 0, 1, End::Ok),
        call(0, TestOp::Read(Some(1)), 2, 3, End::Ok),
        call(1, TestOp::Write(Some(2)), 4, 5, End::Ok),
        call(0, TestOp::Read(Some(2)), 6, 7, End::Ok),
    ];
    let analysis =
        checker_of(SearchOnly::AlwaysIllegal).check(&history(&spec, &calls), &Budget::unlimited());
    assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
    assert!(analysis.anomalies.is_empty() && analysis.anomaly_count == 0, "{analysis:#?}");
    let open = &analysis.undecided[0];
    assert!(open.reason.contains("failed verification (the witness is linearizable)"), "{open:?}");
    assert_eq!(open.window, (Position::new(6), Position::new(7)));
    let known = "the 3 operations that returned before op 6 have a legal order";
    assert_eq!(open.known.as_deref(), Some(known));
}

#[test]
fn a_broken_search_never_causes_a_false_invalid() {
    let checker = checker_of(SearchOnly::AlwaysIllegal);
    let mut rejected = 0;
    for spec in &SPECS {
        for round in 0..500 {
            let calls = random_calls(spec, &mut Random::new(round), 2 + round as usize % 6, 20);
            if is_linearizable(spec, &calls) {
                let analysis = checker.check(&history(spec, &calls), &Budget::unlimited());
                assert_eq!(analysis.verdict, Verdict::Unknown, "{calls:#?}\n{analysis:#?}");
                rejected += 1;
            }
        }
    }
    assert!(rejected > 100, "{rejected}");
}
