//! Tests that minimized witnesses are minimal and independent of the automaton.

use super::oracle::{TestCall, history, is_linearizable, random_calls, rounds, show};
use super::{SPECS, TestOp, parsed, with_scope};
use crate::linearizable::models::Register;
use crate::linearizable::object::Scope;
use crate::linearizable::register::automaton::RegisterAutomaton;
use crate::linearizable::register::operation::RegisterHistory;
use crate::linearizable::search::automaton::{Automaton, Entries, Entry, StateId};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::effort::Limits;
use crate::linearizable::search::model_automaton::ModelAutomaton;
use crate::linearizable::time::Time;
use crate::linearizable::witness::minimize::minimize;
use crate::linearizable::witness::{Draft, Start};
use crate::random::Random;
use crate::{Budget, Checker, Linearizable, ModelKind};
use deposed_history::History;

const MODEL: Register = Register::new(true);

/// Random histories of up to nine operations.
fn histories() -> impl Iterator<Item = History> {
    SPECS.into_iter().flat_map(|spec| {
        (0..rounds()).map(move |round| {
            let mut random = Random::new(round);
            let size = 1 + random.below(9) as usize;
            let info = [0, 0, 10, 30, 60][random.below(5) as usize];
            history(&spec, &random_calls(&spec, &mut random, size, info))
        })
    })
}

fn outcome(automaton: &mut dyn Automaton, draft: &Draft) -> SearchOutcome {
    let start = match draft.start {
        Start::Initial => StateId::INITIAL,
        Start::Unknown(_) => automaton.unknown_state().expect("a state that stands for any"),
    };
    let limits = Limits { budget: &Budget::unlimited(), nodes_max: u64::MAX };
    search(automaton, start, &draft.entries(), limits).outcome
}

/// The minimized witness, or `None` if the history is linearizable.
fn minimized(automaton: &mut dyn Automaton, entries: &Entries) -> Option<Draft> {
    match outcome(automaton, &Draft::whole(entries)) {
        SearchOutcome::Illegal { reached } => {
            Some(minimize(automaton, entries, reached, &Budget::unlimited()))
        }
        _ => None,
    }
}

fn encode_register(scope: Scope<'_>) -> (RegisterAutomaton, Entries) {
    RegisterAutomaton::encode_with_weakenings(&RegisterHistory::parse(MODEL, scope).unwrap())
}

#[test]
fn both_register_automata_give_the_same_witness() {
    let mut violations = 0;
    for history in histories() {
        with_scope(&history, false, |scope| {
            let witness = |automaton: &mut dyn Automaton, entries: &Entries| {
                let draft = minimized(automaton, entries)?;
                Some(format!("{:?}", draft.decode(&MODEL, scope, entries).unwrap()))
            };
            let (mut special, entries) = encode_register(scope);
            let expected = witness(&mut special, &entries);
            let (general, entries) =
                ModelAutomaton::encode(&MODEL, &parsed(&MODEL, scope), scope.budget).unwrap();
            let found = witness(&mut general.with_weakenings(), &entries);
            assert_eq!(found, expected, "{}", show(&history));
            violations += u64::from(found.is_some());
        });
    }
    assert!(violations > rounds() / 10, "{violations}");
}

#[test]
fn search_witnesses_are_minimal() {
    for history in histories() {
        let (mut automaton, entries) = with_scope(&history, false, encode_register);
        let Some(draft) = minimized(&mut automaton, &entries) else { continue };
        for (index, entry) in draft.ops.iter().map(|op| op.entry).enumerate() {
            // Each weakening replaces the operation, or drops it.
            let mut weakenings = Vec::new();
            if automaton.properties(entry.kind).read_only {
                weakenings.push(None);
            } else if !entry.is_optional() {
                weakenings.push(Some(Entry { returned: Time::NEVER, ..entry }));
            }
            weakenings
                .extend(automaton.relaxed(entry.kind).map(|kind| Some(Entry { kind, ..entry })));
            for weakening in weakenings {
                let mut weaker = draft.clone();
                match weakening {
                    Some(entry) => weaker.ops[index].entry = entry,
                    None => _ = weaker.ops.remove(index),
                }
                let outcome = outcome(&mut automaton, &weaker);
                assert_eq!(outcome, SearchOutcome::Legal, "{index}: {}", show(&history));
            }
        }
    }
}

/// Removes an operation unless a read observed its value, and relaxes any cas that did.
fn without(witness: &[TestCall<TestOp>], at: usize) -> Option<Vec<TestCall<TestOp>>> {
    let mut left = witness.to_vec();
    let (TestOp::Write(gone) | TestOp::Cas(_, gone)) = left.remove(at).op else {
        return Some(left);
    };
    for call in &mut left {
        match call.op {
            TestOp::Read(seen) if seen == gone => return None,
            TestOp::Cas(seen, to) if seen == gone => call.op = TestOp::Write(to),
            _ => {}
        }
    }
    Some(left)
}

#[test]
fn zone_witnesses_are_minimal() {
    let spec = &SPECS[0];
    let checker = Linearizable::new(ModelKind::CasRegister);
    let mut proofs = 0;
    for round in 0..rounds() {
        let mut random = Random::new(round);
        let size = 1 + random.below(12) as usize;
        let info = [0, 0, 10, 30][random.below(4) as usize];
        let calls = random_calls(spec, &mut random, size, info);
        let history = history(spec, &calls);
        let analysis = checker.check(&history, &Budget::unlimited());
        let Some(anomaly) = analysis.anomalies.first() else { continue };
        // Skip witnesses that came from a search.
        let by_search = |sentence: &String| {
            sentence.starts_with("Starting") || sentence.starts_with("Initially")
        };
        if anomaly.sentences.iter().any(by_search) {
            continue;
        }
        assert!(anomaly.edges.is_empty() || anomaly.has_cycle(), "{anomaly:#?}");
        // The proof about a failed cas also rules out the writes that its witness does not list.
        if anomaly.summary.ends_with("throughout") {
            continue;
        }
        let mut introductions = anomaly.sentences.iter();
        let mut witness = Vec::new();
        for (call, recorded) in calls.iter().zip(history.calls()) {
            if !anomaly.witness.contains(&recorded.invocation()) {
                continue;
            }
            let mut call = call.clone();
            let sentence = introductions.next().expect("an introduction");
            if let (TestOp::Cas(_, to), true) = (&call.op, sentence.contains("its precondition")) {
                call.op = TestOp::Write(*to);
            }
            witness.push(call);
        }
        for at in 0..witness.len() {
            let legal = without(&witness, at).is_none_or(|left| is_linearizable(spec, &left));
            assert!(legal, "T{}: {:#?}\n{}", at + 1, anomaly.sentences, show(&history));
        }
        proofs += 1;
    }
    assert!(proofs > rounds() / 10, "{proofs}");
}
