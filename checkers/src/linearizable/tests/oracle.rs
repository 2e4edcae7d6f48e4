//! Random histories and a brute-force oracle that tries every order.
//!
//! The specifications deliberately share no code with the models under test.

use std::collections::BTreeSet;

use crate::random::{self, Random};
use crate::{Analysis, Budget, Checker, Verdict};
use deposed_history::{Header, History, Op, OpType, PRECONDITION, Process, Value};

/// The outcome of a test operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Ok,
    Fail,
    /// Failed, and the comparison was seen to be false.
    Precondition,
    Info,
    /// No completion at all.
    Open,
}

/// An operation of a test history.
#[derive(Debug, Clone)]
pub(crate) struct TestCall<O> {
    pub(crate) process: u32,
    pub(crate) op: O,
    pub(crate) invoked: usize,
    pub(crate) returned: usize,
    pub(crate) end: End,
}

/// A sequential specification for the oracle.
pub(crate) trait Spec {
    type Op: Clone + std::fmt::Debug;
    type State: Clone + Ord;

    fn init(&self) -> Self::State;

    /// Generates an operation without a result.
    fn random(&self, random: &mut Random, serial: i64, process: u32) -> Self::Op;

    /// Executes an operation and fills in its result. Returns false if it was rejected.
    fn execute(&self, state: &mut Self::State, op: &mut Self::Op) -> bool;

    /// Applies an operation and returns whether its recorded result is legal.
    fn replay(&self, state: &mut Self::State, op: &Self::Op, process: u32, end: End) -> bool;

    /// Changes a result, so that it may be wrong.
    fn corrupt(&self, op: &mut Self::Op, random: &mut Random);

    /// The outcome to record for a rejected operation.
    fn refusal(&self, random: &mut Random) -> End {
        let _ = random;
        End::Fail
    }

