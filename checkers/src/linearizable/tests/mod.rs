//! Tests of each algorithm against a brute-force oracle, and of the verifier.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_history::{Header, History, Op, OpType, Process, Value};

use super::NEVER;
use super::checker::Linearizable;
use super::decide::{Decision, Encoded, ObjectChecker, conclude};
use super::models::{Register, RegisterOp};
use super::object::Scope;
use super::register::{RegisterAutomaton, compact, frontier, searchable};
use super::search::automaton::INITIAL;
use super::search::dfs::{SearchOutcome, SearchResult, search};
use super::search::effort::Effort;
use super::search::limits::Limits;
use super::subhistory::{Start, Subhistory, TimedOp};
use super::verify::{VerifyError, verify};
use crate::random::Random;
use crate::{Budget, Checker, Verdict};

mod exhaustive;
mod explanations;
mod hard_histories;
mod kv;
mod local_refutation;
mod minimality;
mod named_clients;
mod oracle;
mod other_models;
mod read_lag;
mod registers;
mod regressions;
mod shortcuts;

use oracle::{End, TestCall, history, is_linearizable, random_calls};
use other_models::built_in;
use registers::{RegisterOp as TestOp, RegisterSpec};

/// Runs a single register search, bypassing the zone algorithm.
#[derive(Clone, Copy)]
enum SingleSearch {
    DepthFirst,
    BreadthFirst,
    /// A broken search that rejects every history at its last operation.
    AlwaysIllegal,
}

impl ObjectChecker for SingleSearch {
    fn model_name(&self) -> &str {
        "cas-register"
    }

    fn decide(&self, scope: Scope<'_>, _effort: Effort) -> Decision {
        let model = Register::new(true);
        let register = compact(scope.history, scope.calls, scope.keyed, model, scope.budget);
        let register = register.expect("a budget").expect("a register");
        let (mut automaton, entries) = searchable(&register, scope.budget).expect("a budget");
        let limits = Limits { budget: scope.budget, nodes_max: u64::MAX, cancelled: None };
        let searched = match self {
            Self::DepthFirst => search(&mut automaton, INITIAL, &entries, limits),
            Self::BreadthFirst => frontier(&automaton, &entries, limits),
            Self::AlwaysIllegal => {
                let reached = entries.last().map_or(0, |last| last.inv);
                SearchResult { outcome: SearchOutcome::Illegal { reached }, nodes: 0 }
            }
        };
        conclude(&model, scope, searched, || {
            let (automaton, entries) = RegisterAutomaton::with_weaker(&register);
            Encoded { automaton, entries, parts: Vec::new() }
        })
    }
}

fn checker_of(checker: impl ObjectChecker + 'static) -> Box<dyn Checker> {
    Box::new(Linearizable { checker: Box::new(checker), keyed: false })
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
fn depth_first_agrees_with_brute_force() {
    for spec in SPECS {
        oracle::fuzz(
            "depth first",
            &spec,
            &[("depth first", checker_of(SingleSearch::DepthFirst))],
            9,
        );
    }
}

#[test]
fn breadth_first_agrees_with_brute_force() {
    for spec in SPECS {
        oracle::fuzz(
            "breadth first",
            &spec,
            &[("breadth first", checker_of(SingleSearch::BreadthFirst))],
            9,
        );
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

fn kept(call: u32, op: RegisterOp) -> TimedOp<RegisterOp> {
    TimedOp { call, op, inv: 2 * call + 1, ret: 2 * call + 2 }
}

fn proof() -> Subhistory<RegisterOp> {
    let kept = vec![
        kept(0, RegisterOp::Write(Value::Int(1))),
        kept(1, RegisterOp::Write(Value::Int(2))),
        kept(2, RegisterOp::Read(Value::Int(1))),
    ];
    Subhistory { begin: Start::Initial, until: NEVER, parts: Vec::new(), kept }
}

fn error(subhistory: &Subhistory<RegisterOp>) -> Option<VerifyError> {
    let model = Register::new(true);
    verify(&model, &stale(), &[0, 1, 2], false, subhistory, &Budget::unlimited()).err()
}

#[test]
fn the_verifier_rejects_unsound_witnesses() {
    assert_eq!(error(&proof()), None);
    let change = |change: &dyn Fn(&mut Subhistory<RegisterOp>)| {
        let mut subhistory = proof();
        change(&mut subhistory);
        error(&subhistory)
    };
    // The write of the observed value cannot be omitted.
    assert_eq!(
        change(&|subhistory| drop(subhistory.kept.remove(0))),
        Some(VerifyError::Missing(0))
    );
    // Without the write in between there is an order.
    assert_eq!(change(&|subhistory| drop(subhistory.kept.remove(1))), Some(VerifyError::Legal));
    // Nobody read 3.
    let other = RegisterOp::Read(Value::Int(3));
    assert_eq!(
        change(&|subhistory| subhistory.kept[2].op = other.clone()),
        Some(VerifyError::Altered(2))
    );
    // Shortening an interval is not a weakening.
    assert_eq!(change(&|subhistory| subhistory.kept[2].inv += 1), Some(VerifyError::Altered(2)));
    assert_eq!(change(&|subhistory| subhistory.kept[0].ret -= 1), Some(VerifyError::Altered(0)));
    // Making a write optional is sound, but leaves a linearization.
    assert_eq!(change(&|subhistory| subhistory.kept[1].ret = NEVER), Some(VerifyError::Legal));
    // An operation pending at the start of a window cannot stay definite.
    assert_eq!(
        change(&|subhistory| {
            subhistory.begin = Start::Unknown(4);
            subhistory.kept.remove(0);
            subhistory.kept[0].inv = 4;
        }),
        Some(VerifyError::Altered(1))
    );
    // A window that begins after the first write is proof enough.
    assert_eq!(
        change(&|subhistory| {
            subhistory.begin = Start::Unknown(3);
            subhistory.kept.remove(0);
        }),
        None
    );
    // The history has no such operation.
    assert_eq!(change(&|subhistory| subhistory.kept[2].call = 7), Some(VerifyError::Altered(7)));
}

#[test]
fn a_rejected_witness_is_reported_as_unknown() {
    let spec = RegisterSpec { cas: true, values: None, observes: true };
    let call = |process, op, inv, ret, end| TestCall { process, op, inv, ret, end };
    let calls = vec![
        call(0, TestOp::Write(Some(1)), 0, 1, End::Ok),
        call(0, TestOp::Read(Some(1)), 2, 3, End::Ok),
        call(1, TestOp::Write(Some(2)), 4, 5, End::Ok),
        call(0, TestOp::Read(Some(2)), 6, 7, End::Ok),
    ];
    let analysis = checker_of(SingleSearch::AlwaysIllegal)
        .check(&history(&spec, &calls), &Budget::unlimited());
    assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
    assert!(analysis.anomalies.is_empty() && analysis.anomaly_count == 0, "{analysis:#?}");
    let open = &analysis.undecided[0];
    assert!(open.reason.contains("failed verification (the witness is linearizable)"), "{open:?}");
    assert_eq!(open.window, (6, 7));
    let known = "the 3 operations that returned before op 6 have a legal order";
    assert_eq!(open.known.as_deref(), Some(known));
}

#[test]
fn a_broken_search_never_causes_a_false_invalid() {
    let checker = checker_of(SingleSearch::AlwaysIllegal);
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
