//! Compares the long-fork checker with an oracle that tries every order of writes.

use std::collections::BTreeSet;

use deposed_history::{Header, History, Op, OpType, Position, Process, Value};

use super::fuzz;
use super::oracle::permutations;
use crate::random::Random;
use crate::transactions::long_fork::{LongFork, is_fork};
use crate::{Anomaly, Budget, Checker, Verdict};

const KEYS: usize = 5;

#[derive(Debug, Clone)]
enum Action {
    Write(usize),
    /// Keys in the order they are read, and the value that was seen, 0 for none.
    Read(Vec<(usize, i64)>),
    /// A transaction that mixes a write and a read.
    Malformed,
    /// Writes nil to a key, and something to the next.
    Remove(usize),
}

/// Operations and their outcomes.
type Calls = Vec<(Action, OpType)>;

/// Each operation's invocation and completion.
fn events(calls: &Calls) -> Vec<[Op; 2]> {
    let mop = |f: &str, key: usize, value| Value::List(vec![f.into(), (key as i64).into(), value]);
    let value = |action: &Action, known: bool| {
        let read = |&(key, saw): &(usize, i64)| {
            mop("r", key, if saw > 0 && known { Value::Int(saw) } else { Value::Nil })
        };
        Value::List(match action {
            Action::Write(key) => vec![mop("w", *key, Value::Int(1))],
            Action::Read(saw) => saw.iter().map(read).collect(),
            Action::Remove(key) => {
                vec![mop("w", *key, Value::Nil), mop("w", key + 1, Value::Int(1))]
            }
            Action::Malformed => vec![mop("w", 0, Value::Int(1)), mop("r", 1, Value::Nil)],
        })
    };
    let op = |at: usize, kind, value| Op::new(kind, Process::Client(at as u32), "txn", value);
    let events = calls.iter().enumerate().map(|(at, (action, kind))| {
        let ended = op(at, *kind, value(action, *kind == OpType::Ok));
        [op(at, OpType::Invoke, value(action, false)), ended]
    });
    events.collect()
}

/// A history in which all operations are concurrent.
fn history(calls: &Calls) -> History {
    let (invoked, ended): (Vec<Op>, Vec<Op>) =
        events(calls).into_iter().map(<(Op, Op)>::from).unzip();
    History::from_ops(Header::default(), &[invoked, ended].concat())
}

/// The results of the acknowledged reads.
fn reads(calls: &Calls) -> impl Iterator<Item = &[(usize, i64)]> {
    calls.iter().filter_map(|(action, kind)| match action {
        Action::Read(saw) if *kind == OpType::Ok => Some(&saw[..]),
        _ => None,
    })
}

/// Whether some order of the writes lets every read observe a prefix.
fn is_explained(calls: &Calls) -> bool {
    let mut explained = false;
    permutations(KEYS, &mut Vec::new(), &mut |order| {
        let fits = |read: &[(usize, i64)], moment: usize| {
            read.iter().all(|&(key, saw)| order[..moment].contains(&key) == (saw > 0))
        };
        let has_moment = |read| (0..=KEYS).any(|moment| fits(read, moment));
        explained = explained || reads(calls).all(has_moment);
    });
    explained
}

/// Whether the history is well formed and has a successful read.
fn is_proper(calls: &Calls) -> bool {
    let writes = |key: usize| {
        let of_key = |(action, kind): &&(Action, OpType)| {
            *kind != OpType::Fail && matches!(action, Action::Write(written) if *written == key)
        };
        calls.iter().filter(of_key).count()
    };
    let has_one_value = |key: usize| {
        let seen = reads(calls).flatten().filter(|(of, saw)| *of == key && *saw > 0);
        let written = (writes(key) > 0).then_some(1);
        seen.map(|(_, saw)| *saw).chain(written).collect::<BTreeSet<i64>>().len() < 2
    };
    calls.iter().all(|(action, _)| !matches!(action, Action::Malformed))
        && (0..KEYS).all(|key| writes(key) < 2 && has_one_value(key))
        && reads(calls).next().is_some()
}

