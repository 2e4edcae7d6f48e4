//! Tests that minimized witnesses are minimal and independent of the automaton.

use super::oracle::{TestCall, history, is_linearizable, random_calls, rounds, show};
use super::{NEVER, SPECS, TestOp};
use crate::linearizable::models::{Register, RegisterOp};
use crate::linearizable::register::{Compact, RegisterAutomaton, compact};
use crate::linearizable::search::automaton::{Automaton, Entry, INITIAL};
use crate::linearizable::search::dfs::{SearchOutcome, search};
use crate::linearizable::search::limits::Limits;
use crate::linearizable::search::model_automaton::ModelAutomaton;
use crate::linearizable::subhistory::{Draft, Start, Subhistory, parse};
use crate::linearizable::witness::minimize::minimize;
use crate::random::Random;
use crate::{Budget, Checker, Linearizable, ModelKind};
use deposed_history::{Call, History};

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

fn all(history: &History) -> Vec<u32> {
    (0..history.calls().len() as u32).collect()
}

fn found(automaton: &mut dyn Automaton, draft: &Draft) -> SearchOutcome {
    let start = match draft.begin {
        Start::Initial => INITIAL,
        Start::Unknown(_) => automaton.unknown_state().expect("a state that stands for any"),
    };
    let budget = Budget::unlimited();
    search(
        automaton,
        start,
        &draft.entries(),
        Limits { budget: &budget, nodes_max: u64::MAX, cancelled: None },
    )
    .outcome
}

/// The minimized witness, or `None` if the history is linearizable.
fn minimized(automaton: &mut dyn Automaton, entries: &[Entry]) -> Option<Draft> {
    match found(automaton, &Draft::whole(entries)) {
        SearchOutcome::Illegal { reached } => {
            Some(minimize(automaton, entries, reached, &Budget::unlimited()))
        }
        _ => None,
    }
}

fn decoded(draft: &Draft, history: &History, entries: &[Entry]) -> Subhistory<RegisterOp> {
    draft.decode(&MODEL, history, false, entries, Vec::new()).expect("a register")
}

fn parse_register(history: &History) -> Compact {
    let register = compact(history, &all(history), false, MODEL, &Budget::unlimited());
    register.expect("a budget").expect("a register")
}

#[test]
fn both_register_automata_give_the_same_witness() {
    let mut violations = 0;
    for history in histories() {
        let register = parse_register(&history);
        let (mut own, entries) = RegisterAutomaton::with_weaker(&register);
        let this = minimized(&mut own, &entries).map(|draft| decoded(&draft, &history, &entries));
        let mut table = ModelAutomaton::new(&MODEL);
        let entry = |call| {
            let kept = parse(&MODEL, &history, call, false).expect("a register")?;
            Some(Entry { kind: table.kind(&kept.op), inv: kept.inv, ret: kept.ret })
        };
        let entries: Vec<Entry> = all(&history).into_iter().filter_map(entry).collect();
        let mut table = table.with_weaker();
        let that = minimized(&mut table, &entries).map(|draft| decoded(&draft, &history, &entries));
        assert_eq!(format!("{this:?}"), format!("{that:?}"), "{}", show(&history));
        violations += u64::from(this.is_some());
    }
    assert!(violations > rounds() / 10, "{violations}");
}

#[test]
fn search_witnesses_are_minimal() {
    for history in histories() {
        let register = parse_register(&history);
        let (mut own, entries) = RegisterAutomaton::with_weaker(&register);
        let Some(draft) = minimized(&mut own, &entries) else { continue };
        for (at, kept) in draft.kept.iter().enumerate() {
            let kind = kept.entry.kind;
            let mut weaker = Vec::new();
            if own.properties(kind).read_only {
                let mut without = draft.clone();
                without.kept.remove(at);
                weaker.push(without);
            } else {
                for entry in [
                    (!kept.entry.is_optional()).then_some(Entry { ret: NEVER, ..kept.entry }),
                    own.relaxed(kind).map(|kind| Entry { kind, ..kept.entry }),
                ] {
                    let mut other = draft.clone();
                    other.kept[at].entry = entry.unwrap_or(kept.entry);
                    weaker.extend(entry.map(|_| other));
                }
            }
            for weaker in weaker {
                assert_eq!(
                    found(&mut own, &weaker),
                    SearchOutcome::Legal,
                    "{at}: {}",
                    show(&history)
                );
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
        let by_search =
            |decoded: &String| decoded.starts_with("Starting") || decoded.starts_with("Initially");
        if anomaly.sentences.iter().any(by_search) {
            continue;
        }
        assert!(anomaly.edges.is_empty() || anomaly.has_cycle(), "{anomaly:#?}");
        let mut introductions = anomaly.sentences.iter();
        let mut witness = Vec::new();
        for (call, &Call { invoke, .. }) in calls.iter().zip(history.calls()) {
            if !anomaly.witness.contains(&invoke) {
                continue;
            }
            let mut call = call.clone();
            let decoded = introductions.next().expect("an introduction");
            if let (TestOp::Cas(_, to), true) = (&call.op, decoded.contains("its precondition")) {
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
