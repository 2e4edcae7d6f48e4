//! Tests of the workloads, through the stdio protocol and the reference client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::Verdict;
use deposed_core::{Client, ClientError, Generator, WorkloadOptions};
use deposed_history::{Op, OpType, Value};
use deposed_workloads::client::{ClientSource, exercise};
use deposed_workloads::{PYTHON_CLIENT, workload, workloads};
use serde_json::json;

use crate::simulator::{Reply, Simulation, simulate};
use crate::support::{check, connect, invoke, run, run_on_nodes, spec};

pub(crate) const REFERENCE: &str = include_str!("../../examples/client.py");

pub(crate) async fn python(source: &str) -> Box<dyn Client> {
    let source =
        source.replace("from deposed_client import Fail, Ok, Session, classified", PYTHON_CLIENT);
    let argv = ["python3", "-c", source.as_str()].map(String::from).into();
    let source = ClientSource::Program { argv, dir: None, on_node: Vec::new(), log: String::new() };
    connect(&spec(source)).await.unwrap()
}

async fn run_program(name: &str, source: &str) -> Vec<Op> {
    let mut client = python(source).await;
    // A lock is released only after its holder's suspension, which lasts for several leases.
    run(name, if name == "lock" { 3000 } else { 600 }, |op| invoke(&mut *client, op))
}