    /// The function name, the invocation's value and the `ok` value.
    fn events(&self, op: &Self::Op) -> (&'static str, Value, Value);
}

/// Generates a linearizable history, then usually corrupts one or two results.
pub(crate) fn random_calls<S: Spec>(
    spec: &S,
    random: &mut Random,
    size: usize,
    info_percent: u64,
) -> Vec<TestCall<S::Op>> {
    let processes = 1 + random.below(5) as usize;
    let mut calls = executed(spec, random, processes, size, info_percent);
    if random.chance(60) && !calls.is_empty() {
        for _ in 0..1 + random.below(2) {
            let at = random.below(calls.len() as u64) as usize;
            spec.corrupt(&mut calls[at].op, random);
            if random.chance(10) && calls[at].end == End::Ok {
                calls[at].end = End::Fail;
            }
        }
    }
    calls
}

/// Generates a linearizable history by simulating `processes` clients.
pub(crate) fn executed<S: Spec>(
    spec: &S,
    random: &mut Random,
    processes: usize,
    size: usize,
    info_percent: u64,
) -> Vec<TestCall<S::Op>> {
    let mut calls: Vec<TestCall<S::Op>> = Vec::new();
    let mut state = spec.init();
    // Each process's pending operation and whether it has been executed.
    let mut open: Vec<Option<(usize, bool)>> = vec![None; processes];
    let mut ids: Vec<u32> = (0..processes as u32).collect();
    // Timed-out operations that may still take effect.
    let mut timed_out: Vec<usize> = Vec::new();
    let mut time = 0;
    let mut refused = vec![false; size];
    while calls.len() < size || open.iter().any(Option::is_some) {
        if let Some(&at) = timed_out.first()
            && random.chance(30)
        {
            let _ = spec.execute(&mut state, &mut calls[at].op);
            timed_out.remove(0);
        }
        let who = random.below(processes as u64) as usize;
        match open[who] {
            None if calls.len() < size => {
                let op = spec.random(random, calls.len() as i64 + 1, ids[who]);
                open[who] = Some((calls.len(), false));
                calls.push(TestCall {
                    process: ids[who],
                    op,
                    invoked: time,
                    returned: usize::MAX,
                    end: End::Open,
                });
                time += 1;
            }
            None => {}
            Some((at, false)) => {
                if random.chance(info_percent) {
                    calls[at].end = if random.chance(30) { End::Open } else { End::Info };
                    calls[at].returned = time;
                    time += 1;
                    if random.chance(60) {
                        timed_out.push(at);
                    }
                    ids[who] += processes as u32;
                    open[who] = None;
                } else {
                    refused[at] = !spec.execute(&mut state, &mut calls[at].op);
                    open[who] = Some((at, true));
                }
            }
            Some((at, true)) => {
                calls[at].end = if refused[at] { spec.refusal(random) } else { End::Ok };
                calls[at].returned = time;
                time += 1;
                open[who] = None;
            }
        }
    }
    calls
}

/// Converts test operations to a [`History`].
pub(crate) fn history<S: Spec>(spec: &S, calls: &[TestCall<S::Op>]) -> History {
    let mut events: Vec<(usize, Op)> = Vec::new();
    for call in calls {
        let (f, input, output) = spec.events(&call.op);
        let op = |kind, value| Op::new(kind, Process::Client(call.process), f, value);
        events.push((call.invoked * 2, op(OpType::Invoke, input.clone())));
        let end = match call.end {
            End::Ok => op(OpType::Ok, output),
            End::Fail => op(OpType::Fail, input),
            End::Precondition => Op { error: PRECONDITION.into(), ..op(OpType::Fail, input) },
            // Some clients put the error in the value of an info completion.
            End::Info if call.process % 2 == 0 => {
                op(OpType::Info, Value::Keyword("timed-out".into()))
            }
            End::Info => op(OpType::Info, input),
            End::Open => continue,
        };
        events.push((call.returned * 2 + 1, end));
    }
    events.sort_by_key(|event| event.0);
    let ops: Vec<Op> = events
        .into_iter()
        .enumerate()
        .map(|(index, (_, op))| Op { index: index as u64, ..op })
        .collect();
    History::from_ops(Header::default(), &ops)
}

/// Decides linearizability by trying every order.
pub(crate) fn is_linearizable<S: Spec>(spec: &S, calls: &[TestCall<S::Op>]) -> bool {
    let calls: Vec<&TestCall<S::Op>> = calls.iter().filter(|call| call.end != End::Fail).collect();
    try_orders(spec, &calls, 0, &spec.init(), &mut BTreeSet::new())
}

fn is_optional(end: End) -> bool {
    matches!(end, End::Info | End::Open)
}

fn try_orders<S: Spec>(
    spec: &S,
    calls: &[&TestCall<S::Op>],
    taken: u64,
    state: &S::State,
    seen: &mut BTreeSet<(u64, S::State)>,
) -> bool {
    // The search ends at its first success, so every configuration that it meets again has failed.
    if !seen.insert((taken, state.clone())) {
        return false;
    }
    let left = |at: usize| taken >> at & 1 == 0;
    if (0..calls.len()).all(|at| !left(at) || is_optional(calls[at].end)) {
        return true;
    }
    for at in (0..calls.len()).filter(|at| left(*at)) {
        let call = calls[at];
        let must_wait = (0..calls.len()).any(|other| {
            left(other) && !is_optional(calls[other].end) && calls[other].returned < call.invoked
        });
        let mut next = state.clone();
        if !must_wait
            && spec.replay(&mut next, &call.op, call.process, call.end)
            && try_orders(spec, calls, taken | 1 << at, &next, seen)
        {
            return true;
        }
    }
    false
}

/// The number of random histories per test.
pub(crate) fn rounds() -> u64 {
    random::rounds(2_000)
}

/// Compares checkers with the oracle on random histories; both answers must be frequent.
pub(crate) fn fuzz<S: Spec>(
    name: &str,
    spec: &S,
    checkers: &[(&str, Box<dyn Checker>)],
    size_max: u64,
) {
    let mut legal = 0u64;
    let mut illegal = 0u64;
    for round in 0..rounds() {
        let mut random = Random::new(round);
        let size = 1 + random.below(size_max) as usize;
        let info = [0, 0, 10, 30, 60][random.below(5) as usize];
        let calls = random_calls(spec, &mut random, size, info);
        let history = history(spec, &calls);
        if !calls.iter().any(|call| call.end == End::Ok) {
            continue;
        }
        let expected =
            if is_linearizable(spec, &calls) { Verdict::Valid } else { Verdict::Invalid };
        for (algorithm, checker) in checkers {
            let analysis = checker.check(&history, &Budget::unlimited());
            assert_eq!(
                analysis.verdict,
                expected,
                "{name} by {algorithm}, round {round}: {:#?}\n{}",
                analysis,
                show(&history)
            );
            well_formed(&analysis, &history);
        }
        if expected == Verdict::Valid { legal += 1 } else { illegal += 1 }
    }
    let least = rounds() / 20;
    assert!(legal > least && illegal > least, "{name}: {legal} legal, {illegal} illegal");
}

/// Asserts that each anomaly has a sorted witness within the history and a conclusion.
fn well_formed(analysis: &Analysis, history: &History) {
    for anomaly in &analysis.anomalies {
        assert!(!anomaly.witness.is_empty());
        assert!(anomaly.witness.iter().all(|&at| history.call_at(at).is_some()));
        // The graph of transactions lists a cycle in its own order, and has its own words.
        if analysis.details["model"] == "multi-register" {
            continue;
        }
        assert!(anomaly.witness.is_sorted());
        assert!(anomaly.sentences.last().is_some_and(|s| s.ends_with("a contradiction.")));
    }
}

/// Formats a history for failure messages.
pub(crate) fn show(history: &History) -> String {
    history
        .ops()
        .map(|op| {
            format!(
                "{:>3} {} {} {} {} {}\n",
                op.index(),
                op.process(),
                op.kind(),
                op.f(),
                op.value(),
                op.error()
            )
        })
        .collect()
}
