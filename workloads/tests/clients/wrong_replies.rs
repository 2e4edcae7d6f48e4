//! Everything that a reply can get wrong, for each workload. Each way is applied to a correct history.

use std::collections::BTreeSet;

use deposed_checkers::{Guarantees, Verdict};
use deposed_history::{Op, OpType};
use deposed_workloads::{workload, workloads};
use serde_json::{Value as Json, json};

use crate::support::{check, invoke, run};
use crate::workloads::{REFERENCE, final_phase, python};

/// A value that no client writes.
const UNWRITTEN: i64 = 987_654_321;

/// A name, the function whose results it alters, and the alteration.
type Corruption = (&'static str, &'static str, fn(&mut Json));

/// Alters a list that has at least two elements.
fn list(value: &mut Json, alter: impl Fn(&mut Vec<Json>)) {
    value.as_array_mut().filter(|list| list.len() > 1).map(alter);
}

/// Alters the result of each read in a transaction.
fn reads(steps: &mut Json, alter: impl Fn(&mut Json)) {
    for step in steps.as_array_mut().unwrap().iter_mut().filter(|step| step[0] == "r") {
        alter(&mut step[2]);
    }
}

/// Alters the rows of each read by a predicate in a transaction.
fn ranges(steps: &mut Json, alter: impl Fn(&mut Json)) {
    for step in steps.as_array_mut().unwrap().iter_mut().filter(|step| step[0] == "rp") {
        alter(&mut step[2]);
    }
}

fn repeat_last(list: &mut Vec<Json>) {
    list.push(list[list.len() - 1].clone());
}

const REGISTER: &[Corruption] = &[
    ("a value that nobody wrote", "read", |value| *value = json!(UNWRITTEN)),
    ("no value", "read", |value| *value = Json::Null),
    ("an older value", "read", |value| *value = json!(value.as_i64().map(|_| 1))),
];
const LOG: &[Corruption] = &[
    ("a missing entry", "read", |read| list(&mut read["values"], |ids| drop(ids.remove(0)))),
    ("a repeated entry", "read", |read| list(&mut read["values"], repeat_last)),
    ("another order", "read", |read| list(&mut read["values"], |ids| ids.reverse())),
    ("an entry that nobody wrote", "read", |read| {
        list(&mut read["values"], |ids| ids.push(json!("x")))
    }),
];
const VOLUME: &[Corruption] = &[
    ("a write that nobody sent", "read", |read| read["last"] = json!("x")),
    ("no write", "read", |read| read["last"] = Json::Null),
];
const LOCK: &[Corruption] = &[
    ("the same token again", "acquire", |grant| grant["token"] = json!(1)),
    ("tokens that decrease", "acquire", |grant| {
        grant["token"] = json!(UNWRITTEN - grant["token"].as_i64().unwrap())
    }),
];
const LISTS: &[Corruption] = &[
    ("a missing element", "txn", |steps| {
        reads(steps, |read| list(read, |all| drop(all.remove(0))))
    }),
    ("a repeated element", "txn", |steps| reads(steps, |read| list(read, repeat_last))),
    ("another order", "txn", |steps| reads(steps, |read| list(read, |all| all.reverse()))),
    ("an element that nobody wrote", "txn", |steps| {
        reads(steps, |read| list(read, |all| all.push(json!(UNWRITTEN))))
    }),
    ("an empty list", "txn", |steps| reads(steps, |read| *read = json!([]))),
];
const RANGES: &[Corruption] = &[
    ("a missing row", "txn", |steps| ranges(steps, |rows| list(rows, |all| drop(all.remove(0))))),
    ("an element that nobody wrote", "txn", |steps| {
        ranges(steps, |rows| list(rows, |all| all[0][1] = json!([UNWRITTEN])))
    }),
    ("no rows", "txn", |steps| ranges(steps, |rows| *rows = json!([]))),
];
const REGISTERS: &[Corruption] = &[
    ("a value that nobody wrote", "txn", |steps| reads(steps, |read| *read = json!(UNWRITTEN))),
    ("no value", "txn", |steps| reads(steps, |read| *read = Json::Null)),
];
const BANK: &[Corruption] = &[
    ("a wrong total", "read", |balances| balances[0] = json!(UNWRITTEN)),
    ("no balance", "read", |balances| balances[0] = Json::Null),
];
const SET: &[Corruption] = &[
    ("a missing element", "read", |set| list(set, |all| drop(all.remove(0)))),
    ("a repeated element", "read", |set| list(set, repeat_last)),
    ("an element that nobody added", "read", |set| list(set, |all| all.push(json!(UNWRITTEN)))),
];
const QUEUE: &[Corruption] = &[
    ("an element that nobody enqueued", "dequeue", |element| {
        *element = json!(element.as_i64().map(|_| UNWRITTEN))
    }),
    ("no element", "dequeue", |element| *element = Json::Null),
];
const COUNTER: &[Corruption] = &[
    ("too much", "read", |sum| *sum = json!(UNWRITTEN)),
    ("too little", "read", |sum| *sum = json!(0)),
];
const WATCH: &[Corruption] = &[
    ("a missing event", "watch", |poll| list(&mut poll["events"], |events| drop(events.remove(0)))),
    ("a repeated event", "watch", |poll| list(&mut poll["events"], repeat_last)),
    ("another order", "watch", |poll| list(&mut poll["events"], |events| events.reverse())),
    ("a value that nobody wrote", "watch", |poll| {
        list(&mut poll["events"], |events| events[0][1] = json!(UNWRITTEN))
    }),
];
const STREAM: &[Corruption] = &[
    ("a missing record", "read", |read| list(&mut read[1]["values"], |all| drop(all.remove(0)))),
    ("a repeated record", "read", |read| list(&mut read[1]["values"], repeat_last)),
    ("another order", "read", |read| list(&mut read[1]["values"], |all| all.reverse())),
    ("another offset", "read", |read| list(&mut read[1]["values"], |all| all[0][0] = json!(-1))),
    ("a record that nobody sent", "read", |read| {
        list(&mut read[1]["values"], |all| all.push(json!([UNWRITTEN, UNWRITTEN])))
    }),
];

