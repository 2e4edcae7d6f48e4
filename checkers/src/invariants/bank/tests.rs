//! Compares the bank checker with its definition on random histories.

use std::collections::BTreeMap;

use deposed_history::{Header, History, Op, OpType, Position, Process, Value};

use super::{Bank, verify};
use crate::random::{Random, rounds};
use crate::{Anomaly, Budget, Checker, Verdict};

/// An operation's function, outcome and value.
type Call = (&'static str, OpType, Value);

/// A history in which all operations are concurrent.
fn history(calls: &[Call]) -> History {
    let op = |at: usize, kind, f, value| Op::new(kind, Process::Client(at as u32), f, value);
    let invoked =
        calls.iter().enumerate().map(|(at, (f, ..))| op(at, OpType::Invoke, f, Value::Nil));
    let ended = calls.iter().enumerate().map(|(at, (f, kind, v))| op(at, *kind, f, v.clone()));
    History::from_ops(Header::default(), &invoked.chain(ended).collect::<Vec<Op>>())
}

/// The balances of a well-formed read, by normalized account name.
fn balances(value: &Value) -> Option<BTreeMap<String, i64>> {
    let Value::Map(pairs) = value else { return None };
    let name = |key: &Value| match key {
        Value::Str(text) | Value::Keyword(text) => text.to_string(),
        key => key.to_string(),
    };
    pairs.iter().map(|(key, balance)| Some((name(key), balance.as_int()?))).collect()
}

/// The indexes of the invalid reads, and whether any read is well formed. Without a well-formed
/// read, only nil balances are invalid.
fn wrong(bank: &Bank, calls: &[Call]) -> (Vec<Position>, bool) {
    let reads = || {
        let acknowledged =
            (0..).zip(calls).filter(|(_, (f, kind, _))| *f == "read" && *kind == OpType::Ok);
        acknowledged.map(|(at, (.., value))| (Position::new(at), value, balances(value)))
    };
    let first = reads().find_map(|(.., balances)| balances);
    let explained = |read: &BTreeMap<String, i64>| {
        let Some(first) = &first else { return false };
        let total = bank.total.unwrap_or_else(|| first.values().sum());
        read.keys().all(|account| first.contains_key(account))
            && read.values().sum::<i64>() == total
            && (bank.negative_balances || read.values().all(|&balance| balance >= 0))
    };
    let lacks_one = |value: &Value| {
        let Value::Map(pairs) = value else { return false };
        pairs.iter().find(|(_, balance)| balance.as_int().is_none()).is_some_and(|p| p.1.is_nil())
    };
    let unexplained = reads().filter(|(_, value, read)| {
        !read.as_ref().is_some_and(explained) && (first.is_some() || lacks_one(value))
    });
    (unexplained.map(|(at, ..)| at).collect(), first.is_some())
}

/// A read of `state`, sometimes corrupted.
fn shown(random: &mut Random, state: &[i64]) -> Value {
    let mut state = state.to_vec();
    let at = random.below(state.len() as u64) as usize;
    let other = (at + 1) % state.len();
    let forged = random.below(24);
    match forged {
        0 => return [Value::Nil, Value::Int(7), "none".into()][random.below(3) as usize].clone(),
        1 => state[at] += 1,
        2 => {
            let debt = state[at] + 1 + random.below(5) as i64;
            (state[at], state[other]) = (state[at] - debt, state[other] + debt);
        }
        _ => {}
    }
    let key = |random: &mut Random, at: usize| {
        let text = at.to_string();
        [Value::Int(at as i64), Value::str(text.clone()), Value::Keyword(text.into())]
            [random.below(12).saturating_sub(9) as usize]
            .clone()
    };
    let mut pairs: Vec<(Value, Value)> =
        (0..state.len()).map(|at| (key(random, at), Value::Int(state[at]))).collect();
    match forged {
        3 => pairs[at].1 = Value::Nil,
        4 => pairs[at].1 = "much".into(),
        5 => pairs[at].0 = Value::Int(9),
        6 => pairs.push((Value::Int(9), Value::Int(0))),
        // Omitting an empty account is allowed.
        7 if state[at] == 0 => drop(pairs.remove(at)),
        _ => {}
    }
    Value::Map(pairs)
}

fn random(random: &mut Random) -> (Bank, Vec<Call>) {
    let mut state: Vec<i64> = (0..2 + random.below(2)).map(|_| random.below(5) as i64).collect();
    let total = state.iter().sum::<i64>();
    let given = [None, None, Some(total), Some(total + 1)][random.below(4) as usize];
    let bank = Bank { total: given, negative_balances: random.chance(30) };
    let calls = (0..random.below(6)).map(|_| {
        let kind = match random.below(10) {
            0 => OpType::Fail,
            1 | 2 => OpType::Info,
            _ => OpType::Ok,
        };
        if random.chance(60) {
            // Unsuccessful reads carry values too, which the checker must ignore.
            return ("read", kind, shown(random, &state));
        }
        let from = random.below(state.len() as u64) as usize;
        let to = 0;
        let amount = random.below(1 + state[from].max(0) as u64) as i64;
        if kind == OpType::Ok || kind == OpType::Info && random.chance(50) {
            state[from] -= amount;
            state[to] += amount;
        }
        (
            "transfer",
            kind,
            Value::List(vec![(from as i64).into(), (to as i64).into(), amount.into()]),
        )
    });
    let calls = calls.collect();
    (bank, calls)
}

/// Tries every possible witness, and returns one that the verifier accepts for a valid read.
fn forged(bank: &Bank, history: &History, wrong: &[Position]) -> Option<Anomaly> {
    const NAMES: [&str; 5] =
        ["not-balances", "unexpected-key", "nil-balance", "wrong-total", "negative-value"];
    let calls = || history.calls().iter().map(|call| call.invocation());
    let pairs = calls().flat_map(|one| calls().map(move |other| vec![one, other]));
    let witnesses = calls().map(|call| vec![call]).chain(pairs);
    let all = witnesses.flat_map(|witness| NAMES.map(|name| (name, witness.clone())));
    let mut anomalies = all.map(|(name, witness)| {
        let summary = String::new();
        let sentences = Vec::new();
        let edges = Vec::new();
        Anomaly { kind: name.into(), key: None, summary, sentences, witness, edges }
    });
    anomalies.find(|anomaly| {
        let is_wrong = anomaly.witness.last().is_some_and(|read| wrong.contains(read));
        !is_wrong && verify::bank(history, anomaly, bank.total, bank.negative_balances)
    })
}

/// Describes any disagreement between the checker and the definition.
fn difference(bank: &Bank, calls: &[Call]) -> Option<String> {
    let analysis = bank.check(&history(calls), &Budget::unlimited());
    let (wrong, is_checked) = wrong(bank, calls);
    let verdict = match (wrong.len(), is_checked) {
        (0, false) => Verdict::Unknown,
        (0, true) => Verdict::Valid,
        _ => Verdict::Invalid,
    };
    let mut named: Vec<Position> =
        analysis.anomalies.iter().filter_map(|a| a.witness.last().copied()).collect();
    named.sort_unstable();
    let agrees = (analysis.verdict, analysis.anomaly_count) == (verdict, wrong.len() as u64)
        && named == wrong;
    let agrees = agrees && forged(bank, &history(calls), &wrong).is_none();
    (!agrees).then(|| format!("{bank:?} {calls:#?}\n{wrong:?}: {analysis:#?}"))
}

#[test]
fn bank_matches_the_oracle() {
    let mut source = Random::new(41);
    let mut verdicts = [0u64; 3];
    for _ in 0..2 * rounds(2_000) {
        let (bank, calls) = random(&mut source);
        if let Some(difference) = difference(&bank, &calls) {
            panic!("{difference}");
        }
        verdicts[bank.check(&history(&calls), &Budget::unlimited()).verdict as usize] += 1;
    }
    assert!(verdicts.iter().all(|&count| count > rounds(2_000) / 10), "{verdicts:?}");
}