/// Returns the number of functions in a workload's history.
fn function_count(name: &str) -> usize {
    let required = workload(name).unwrap().requires().len();
    match name {
        "lock" | "overwrite" | "register" | "watch" => required + 1,
        "predicates" | "replica-reads" | "stream-txn" => required - 1,
        _ => required,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_workload_passes_a_correct_store_and_fails_a_buggy_one() {
    for (name, correct, buggy) in [
        ("register", "if registers.get(key) != old", "if False"),
        ("overwrite", "registers[key] = new", "registers[key] = new and new + '0'"),
        ("failover-log", "lists[key].append(id)", "id == 'a77' or lists[key].append(id)"),
        ("lease-reads", "lists[key].append(id)", "lists[key] = [id]"),
        ("fenced-register", "token or 0, id", "0, 'w1'"),
        ("lock", "if lock in holders", "if False"),
        ("list-append", "lists[key].append(element)", "lists[key].insert(0, element)"),
        ("rw-register", "registers[key] = value", "registers.setdefault(key, value)"),
        ("bank", "source: -amount, ", ""),
        ("set", "lists[\"set\"].append", "element == 77 or lists[\"set\"].append"),
        ("queue", "lists[\"queue\"].append", "element == 77 or lists[\"queue\"].append"),
        ("counter", "+= amount", "+= 2 * amount"),
        ("watch", "if e[0] > after", "if e[0] > after and e[1] != 77"),
        ("stream", "numbers[partition] = last + 1", "numbers[partition] = last + 2"),
        ("stream-txn", "if any(first < numbers[partition]", "if any(False"),
        (
            "stream-txn",
            "if open_txns.get(producer) != sends:",
            "if not open_txns.setdefault(producer, sends) and sends:",
        ),
    ] {
        let ops = run_program(name, REFERENCE).await;
        let analysis = check(name, &ops, &[]);
        assert_eq!(analysis.verdict, Verdict::Valid, "{name}: {analysis:?}");
        let succeeded: BTreeSet<_> =
            ops.iter().filter(|op| op.kind == OpType::Ok).map(|op| &op.f).collect();
        assert_eq!(succeeded.len(), function_count(name), "{name}: {succeeded:?}");

        let ops = run_program(name, &REFERENCE.replace(correct, buggy)).await;
        assert_eq!(check(name, &ops, &[]).verdict, Verdict::Invalid, "{name}");
        if name == "bank" {
            let verdict = |level| check(name, &ops, &[level]).verdict;
            assert_eq!(verdict("consistency=snapshot-isolation"), Verdict::Invalid);
            assert_eq!(verdict("consistency=read-committed"), Verdict::Valid);
        }
    }
}

#[tokio::test]
async fn the_conformance_check_covers_every_operation_and_explains_mismatches() {
    let required = workloads().into_iter().flat_map(|workload| workload.requires());
    let all = required.chain(["cas".into()]).collect();
    let buggy = REFERENCE.replace("+= amount", "+= 1");
    let results =
        exercise(&mut *python(&buggy).await, &all, Duration::from_secs(5), 0, |_, _| {}).await;
    assert_eq!(all, results.iter().map(|(name, _)| name.to_string()).collect());
    let failures: Vec<_> = results
        .into_iter()
        .filter_map(|(name, result)| Some((name, result.err()?.to_string())))
        .collect();
    let expected = "null returned 1, but the store should hold 2";
    assert_eq!(failures, [("counter-read", expected.into())]);
}

#[test]
fn a_queue_keeps_a_backlog_and_is_held_to_order_only_if_that_is_declared() {
    for (is_fifo, expected) in [(true, Verdict::Valid), (false, Verdict::Invalid)] {
        let mut queue = std::collections::VecDeque::new();
        let mut longest = 0;
        let ops = run_on_nodes("queue", 1000, |op, _| {
            if &*op.name == "enqueue" {
                queue.push_back(op.value.clone());
                longest = longest.max(queue.len());
                return Ok(op.value.clone());
            }
            Ok(if is_fifo { queue.pop_front() } else { queue.pop_back() }.unwrap_or_default())
        });
        assert!(longest >= 300, "{longest}");
        assert_eq!(check("queue", &ops, &[]).verdict, Verdict::Valid);
        assert_eq!(check("queue", &ops, &["fifo=true"]).verdict, expected);
        assert_eq!(check("queue", &ops, &["fifo=true", "writes_once=true"]).verdict, expected);
    }
}

#[test]
fn lost_transactions_are_found_at_any_level_and_lag_is_not_loss() {
    const COUNT: usize = 40;
    for name in ["list-append", "rw-register"] {
        // After the main phase, the store is empty for this many seconds.
        for empty_s in [0.0, 3.0, f64::MAX] {
            let mut data = BTreeMap::<Value, Vec<Value>>::new();
            let mut writers = 0;
            let ops = run_on_nodes(name, COUNT, |op, request| {
                let reads = op.value.as_list().unwrap()[0].as_list().unwrap()[2].is_nil();
                if reads && request.final_s.is_some_and(|s| s < empty_s) {
                    return Ok(op.value.clone());
                }
                let before = data.clone();
                let steps = op.value.as_list().unwrap().iter().map(|step| {
                    let mut step = step.as_list().unwrap().to_vec();
                    match data.get(&step[1]) {
                        _ if !step[2].is_nil() => {
                            data.entry(step[1].clone()).or_default().push(step[2].clone())
                        }
                        Some(list) if name == "list-append" => step[2] = Value::List(list.clone()),
                        Some(list) => step[2] = list[list.len() - 1].clone(),
                        None => {}
                    }
                    Value::List(step)
                });
                let result = Value::List(steps.collect());
                writers += u64::from(data != before && request.final_s.is_none());
                Ok(result)
            });
            let analysis = check(name, &ops, &["consistency=serializable"]);
            let expected =
                if empty_s == f64::MAX { (Verdict::Invalid, writers) } else { (Verdict::Valid, 0) };
            assert_eq!(
                (analysis.verdict, analysis.anomaly_count),
                expected,
                "{name}: {analysis:?}"
            );
            let waived = check(name, &ops, &["consistency=serializable", "durability=false"]);
            assert_eq!(waived.verdict, Verdict::Valid);
        }
    }
}

#[test]
fn a_store_that_only_converges_may_lag_but_must_not_undo_a_delete() {
    // For this many seconds of the final phase, reads ignore deletes.
    for (lag_s, expected) in [(0.0, None), (5.0, None), (f64::MAX, Some("resurrected-value"))] {
        let [mut written, mut current] = [(); 2].map(|()| BTreeMap::<Value, Value>::new());
        let ops = run_on_nodes("overwrite", 300, |op, request| {
            let [key, value] = op.value.as_list().unwrap() else { panic!("{op:?}") };
            if &*op.f == "read" {
                let lags = request.final_s.is_none_or(|s| s < lag_s);
                let found = if lags { &written } else { &current }.get(key).cloned();
                return Ok(Value::pair(key.clone(), found));
            }
            current.insert(key.clone(), value.clone());
            if &*op.f == "write" {
                written.insert(key.clone(), value.clone());
            }
            Ok(op.value.clone())
        });
        let analysis = check("overwrite", &ops, &["linearizable_reads=false"]);
        assert_eq!(
            analysis.anomalies.first().map(|anomaly| anomaly.kind.as_str()),
            expected,
            "{lag_s}"
        );
        assert!(analysis.undecided.is_empty(), "{analysis:?}");
        assert_eq!(check("overwrite", &ops, &[]).verdict, Verdict::Invalid);
    }
}

#[test]
fn a_watch_from_an_old_revision_may_be_refused_but_must_have_no_gap() {
    // The store discards revisions in batches, and this many more than it admits.
    for (excess, verdict) in [(0, Verdict::Valid), (1, Verdict::Invalid)] {
        let mut log = Vec::new();
        let mut refusals = 0;
        let ops = run("watch", 2000, |op| {
            let [key, argument] = op.value.as_list().unwrap() else { panic!("{op:?}") };
            let Some(asked) = argument.get("after").and_then(Value::as_int) else {
                log.push(Value::pair(log.len() as i64 + 1, argument.clone()));
                return Ok(op.value.clone());
            };
            let gone = log.len().saturating_sub(100) / 100 * 100;
            let after = gone.max(asked as usize);
            let first = if gone > 0 { after.max(gone + excess) } else { after };
            let events = if after > asked as usize { &[] } else { &log[first.min(log.len())..] };
            refusals += usize::from(after > asked as usize);
            Ok(Value::pair(key.clone(), json!({ "after": after, "events": events })))
        });
        assert!(refusals > 0);
        assert_eq!(check("watch", &ops, &[]).verdict, verdict, "{excess}");
    }
}

#[test]
fn watchers_keep_their_subscriptions_while_other_watches_start_ahead() {
    // The store starts a watch of the future at its present revision, or stops serving one watcher.
    for (defect, verdict) in
        [("", Verdict::Valid), ("starts early", Verdict::Invalid), ("dies", Verdict::Unknown)]
    {
        let mut log = Vec::new();
        let mut dead = None;
        let ops = run_on_nodes("watch", 2000, |op, request| {
            let [key, argument] = op.value.as_list().unwrap() else { panic!("{op:?}") };
            let Some(after) = argument.get("after").and_then(Value::as_int) else {
                log.push(Value::pair(log.len() as i64 + 1, argument.clone()));
                return Ok(op.value.clone());
            };
            if defect == "dies" && request.node == 1 && after > 100 {
                dead.get_or_insert(after);
            }
            let first = match after as usize {
                _ if request.node == 1 && dead == Some(after) => log.len(),
                ahead if ahead > log.len() && defect == "starts early" => log.len().max(1) - 1,
                after => after.min(log.len()),
            };
            Ok(Value::pair(key.clone(), json!({ "after": after, "events": &log[first..] })))
        });
        assert_eq!(check("watch", &ops, &[]).verdict, verdict, "{defect}");
    }
}

#[test]
fn replicas_may_be_stale_but_must_not_fork() {
    // The replicas lack the last transactions, or else only those on even keys.
    for (forks, verdict) in [(false, Verdict::Valid), (true, Verdict::Invalid)] {
        let mut log = Vec::<Vec<(i64, Value)>>::new();
        let ops = run_on_nodes("replica-reads", 600, |op, request| {
            let steps = op.value.as_list().unwrap().iter().map(|step| step.as_list().unwrap());
            let steps =
                Vec::from_iter(steps.map(|step| (step[1].as_int().unwrap(), step[2].clone())));
            if !steps[0].1.is_nil() {
                log.push(steps);
                return Ok(op.value.clone());
            }
            let lag = if &*op.name == "replica-txn" { 2 * request.node } else { 0 };
            let is_visible = |&(at, txn): &(usize, &Vec<(i64, Value)>)| {
                at + lag < log.len() || forks && txn.iter().all(|(key, _)| key % 2 == 1)
            };
            let read = |&(key, _): &(i64, Value)| {
                let visible = log.iter().enumerate().filter(is_visible).flat_map(|(_, txn)| txn);
                json!([
                    "r",
                    key,
                    Vec::from_iter(
                        visible.filter(|append| append.0 == key).map(|append| &append.1)
                    )
                ])
            };
            Ok(json!(Vec::from_iter(steps.iter().map(read))).into())
        });
        let analysis = check("replica-reads", &ops, &[]);
        assert_eq!(analysis.verdict, verdict, "{analysis:?}");
        assert_eq!(
            analysis.anomalies.iter().any(|anomaly| anomaly.kind == "G-nonadjacent-item"),
            forks
        );
    }
}

#[test]
fn a_replica_must_neither_go_back_in_time_nor_hide_own_writes_at_a_session_level() {
    use Verdict::{Invalid, Valid};
    // The replicas lack no transaction, the last five, or any number up to twenty.
    for (lag, is_monotonic, has_own_writes) in
        [(Some(0), Valid, Valid), (Some(5), Valid, Invalid), (None, Invalid, Invalid)]
    {
        let mut log = Vec::<Vec<Value>>::new();
        let mut reads = 0;
        let ops = run("replica-reads", 600, |op| {
            let steps = op.value.as_list().unwrap();
            let part = |step: &Value, index: usize| step.as_list().unwrap()[index].clone();
            if !part(&steps[0], 2).is_nil() {
                log.push(steps.to_vec());
                return Ok(op.value.clone());
            }
            reads += 1;
            let lag = lag.unwrap_or(reads * 7 % 20);
            let lag = if &*op.name == "replica-txn" { lag } else { 0 };
            let read = |step| {
                let visible = log[..log.len().saturating_sub(lag)].iter().flatten();
                let appends = visible.filter(|append| part(append, 1) == part(step, 1));
                json!(["r", part(step, 1), Vec::from_iter(appends.map(|append| part(append, 2)))])
            };
            Ok(json!(Vec::from_iter(steps.iter().map(read))).into())
        });
        for (level, verdict) in [
            ("monotonic-reads", is_monotonic),
            ("read-your-writes", has_own_writes),
            ("strong-session-snapshot-isolation", has_own_writes),
            ("strong-session-serializable", has_own_writes),
        ] {
            let analysis = check("replica-reads", &ops, &[&format!("consistency={level}")]);
            assert_eq!(analysis.verdict, verdict, "{analysis:?}");
        }
        assert_eq!(check("replica-reads", &ops, &[]).verdict, Verdict::Valid);
    }
}

#[test]
fn a_bank_that_keeps_nothing_is_not_valid() {
    for acknowledges in [true, false] {
        let ops = run("bank", 20, |op| match &*op.name {
            "bank-read" => Ok(json!(vec![0; 8]).into()),
            _ if acknowledges => Ok(op.value.clone()),
            _ => Err(ClientError::Definite("no primary".into())),
        });
        let analysis = check("bank", &ops, &[]);
        assert_eq!(analysis.verdict, Verdict::Unknown);
        // Without an acknowledged transfer it is untested, and not in doubt.
        assert_eq!(analysis.undecided[0].is_vacuous(), !acknowledges);
    }
}

#[test]
fn a_store_that_recovers_late_still_gets_time_to_catch_up() {
    let mut elements = Vec::new();
    // The store is down for 14 s, and then lags for 5 s.
    let ops = run_on_nodes("set", 20, |op, request| match request.final_s {
        Some(..14.0) => Err(ClientError::Definite("down".into())),
        _ if !op.value.is_nil() => {
            elements.extend(op.value.as_int());
            Ok(op.value.clone())
        }
        Some(..19.0) => Ok(json!([]).into()),
        _ => Ok(json!(elements).into()),
    });
    assert_eq!(check("set", &ops, &["linearizable_reads=false"]).verdict, Verdict::Valid);
}

pub(crate) fn final_phase(ops: &[Op]) -> &[Op] {
    &ops[ops.iter().position(|op| &*op.f == "final-phase").unwrap()..]
}

#[test]
fn final_reads_wait_for_a_bounded_time() {
    const EVER: f64 = f64::MAX;
    // For this many seconds, final reads on these nodes return nothing, or fail.
    for (lag_s, nodes, fail, verdict, seconds) in [
        (0.0, 0..3, false, Verdict::Valid, 0..1),
        (5.0, 0..3, false, Verdict::Valid, 5..8),
        (5.0, 0..3, true, Verdict::Valid, 5..8),
        (20.0, 2..3, false, Verdict::Valid, 20..23),
        (EVER, 0..3, false, Verdict::Invalid, 15..18),
        (EVER, 0..3, true, Verdict::Unknown, 30..33),
        // Divergence is not loss. The analysis of the run reports it.
        (EVER, 2..3, false, Verdict::Valid, 30..33),
    ] {
        let mut logs = BTreeMap::<Value, Vec<String>>::new();
        let ops = run_on_nodes("failover-log", 20, |op, request| {
            let [key, entry] = op.value.as_list().unwrap() else { panic!("{op:?}") };
            let ids = logs.entry(key.clone()).or_default();
            if let Some(id) = entry.get("id") {
                ids.push(id.as_str().unwrap().to_owned());
                return Ok(op.value.clone());
            }
            let lags = nodes.contains(&request.node) && request.final_s.is_some_and(|s| s < lag_s);
            match (lags, fail) {
                (false, _) => Ok(Value::pair(key.clone(), json!({ "values": ids }))),
                (true, false) => Ok(Value::pair(key.clone(), json!({ "values": [] }))),
                (true, true) => Err(ClientError::Definite("down".into())),
            }
        });
        let took = ops.last().unwrap().time / 1_000_000_000;
        assert!(seconds.contains(&took), "{lag_s} {nodes:?} {fail}: {took}");
        assert_eq!(check("failover-log", &ops, &["linearizable_reads=false"]).verdict, verdict);
    }
}

#[test]
fn answers_that_alternate_between_replicas_do_not_prolong_the_final_reads() {
    let mut reads = BTreeMap::new();
    let ops = run_on_nodes("set", 20, |op, request| {
        if &*op.f != "read" {
            return Ok(op.value.clone());
        }
        let count = reads.entry(request.node).or_insert(0);
        *count += 1;
        Ok(json!([request.node * 2 + *count % 2]).into())
    });
    let took = ops.last().unwrap().time / 1_000_000_000;
    assert!(took < 40, "{took}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_final_reads_go_through_every_node_without_waiting() {
    for workload in workloads().iter().filter(|workload| workload.name() != "watch") {
        let name = workload.name();
        let mut client = python(REFERENCE).await;
        // In the second run only n1 serves, like the primary of an active/standby pair.
        for serving in [3, 1] {
            let ops = run_on_nodes(name, 100, |op, request| match request.node < serving {
                true => invoke(&mut *client, op),
                false => Err(ClientError::Definite("standby".into())),
            });
            let finals = final_phase(&ops);
            let ok = || finals.iter().filter(|op| op.kind == OpType::Ok);
            let nodes: BTreeSet<_> = ok().map(|op| op.process.client_id().unwrap().0 % 3).collect();
            let has_data = !matches!(name, "lock" | "external-calls");
            assert_eq!(nodes.len(), if has_data { serving } else { 0 }, "{name}");
            // Only the expiry of a last lease is waited for, and not for ever.
            let most_ms = if name == "lease-expiry" { 13_500 } else { 500 };
            let took_ms = (ops.last().unwrap().time - finals[0].time) / 1_000_000;
            assert!(took_ms < most_ms, "{name} {serving}: {took_ms} ms");
            client = python(REFERENCE).await;
        }
    }
}

#[test]
fn a_loss_on_the_key_in_use_is_not_hidden_by_further_writes() {
    let mut registers = BTreeMap::<Value, Value>::new();
    let mut reads = 0;
    let ops = run_on_nodes("register", 1500, |op, request| {
        let [key, argument] = op.value.as_list().unwrap() else { panic!("{op:?}") };
        let value = registers.entry(key.clone()).or_default();
        match (&*op.name, argument.as_list()) {
            ("read", _) => {
                reads += 1;
                // No replica lags, but now and then the key is forgotten.
                if reads % 30 == 0 && request.final_s.is_none() {
                    *value = Value::Nil;
                }
                return Ok(Value::pair(key.clone(), value.clone()));
            }
            (_, Some([old, _])) if old != value => return Err(ClientError::Precondition),
            (_, Some([_, new])) => *value = new.clone(),
            _ => *value = argument.clone(),
        }
        Ok(op.value.clone())
    });
    let analysis = check("register", &ops, &[]);
    let lost = analysis.figures.violations["lost-acked-write"].count;
    assert!(3 * lost > analysis.anomaly_count, "{}", analysis.summary);
}

#[test]
fn a_register_that_ends_with_an_overwritten_value_has_lost_a_write() {
    // For this many seconds, final reads return the first value that was committed to a key.
    for (lag_s, verdict) in [(5.0, Verdict::Valid), (f64::MAX, Verdict::Invalid)] {
        let [mut first, mut latest] = [(); 2].map(|()| BTreeMap::<Value, Value>::new());
        let ops = run_on_nodes("rw-register", 100, |op, request| {
            let steps = op.value.as_list().unwrap().iter().map(|step| {
                let mut step = step.as_list().unwrap().to_vec();
                let lags = request.final_s.is_some_and(|s| s < lag_s);
                let current = if lags { &first } else { &latest };
                match step[2] {
                    Value::Nil => step[2] = current.get(&step[1]).cloned().unwrap_or_default(),
                    _ => drop(latest.insert(step[1].clone(), step[2].clone())),
                }
                Value::List(step)
            });
            let result = Value::List(steps.collect());
            for (key, value) in &latest {
                first.entry(key.clone()).or_insert_with(|| value.clone());
            }
            Ok(result)
        });
        let analysis = check("rw-register", &ops, &["consistency=snapshot-isolation"]);
        assert_eq!((analysis.verdict, analysis.undecided.len()), (verdict, 0), "{analysis:?}");
    }
}

#[test]
fn refused_operations_do_not_use_up_a_key() {
    for (name, keys_in_use) in [("register", 1), ("failover-log", 1), ("list-append", 5)] {
        let ops = run(name, 1200, |_| Err(ClientError::Definite("connection refused".into())));
        let main = &ops[..ops.len() - final_phase(&ops).len()];
        let first = |op: &Op| op.value.as_list().unwrap()[0].clone();
        let key = |first: Value| first.as_list().map_or(first.clone(), |step| step[1].clone());
        let keys: BTreeSet<_> = main.iter().map(first).map(key).collect();
        assert_eq!(keys.len(), keys_in_use, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn register_has_a_reader_on_each_node_that_follows_the_writers() {
    let ops = run_program("register", REFERENCE).await;
    for thread in 3..6 {
        let own: Vec<_> = ops
            .iter()
            .filter(|op| op.process == deposed_history::Process::Client(thread))
            .collect();
        let keys: BTreeSet<_> = own.iter().map(|op| &op.value.as_list().unwrap()[0]).collect();
        assert!(own.iter().all(|op| &*op.f == "read") && keys.len() > 1, "{keys:?}");
    }
}

#[test]
fn waivers_permit_only_the_matching_counter_errors() {
    use Verdict::{Invalid, Valid};
    // The store reports `factor` times the sum in its first `wrong_reads` reads.
    for (factor, wrong_reads, verdicts) in [
        (0, 20, [Invalid, Valid, Valid]),
        (0, 1000, [Invalid, Invalid, Valid]),
        (2, 1000, [Invalid; 3]),
    ] {
        let mut sum = 0;
        let mut reads = 0;
        let ops = run("counter", 20, |op| {
            sum += op.value.as_int().unwrap_or(0);
            reads += usize::from(op.value.is_nil());
            let reported = if reads <= wrong_reads { factor * sum } else { sum };
            Ok(op.value.as_int().unwrap_or(reported).into())
        });
        let waivers = ["durability=true", "linearizable_reads=false", "durability=false"];
        assert_eq!(waivers.map(|waiver| check("counter", &ops, &[waiver]).verdict), verdicts);
    }
}

#[test]
fn a_suspended_holder_outlasts_a_lock_that_is_freed_long_after_its_lease() {
    // A lock is freed only after 50 requests for it, which takes longer than any timed suspension.
    let mut locks = BTreeMap::new();
    let mut written = BTreeMap::new();
    let mut token = 0;
    let mut stale = 0;
    run("lock", 3000, |op| {
        let [lock, argument] = op.value.as_list().unwrap() else { panic!("{op:?}") };
        let (holder, requests) = locks.entry(lock.clone()).or_insert((None, 0));
        let own = argument.get("token").and_then(Value::as_int);
        match &*op.f {
            "acquire" if holder.is_some() && *requests < 50 => {
                *requests += 1;
                return Err(ClientError::Definite(deposed_core::LOCKED.into()));
            }
            "acquire" => {
                token += 1;
                (*holder, *requests) = (Some(token), 0);
                return Ok(Value::pair(lock.clone(), json!({ "token": token, "lease_ms": 200 })));
            }
            "release" if own == *holder => *holder = None,
            "fenced-write" => {
                let newest = written.entry(lock.clone()).or_insert(own);
                stale += usize::from(own < *newest && argument.get("believed_valid").is_none());
                *newest = own.max(*newest);
            }
            _ => {}
        }
        Ok(op.value.clone())
    });
    assert!(stale > 3, "{stale}");
}

/// Simulates `lock` on three nodes, of which `victim` is suspended from 10 s to 20 s. The others
/// answer nothing for the first two of those seconds, and then extend every lease.
fn locks_under_a_pause(victim: usize, seed: u64, supports: &[&str]) -> Vec<Op> {
    const SECOND: u64 = 1_000_000_000;
    let supports = supports.iter().map(|&name| name.into()).collect();
    let options =
        WorkloadOptions { concurrency: 9, nodes: 3, supports, ..WorkloadOptions::default() };
    let mut main =
        workload("lock").unwrap().generators(&options).main.time_limit(Duration::from_secs(23));
    let mut locks = BTreeMap::<Value, (i64, u64)>::new();
    let mut tokens = 0;
    simulate(
        &mut main,
        Simulation { threads: 9, seed, ops_max: 100_000 },
        |op, (thread, now), _| {
            let reply = |ms, kind, value| Reply { after: Duration::from_millis(ms), kind, value };
            if (10..if thread % 3 == victim { 20 } else { 12 }).contains(&(now / SECOND)) {
                locks
                    .values_mut()
                    .filter(|_| now < 12 * SECOND)
                    .for_each(|lock| lock.1 = 14 * SECOND);
                return reply(500, OpType::Info, op.value.clone());
            }
            let [key, argument] = op.value.as_list().unwrap() else { panic!("{op:?}") };
            let (token, end) = locks.entry(key.clone()).or_default();
            let is_own = argument.get("token").and_then(Value::as_int) == Some(*token);
            match &*op.f {
                "acquire" if now >= *end => {
                    tokens += 1;
                    (*token, *end) = (tokens, now + SECOND);
                }
                "renew" if is_own && now < *end => *end = now + SECOND,
                "release" if is_own => *end = 0,
                "fenced-write" if is_own => return reply(5, OpType::Ok, op.value.clone()),
                _ => return reply(5, OpType::Fail, op.value.clone()),
            }
            reply(
                5,
                OpType::Ok,
                Value::pair(key.clone(), json!({ "token": token, "lease_ms": 1000 })),
            )
        },
    )
}

#[test]
fn whichever_node_is_paused_a_lock_is_kept_and_contended_throughout() {
    let mut stale_writes = 0;
    for (victim, seed) in (0..9).map(|seed| (seed % 3, seed as u64 + 1)) {
        let has_resource = seed <= 6;
        let supports: &[&str] = if has_resource { &["fenced-write"] } else { &[] };
        let ops = locks_under_a_pause(victim, seed, supports);
        assert_eq!(ops.iter().any(|op| &*op.f == "fenced-write"), has_resource);
        // The locks, with the tokens in the requests, of some operations that ended in one second.
        let seen = |second: u64, f: &str, kind| {
            let is_match =
                |op: &&Op| (op.time / 1_000_000_000, &*op.f, op.kind) == (second, f, kind);
            let pairs = ops.iter().filter(is_match).map(|op| op.value.as_list().unwrap());
            BTreeSet::from_iter(pairs.map(|pair| (pair[0].clone(), pair[1].get("token").cloned())))
        };
        let is_kept = |held: &(Value, Option<Value>)| {
            (13..22).all(|second| {
                seen(second, "renew", OpType::Ok).contains(held)
                    && seen(second, "acquire", OpType::Fail).contains(&(held.0.clone(), None))
            })
        };
        assert!(seen(9, "renew", OpType::Ok).iter().any(is_kept), "{victim} {seed}");
        let rejected = seen(20, "fenced-write", OpType::Fail);
        stale_writes += rejected.intersection(&seen(9, "renew", OpType::Ok)).count();
    }
    assert!(stale_writes > 0, "a holder on the paused node writes with its old token");
}

#[test]
fn a_key_that_is_gone_is_still_read_once_after_the_end_of_its_lease() {
    let ops = run("lease-expiry", 600, |op| Ok(op.value.clone()));
    let key = |op: &Op| op.value.as_list().map(|pair| pair[0].clone());
    let of_key = Vec::from_iter(ops.iter().filter(|op| key(op) == key(&ops[0])));
    let [_, granted, .., last_read, _] = of_key[..] else { panic!("{of_key:?}") };
    assert!(last_read.time > granted.time + 3_000_000_000, "{granted:?} {last_read:?}");
}

#[test]
fn lease_expiry_finds_early_and_late_expiry() {
    // A key is read every 400 ms from halfway through its lease.
    use Verdict::{Invalid, Valid};
    for (reads, verdict) in [(0, Invalid), (2, Invalid), (5, Valid), (30, Invalid)] {
        let mut counts = BTreeMap::new();
        let ops = run("lease-expiry", 600, |op| {
            let key = &op.value.as_list().unwrap()[0];
            let count = *counts.entry(key.clone()).and_modify(|count| *count += 1).or_insert(0);
            Ok(if (1..=reads).contains(&count) {
                Value::pair(key.clone(), 1)
            } else {
                op.value.clone()
            })
        });
        assert_eq!(check("lease-expiry", &ops, &[]).verdict, verdict, "{reads}");
    }
}

#[test]
fn options_are_validated_and_documented() {
    let document = include_str!("../../../harness/docs/workloads.md");
    for workload in workloads() {
        let heading = format!("{}\n", workload.name());
        let section = document.split("### ").find(|text| text.starts_with(&heading)).unwrap();
        let resolve = |name: &str, value| {
            WorkloadOptions::resolve(&*workload, 1, 1, &[(name.into(), value)].into())
        };
        assert!(resolve("typo", 1).unwrap_err().to_string().contains("no option `typo`"));
        for option in workload.options() {
            assert!(
                section.contains(&format!("`{}={}`", option.name, option.default)),
                "{option:?}"
            );
            assert!(resolve(option.name, option.range.1 + 1).is_err());
            workload.generators(&resolve(option.name, option.range.0).unwrap());
        }
        assert!(workload.requires().iter().all(|name| section.contains(&format!("`{name}`"))));
    }
}

#[test]
fn register_uses_cas_only_if_the_client_has_it() {
    for supports in [&[][..], &["cas"]] {
        let supports = supports.iter().map(|&name| name.into()).collect();
        let options =
            WorkloadOptions { concurrency: 6, nodes: 3, supports, ..WorkloadOptions::default() };
        let mut main = workload("register").unwrap().generators(&options).main;
        let ops =
            simulate(&mut main, Simulation { threads: 6, seed: 1, ops_max: 500 }, |op, _, _| {
                Reply { after: Duration::from_millis(1), kind: OpType::Ok, value: op.value.clone() }
            });
        assert_eq!(ops.iter().any(|op| &*op.f == "cas"), !options.supports.is_empty());
    }
}