const CORRUPTIONS: [(&str, &[Corruption]); 17] = [
    ("register", REGISTER),
    ("overwrite", REGISTER),
    ("failover-log", LOG),
    ("lease-reads", LOG),
    ("fenced-register", VOLUME),
    ("lock", LOCK),
    ("list-append", LISTS),
    ("replica-reads", LISTS),
    ("predicates", RANGES),
    ("rw-register", REGISTERS),
    ("bank", BANK),
    ("set", SET),
    ("queue", QUEUE),
    ("counter", COUNTER),
    ("watch", WATCH),
    ("stream", STREAM),
    ("stream-txn", STREAM),
];
/// The replies of these are wrong only by their time or by the store's log. The oracles of their checkers vary both.
const WITHOUT_DATA: [&str; 2] = ["external-calls", "lease-expiry"];

/// Alters the replies from the middle of the main phase on.
fn corrupt(correct: &[Op], is_keyed: bool, (_, function, alter): &Corruption) -> Vec<Op> {
    let mut ops = correct.to_vec();
    let later = ops.iter_mut().skip((correct.len() - final_phase(correct).len()) / 2);
    for reply in later.filter(|op| op.kind == OpType::Ok && *op.f == **function) {
        let mut value = json!(reply.value);
        alter(if is_keyed { &mut value[1] } else { &mut value });
        reply.value = value.into();
    }
    ops
}

#[tokio::test(flavor = "multi_thread")]
async fn every_wrong_reply_breaks_a_guarantee_that_its_workload_can_also_show_to_hold() {
    let listed =
        BTreeSet::from_iter(CORRUPTIONS.map(|(name, _)| name).into_iter().chain(WITHOUT_DATA));
    assert_eq!(listed, workloads().iter().map(|workload| workload.name()).collect());
    let mut misses = Vec::new();
    for (name, corruptions) in CORRUPTIONS {
        let workload = workload(name).unwrap();
        let tested = workload.guarantees(&Guarantees::default());
        let mut client = python(REFERENCE).await;
        // It takes many operations until a lock has changed hands several times.
        let correct =
            run(name, if name == "lock" { 6000 } else { 600 }, |op| invoke(&mut *client, op));
        assert_eq!(check(name, &correct, &[]).verdict, Verdict::Valid, "{name}");
        for corruption in corruptions {
            let wrong = corrupt(&correct, workload.keyed(), corruption);
            // No loss and no lag makes up a value.
            for waiver in ["durability=false", "linearizable_reads=false"] {
                if corruption.0.contains("nobody")
                    && check(name, &wrong, &[waiver]).verdict != Verdict::Invalid
                {
                    misses.push(format!("{name} with {} under {waiver}", corruption.0));
                }
            }
            let analysis = check(name, &wrong, &[]);
            let mut kinds = analysis.anomalies.iter().map(|anomaly| &anomaly.kind);
            let has_row =
                kinds.all(|kind| kind.guarantees().iter().any(|broken| tested.contains(broken)));
            if analysis.verdict != Verdict::Invalid || !has_row {
                misses.push(format!(
                    "{name} with {}: {}, {}",
                    corruption.0, analysis.verdict, analysis.summary
                ));
            }
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}