fn random(random: &mut Random) -> Calls {
    // The true order of the writes.
    let mut order: Vec<usize> = (0..KEYS).collect();
    for at in (1..order.len()).rev() {
        order.swap(at, random.below(at as u64 + 1) as usize);
    }
    let forks = random.chance(40);
    let mut calls: Calls = order.iter().map(|&key| (Action::Write(key), OpType::Ok)).collect();
    if random.chance(5) {
        calls.push((Action::Malformed, OpType::Ok));
    }
    if random.chance(10) {
        calls.push((Action::Write(order[0]), OpType::Ok));
    }
    for _ in 0..random.below(6) {
        let moment = random.below(order.len() as u64 + 1) as usize;
        let mut saw = Vec::new();
        // Groups overlap, and now and then a read has a key twice.
        for _ in 0..2 + random.below(3) {
            let key = random.below(KEYS as u64) as usize;
            if saw.iter().all(|(of, _)| *of != key) || random.chance(10) {
                let written = order[..moment].contains(&key);
                let is_seen = written != (forks && random.chance(30));
                let value = if random.chance(1) { 2 } else { 1 };
                saw.push((key, if is_seen { value } else { 0 }));
            }
        }
        calls.push((Action::Read(saw), OpType::Ok));
    }
    for (_, kind) in &mut calls {
        *kind = match random.below(20) {
            0 => OpType::Fail,
            1 | 2 => OpType::Info,
            _ => OpType::Ok,
        };
    }
    for at in (1..calls.len()).rev() {
        calls.swap(at, random.below(at as u64 + 1) as usize);
    }
    calls
}

fn difference(calls: &Calls) -> Option<String> {
    let analysis = LongFork.check(&history(calls), &Budget::unlimited());
    let expected = match (is_explained(calls), is_proper(calls)) {
        (false, _) => Verdict::Invalid,
        (true, true) => Verdict::Valid,
        (true, false) => Verdict::Unknown,
    };
    // The full history is a witness exactly when some subset is.
    let history = history(calls);
    let summary = String::new();
    let sentences = Vec::new();
    let edges = Vec::new();
    let witness = history.calls().iter().map(|call| call.invocation()).collect();
    let all = Anomaly { kind: "long-fork".into(), key: None, summary, sentences, witness, edges };
    let agrees = analysis.verdict == expected && is_fork(&history, &all) != is_explained(calls);
    (!agrees).then(|| format!("{expected}: {calls:#?}\n{analysis:#?}"))
}

#[test]
fn long_fork_matches_the_oracle() {
    let mut source = Random::new(43);
    let mut verdicts = [0u64; 3];
    for _ in 0..2 * fuzz() {
        let calls = random(&mut source);
        if let Some(difference) = difference(&calls) {
            panic!("{difference}");
        }
        verdicts[LongFork.check(&history(&calls), &Budget::unlimited()).verdict as usize] += 1;
    }
    assert!(verdicts.iter().all(|&count| count > fuzz() / 20), "{verdicts:?}");
}

#[test]
fn forks_across_overlapping_groups_are_explained() {
    let write = |key| (Action::Write(key), OpType::Ok);
    let read = |saw: &[(usize, i64)]| (Action::Read(saw.to_vec()), OpType::Ok);
    let analyze = |calls: &Calls| LongFork.check(&history(calls), &Budget::unlimited());
    let two = vec![
        write(0),
        write(1),
        write(2),
        write(3),
        read(&[(0, 1), (1, 1), (2, 0)]),
        read(&[(1, 0), (2, 1), (3, 1)]),
    ];
    let analysis = analyze(&two);
    let fork = &analysis.anomalies[0];
    assert_eq!(
        (analysis.anomaly_count, &fork.witness[..]),
        (1, &[1, 2, 4, 5].map(Position::new)[..])
    );
    assert!(fork.summary.ends_with("in opposite orders"), "{}", fork.summary);
    let mut three = vec![
        write(0),
        write(1),
        write(2),
        read(&[(0, 1), (1, 0)]),
        read(&[(1, 1), (2, 0)]),
        read(&[(2, 1), (0, 0)]),
    ];
    let analysis = analyze(&three);
    let fork = &analysis.anomalies[0];
    assert_eq!(
        (analysis.anomaly_count, &fork.witness[..]),
        (1, &[0, 1, 2, 3, 4, 5].map(Position::new)[..])
    );
    let last = fork.sentences.last().expect("an argument");
    assert!(last.ends_with("A contradiction!"), "{last}");
    three.pop();
    assert_eq!(analyze(&three).verdict, Verdict::Valid);
}

#[test]
fn a_deletion_excuses_only_later_forks() {
    let read = |saw: &[(usize, i64)]| (Action::Read(saw.to_vec()), OpType::Ok);
    let malformed = (Action::Malformed, OpType::Ok);
    let removed = (Action::Remove(0), OpType::Ok);
    let one = read(&[(0, 1), (1, 0)]);
    let other = read(&[(0, 0), (1, 1)]);
    let analyze = |calls: Calls| {
        let in_turn = History::from_ops(Header::default(), &events(&calls).concat());
        LongFork.check(&in_turn, &Budget::unlimited()).verdict
    };
    assert_eq!(analyze(vec![one.clone(), other.clone()]), Verdict::Invalid);
    assert_eq!(analyze(vec![one.clone(), malformed, other.clone()]), Verdict::Invalid);
    assert_eq!(analyze(vec![one.clone(), removed.clone(), other.clone()]), Verdict::Unknown);
    assert_eq!(analyze(vec![one, other, removed]), Verdict::Invalid);
}
