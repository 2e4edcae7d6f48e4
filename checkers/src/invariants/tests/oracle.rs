//! Brute-force oracles for the invariant checkers, compared with them on random histories.

use deposed_history::{History, OpType, Position, Value};

use super::{Event, FAIL, INFO, INVOKE, OK, call, check, fuzz, history, ints};
use crate::invariants::verify;
use crate::random::Random;
use crate::{
    Analysis, Anomaly, Budget, Checker, CounterBounds, SetFull, TotalQueue, UniqueIds, Verdict,
};

/// Returns the verdict, or a description of the history if the oracle or verifier disagrees.
fn agreed(agrees: bool, said: &Analysis, events: &[Event]) -> Result<Verdict, String> {
    let verifies = said.undecided.iter().all(|open| !open.reason.contains("failed verification"));
    (agrees && verifies).then_some(said.verdict).ok_or_else(|| format!("{said:?}: {events:?}"))
}

/// Returns whether the verifier accepts any one or two operations as a witness.
fn accepts_any_witness(
    history: &History,
    name: &str,
    verify: fn(&History, &Anomaly) -> bool,
) -> bool {
    let calls = || history.calls().iter().map(|call| call.invocation());
    let pairs = calls().flat_map(|one| calls().map(move |other| vec![one, other]));
    calls().map(|call| vec![call]).chain(pairs).any(|witness| {
        let summary = String::new();
        let sentences = Vec::new();
        let edges = Vec::new();
        let key = None;
        verify(history, &Anomaly { kind: name.into(), key, summary, sentences, witness, edges })
    })
}

/// Interleaves random operations of three processes, built by `make` and `result`.
fn interleaved(
    random: &mut Random,
    length: usize,
    mut make: impl FnMut(&mut Random) -> (&'static str, Value),
    mut result: impl FnMut(&mut Random, &'static str, &Value) -> Value,
) -> Vec<Event> {
    let mut open: Vec<Option<(&'static str, Value)>> = vec![None; 3];
    let mut names: Vec<u32> = vec![0, 1, 2];
    let mut events = Vec::new();
    for _ in 0..length {
        let at = random.below(3) as usize;
        match open[at].take() {
            None => {
                let (f, value) = make(random);
                events.push((names[at], INVOKE, f, value.clone()));
                open[at] = Some((f, value));
            }
            Some((f, value)) => {
                let kind = [OK, OK, OK, FAIL, INFO][random.below(5) as usize];
                let value = if kind == OK { result(random, f, &value) } else { value };
                events.push((names[at], kind, f, value));
                if kind == INFO {
                    names[at] += 3;
                }
            }
        }
    }
    events
}

/// Counts lost, rolled-back, stale and unexpected elements directly from their definitions.
fn set_oracle(history: &History) -> (u64, u64, u64, u64) {
    let calls = history.calls();
    let value_of = |at: Position| history.op(at).value().to_value();
    let is = |at: Position, f: &str| history.op(at).f() == f;
    let reads: Vec<(Position, Position, Vec<Value>)> = calls
        .iter()
        .filter(|c| is(c.invocation(), "read") && c.outcome() == deposed_history::Outcome::Ok)
        .map(|c| {
            let seen =
                value_of(c.completion().expect("it ended")).as_list().expect("a list").to_vec();
            (c.invocation(), c.completion().expect("it ended"), seen)
        })
        .collect();
    let mut lost = 0;
    let mut rolled_back = 0;
    let mut stale = 0;
    let mut unexpected = 0;
    for element in (0..4).map(Value::Int) {
        let adds = calls.iter().filter(|c| {
            is(c.invocation(), "add")
                && c.outcome() != deposed_history::Outcome::Fail
                && value_of(c.invocation()) == element
        });
        let added = adds.map(|c| c.invocation()).min().unwrap_or(Position::NEVER);
        if reads.iter().any(|r| r.2.contains(&element) && r.1 < added) {
            unexpected += 1;
        }
        if added == Position::NEVER {
            continue;
        }
        let acknowledged = calls
            .iter()
            .filter(|c| {
                is(c.invocation(), "add")
                    && c.outcome() == deposed_history::Outcome::Ok
                    && value_of(c.invocation()) == element
            })
            .map(|c| c.completion().expect("it ended"));
        let seen = reads.iter().filter(|r| r.2.contains(&element) && r.1 > added).map(|r| r.1);
        let Some(known) = acknowledged.clone().chain(seen).min() else { continue };
        let missed = reads.iter().filter(|r| r.0 > known && !r.2.contains(&element)).map(|r| r.0);
        let Some(last_missed) = missed.max() else { continue };
        if reads.iter().any(|r| r.1 > last_missed && r.2.contains(&element)) {
            stale += 1;
        } else if acknowledged.count() > 0 {
            lost += 1;
        } else {
            rolled_back += 1;
        }
    }
    (lost, rolled_back, stale, unexpected)
}

/// Compares the set checker with its oracle on a random history.
fn set_differs(random: &mut Random) -> Result<Verdict, String> {
    let length = 4 + random.below(16) as usize;
    let events = interleaved(
        random,
        length,
        |random| {
            if random.below(2) == 0 {
                ("add", Value::Int(random.below(4) as i64))
            } else {
                ("read", Value::Nil)
            }
        },
        |random, f, value| {
            if f == "add" {
                return value.clone();
            }
            let bits = random.below(16);
            Value::List((0..4).filter(|b| bits >> b & 1 == 1).map(Value::Int).collect())
        },
    );
    let history = history(&events);
    let analysis = SetFull::default().check(&history, &Budget::unlimited());
    let (lost, rolled_back, stale, unexpected) = set_oracle(&history);
    let said = (&analysis.details["lost"], &analysis.details["stale"]);
    let agrees = said == (&lost.into(), &stale.into());
    let agrees = agrees && analysis.details["unexpected"] == unexpected;
    let agrees = agrees && analysis.details["rolled_back"] == rolled_back;
    let wrong = lost + rolled_back + unexpected > 0;
    let agrees = agrees && (analysis.verdict == Verdict::Invalid) == wrong;
    let accepted = |name| accepts_any_witness(&history, name, verify::set);
    let agrees = agrees
        && accepted("lost-element") == (lost > 0)
        && accepted("stale-element") == (lost + rolled_back + stale > 0)
        && accepted("rolled-back-read") == (rolled_back > 0)
        && accepted("unexpected-element") == (unexpected > 0)
        && !accepted("duplicate-elements");
    agreed(agrees, &analysis, &events)
}

/// Returns whether all reads are within bounds, trying every subset of the optional adds.
fn counter_oracle(history: &History) -> bool {
    use deposed_history::Outcome;
    let calls = history.calls();
    calls
        .iter()
        .filter(|c| history.op(c.invocation()).f() == "read" && c.outcome() == Outcome::Ok)
        .all(|read| {
            let mut certain = 0i64;
            let mut optional = Vec::new();
            for add in calls.iter().filter(|c| history.op(c.invocation()).f() == "add") {
                let amount = history.op(add.invocation()).value().as_int().expect("a number");
                let complete = read.completion().expect("it ended");
                if add.outcome() == Outcome::Fail || add.invocation() > complete {
                    continue;
                }
                if add.outcome() == Outcome::Ok
                    && add.completion().expect("it ended") < read.invocation()
                {
                    certain += amount;
                } else {
                    optional.push(amount);
                }
            }
            let sums = (0..1u32 << optional.len()).map(|choice| {
                certain
                    + optional
                        .iter()
                        .enumerate()
                        .filter(|(i, _)| choice >> i & 1 == 1)
                        .map(|(_, n)| n)
                        .sum::<i64>()
            });
            let (lower, upper) =
                sums.fold((i64::MAX, i64::MIN), |(l, u), sum| (l.min(sum), u.max(sum)));
            let seen = history
                .op(read.completion().expect("it ended"))
                .value()
                .as_int()
                .expect("a number");
            (lower..=upper).contains(&seen)
        })
}

/// Compares the counter checker with its oracle on a random history.
fn counter_differs(random: &mut Random) -> Result<Verdict, String> {
    let length = 4 + random.below(14) as usize;
    let events = interleaved(
        random,
        length,
        |random| {
            if random.below(3) > 0 {
                ("add", Value::Int(random.below(7) as i64 - 3))
            } else {
                ("read", Value::Nil)
            }
        },
        |random, f, value| {
            if f == "add" { value.clone() } else { Value::Int(random.below(9) as i64 - 4) }
        },
    );
    let history = history(&events);
    let analysis = CounterBounds.check(&history, &Budget::unlimited());
    let expected = counter_oracle(&history);
    let agrees = (analysis.verdict != Verdict::Invalid) == expected
        && accepts_any_witness(&history, "counter-out-of-bounds", verify::counter) != expected;
    agreed(agrees, &analysis, &events)
}

/// Returns whether indeterminate dequeues (one element each) and drains can explain all missing
/// elements.
fn taken(missing: &[i64], dequeues: usize, drains: usize) -> bool {
    let Some((_, rest)) = missing.split_first() else { return true };
    let by_a_dequeue = (0..dequeues).any(|_| taken(rest, dequeues - 1, drains));
    by_a_dequeue || (0..drains).any(|_| taken(rest, dequeues, drains))
}

/// Computes the verdict on a queue directly from the definition.
fn queue_oracle(events: &[Event]) -> Verdict {
    let ended = |name: &str, kinds: &[OpType]| -> Vec<(OpType, Value)> {
        let of = events.iter().filter(|(_, kind, f, _)| *f == name && kinds.contains(kind));
        of.map(|(_, kind, _, value)| (*kind, value.clone())).collect()
    };
    let ints = |value: &Value| -> Vec<i64> {
        let one = value.as_int().into_iter();
        one.chain(value.as_list().into_iter().flatten().filter_map(Value::as_int)).collect()
    };
    let open = || {
        events.iter().enumerate().filter(|(at, (process, kind, ..))| {
            *kind == INVOKE && !events[at + 1..].iter().any(|(other, ..)| other == process)
        })
    };
    let crashed = |name: &str| {
        let open = open().filter(|(_, (_, _, f, _))| *f == name).count();
        ended(name, &[INFO]).len() + open
    };
    // Finds the completion of an operation.
    let end = |at: usize| {
        let mut rest = events.iter().enumerate().skip(at + 1);
        rest.find(|(_, (process, ..))| *process == events[at].0)
    };
    let begun = || events.iter().enumerate().filter(|(_, (_, kind, ..))| *kind == INVOKE);
    let emptied = begun().filter(|&(at, (_, _, f, _))| match (*f, end(at)) {
        ("drain", end) => end.is_none_or(|(_, (_, kind, ..))| *kind != FAIL),
        ("dequeue", Some((_, (_, kind, _, value)))) => (*kind, value) == (OK, &Value::Nil),
        _ => false,
    });
    let emptied = emptied.map(|(at, _)| at).max();
    let put: Vec<i64> = ended("enqueue", &[OK]).iter().flat_map(|(_, v)| ints(v)).collect();
    let due = events
        .iter()
        .enumerate()
        .filter(|&(at, (_, kind, f, _))| (*f, *kind) == ("enqueue", OK) && Some(at) < emptied);
    let due: Vec<i64> = due.flat_map(|(_, (.., value))| ints(value)).collect();
    let came: Vec<i64> = ended("dequeue", &[OK])
        .iter()
        .chain(&ended("drain", &[OK, INFO]))
        .flat_map(|(_, value)| ints(value))
        .collect();
    let without_those_that_came = |mut elements: Vec<i64>| {
        for out in &came {
            if let Some(at) = elements.iter().position(|element| element == out) {
                elements.remove(at);
            }
        }
        elements
    };
    let missing = without_those_that_came(put);
    let lost = without_those_that_came(due);
    let out_too_early = events.iter().enumerate().any(|(at, (_, kind, f, value))| {
        let reports =
            (*f == "dequeue" && *kind == OK) || (*f == "drain" && [OK, INFO].contains(kind));
        let put = |element: i64| {
            events[..at].iter().enumerate().any(|(put, (process, kind, f, value))| {
                let end = events[put + 1..].iter().find(|(other, ..)| other == process);
                let may_have = *kind == INVOKE && end.is_none_or(|event| event.1 != FAIL);
                *f == "enqueue" && may_have && value.as_int() == Some(element)
            })
        };
        reports && ints(value).into_iter().any(|element| !put(element))
    });
    if out_too_early || !taken(&lost, crashed("dequeue"), crashed("drain")) {
        Verdict::Invalid
    } else if !missing.is_empty() || ended("enqueue", &[OK]).is_empty() {
        Verdict::Unknown
    } else {
        Verdict::Valid
    }
}

/// Compares the queue checker with its oracle on a random history.
fn queue_differs(random: &mut Random) -> Result<Verdict, String> {
    let length = 4 + random.below(14) as usize;
    let careful = random.below(2) == 0;
    let mut events = interleaved(
        random,
        length,
        |random| match random.below(8) {
            0..4 => ("enqueue", Value::Int(random.below(3) as i64)),
            4..7 => ("dequeue", Value::Nil),
            _ => ("drain", Value::Nil),
        },
        |random, f, value| match f {
            "enqueue" => value.clone(),
            "dequeue" if random.below(4) == 0 => Value::Nil,
            "dequeue" => Value::Int(random.below(3) as i64),
            _ => {
                let bits = random.below(8);
                Value::List((0..3).filter(|b| bits >> b & 1 == 1).map(Value::Int).collect())
            }
        },
    );
    // Some indeterminate drains report a partial result.
    for (_, kind, f, value) in &mut events {
        if *f == "drain" && *kind == INFO && random.below(2) == 0 {
            *value = ints(&[random.below(3) as i64]);
        }
    }
    if careful {
        events.extend(call(90, "drain", OK, Value::Nil, ints(&[0, 0, 1, 1, 2, 2])));
    }
    let expected = queue_oracle(&events);
    let analysis = check(&TotalQueue::default(), &events);
    let accepted = |name| accepts_any_witness(&history(&events), name, verify::queue);
    let some = accepted("lost-element") || accepted("unexpected-element");
    let agrees = analysis.verdict == expected && some == (expected == Verdict::Invalid);
    agreed(agrees, &analysis, &events)
}

/// Compares the id checker with its oracle on a random history.
fn ids_differ(random: &mut Random) -> Result<Verdict, String> {
    let length = 2 + random.below(12) as usize;
    let events = interleaved(
        random,
        length,
        |random| {
            ([("generate", Value::Nil), ("look", Value::Nil)][random.below(2) as usize]).clone()
        },
        |random, _, _| match random.below(13) {
            at @ 0..9 => Value::Int(at as i64),
            // A string differs from the number that it spells.
            at @ 9..12 => (at - 9).to_string().as_str().into(),
            _ => Value::Nil,
        },
    );
    let ids: Vec<&Value> = events
        .iter()
        .filter(|(_, kind, f, _)| *kind == OK && *f == "generate")
        .map(|(.., value)| value)
        .collect();
    let twice = (0..ids.len()).any(|at| *ids[at] != Value::Nil && ids[..at].contains(&ids[at]));
    let expected = match (ids.is_empty() || ids.contains(&&Value::Nil), twice) {
        (_, true) => Verdict::Invalid,
        (true, false) => Verdict::Unknown,
        (false, false) => Verdict::Valid,
    };
    let analysis = check(&UniqueIds, &events);
    let some = accepts_any_witness(&history(&events), "duplicate-id", verify::duplicate_id);
    agreed(analysis.verdict == expected && some == twice, &analysis, &events)
}

/// Compares a checker with its definition on one random history.
type Differs = fn(&mut Random) -> Result<Verdict, String>;

#[test]
fn every_checker_agrees_with_its_definition() {
    use Verdict::{Invalid, Unknown, Valid};
    let all: [(Differs, &[Verdict]); 4] = [
        (set_differs, &[Valid, Invalid, Unknown]),
        (counter_differs, &[Valid, Invalid]),
        (queue_differs, &[Valid, Invalid, Unknown]),
        (ids_differ, &[Valid, Invalid, Unknown]),
    ];
    for (number, (differs, expected)) in all.into_iter().enumerate() {
        let mut random = Random::new(0x5eed_1234_5678_9abc);
        let mut verdicts = [0; 3];
        for round in 0..fuzz() {
            match differs(&mut random) {
                Ok(verdict) => verdicts[verdict as usize] += 1,
                Err(history) => panic!("checker {number}, round {round}: {history}"),
            }
        }
        // Every verdict must occur often enough for the comparison to be meaningful.
        let said = |verdict: &Verdict| verdicts[*verdict as usize];
        assert!(expected.iter().all(|verdict| said(verdict) > 50), "{number}: {verdicts:?}");
    }
}

/// Tries every set of adds that can have taken effect before each read, whatever the other reads have seen.
fn are_reads_of_set_regular(history: &History) -> bool {
    use deposed_history::Outcome;

    let calls =
        |f| history.calls().iter().filter(move |call| history.op(call.invocation()).f() == f);
    let adds = Vec::from_iter(calls("add").filter(|add| add.outcome() != Outcome::Fail));
    calls("read").filter(|read| read.outcome() == Outcome::Ok).all(|read| {
        (0..1_u32 << adds.len()).any(|chosen| {
            let mut elements = std::collections::BTreeSet::new();
            for (at, add) in adds.iter().enumerate() {
                if chosen >> at & 1 == 1 && add.invocation() < read.last_event() {
                    elements.insert(history.op(add.invocation()).value().to_value());
                } else if add.acknowledgement().is_some_and(|end| end < read.invocation()) {
                    return false;
                }
            }
            history.op(read.last_event()).value().to_value()
                == Value::List(Vec::from_iter(elements))
        })
    })
}

#[test]
fn regular_reads_of_a_set_agree_with_the_oracle() {
    let settings =
        crate::Guarantees { regular_reads: true, committed_reads: false, ..Default::default() };
    let checker = SetFull::new(&settings);
    let mut only_regular = 0;
    for seed in 0..crate::random::rounds(5000) {
        let events = interleaved(
            &mut Random::new(seed),
            12,
            |random| match random.below(5) {
                element @ 0..2 => ("add", Value::Int(element as i64)),
                _ => ("read", Value::Nil),
            },
            |random, f, value| match f {
                "read" => ints(&Vec::from_iter((0..2).filter(|_| random.below(2) == 0))),
                _ => value.clone(),
            },
        );
        let history = history(&events);
        let is_regular = are_reads_of_set_regular(&history);
        let said = checker.check_without(&settings.waived_always(), &history, &Budget::unlimited());
        agreed((said.verdict != Verdict::Invalid) == is_regular, &said, &events).unwrap();
        if is_regular {
            for name in ["stale-element", "lost-element"] {
                assert!(!accepts_any_witness(&history, name, verify::regular_set), "{events:?}");
            }
            only_regular += usize::from(check(&checker, &events).verdict == Verdict::Invalid);
        }
    }
    assert!(only_regular > 0);
}
