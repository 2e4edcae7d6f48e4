//! Tests of the workloads, through the stdio protocol and the reference client.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::Verdict;
use deposed_core::{Client, ClientError, WorkloadOptions};
use deposed_history::{Op, OpType, Value};
use deposed_workloads::client::{ClientSource, exercise};
use deposed_workloads::{workload, workloads};
use serde_json::json;

use crate::support::{check, connect, invoke, run, spec};

const REFERENCE: &str = include_str!("../../examples/client.py");

async fn python(source: &str) -> Box<dyn Client> {
    let argv = ["python3", "-c", source].map(String::from).into();
    let source = ClientSource::Program { argv, dir: None, on_node: Vec::new(), log: String::new() };
    connect(&spec(source)).await.unwrap()
}

async fn run_program(name: &str, source: &str) -> Vec<Op> {
    let mut client = python(source).await;
    run(name, 600, |op| invoke(&mut *client, op))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_workload_passes_a_correct_store_and_fails_a_buggy_one() {
    for (name, correct, buggy) in [
        ("register", "if registers.get(key) != old", "if False"),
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
    ] {
        let ops = run_program(name, REFERENCE).await;
        let analysis = check(name, &ops, &[]);
        assert_eq!(analysis.verdict, Verdict::Valid, "{name}: {analysis:?}");
        let succeeded: BTreeSet<_> =
            ops.iter().filter(|op| op.kind == OpType::Ok).map(|op| &op.f).collect();
        assert_eq!(succeeded.len(), workload(name).unwrap().requires().len(), "{name}");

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
    let all = workloads().iter().flat_map(|workload| workload.requires()).collect();
    let buggy = REFERENCE.replace("+= amount", "+= 1");
    let results = exercise(&mut *python(&buggy).await, &all).await;
    assert_eq!(all, results.iter().map(|(name, _)| name.to_string()).collect());
    let failures: Vec<_> = results.into_iter().filter(|(_, result)| result.is_err()).collect();
    let expected = "null returned 1, but the store should hold 2";
    assert_eq!(failures, [("counter-read", Err(expected.into()))]);
}

#[test]
fn lost_transactions_are_found_at_any_level_and_lag_is_not_loss() {
    const COUNT: usize = 40;
    for name in ["list-append", "rw-register"] {
        // After the main phase, the store is empty for this many reads.
        for empty_reads in [0, 30, usize::MAX] {
            let (mut data, mut served, mut writers) = (BTreeMap::<Value, Vec<Value>>::new(), 0, 0);
            let ops = run(name, COUNT, |op| {
                served += 1;
                if served > COUNT && served - COUNT <= empty_reads {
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
                writers += u64::from(data != before);
                Ok(result)
            });
            let analysis = check(name, &ops, &["consistency=serializable"]);
            let expected = if empty_reads == usize::MAX {
                (Verdict::Invalid, writers)
            } else {
                (Verdict::Valid, 0)
            };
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
fn a_bank_that_keeps_nothing_is_not_valid() {
    let ops = run("bank", 20, |op| {
        Ok(if &*op.name == "bank-read" { json!(vec![0; 8]).into() } else { op.value.clone() })
    });
    assert_eq!(check("bank", &ops, &[]).verdict, Verdict::Unknown);
}

#[test]
fn a_store_that_recovers_late_still_gets_time_to_catch_up() {
    let (mut elements, mut served) = (Vec::new(), 0);
    let ops = run("set", 20, |op| {
        served += 1;
        elements.extend(op.value.as_int());
        // Final reads fail for 18 s, and then lag for 5 s.
        match served {
            _ if !op.value.is_nil() => Ok(op.value.clone()),
            21..57 => Err(ClientError::Definite("down".into())),
            57..67 => Ok(json!([]).into()),
            _ => Ok(json!(elements).into()),
        }
    });
    assert_eq!(check("set", &ops, &["linearizable_reads=false"]).verdict, Verdict::Valid);
}

/// Runs `failover-log` on a store whose first `lagging` reads return nothing, or fail.
fn run_with_lag(mut lagging: usize, fail: bool) -> Vec<Op> {
    let mut ids = Vec::new();
    run("failover-log", 20, |op| {
        if let Some(id) = op.value.as_list().unwrap()[1].get("id") {
            ids.push(id.as_str().unwrap().to_owned());
            return Ok(op.value.clone());
        }
        lagging = lagging.saturating_sub(1);
        match (lagging, fail) {
            (0, _) => Ok(json!(["log-0", { "values": ids }]).into()),
            (_, false) => Ok(json!(["log-0", { "values": [] }]).into()),
            (_, true) => Err(ClientError::Definite("down".into())),
        }
    })
}

#[test]
fn final_reads_wait_for_a_bounded_time() {
    for (lagging, fail, verdict, seconds) in [
        (0, false, Verdict::Valid, 0..1),
        (12, false, Verdict::Valid, 4..7),
        (12, true, Verdict::Valid, 4..7),
        (usize::MAX, false, Verdict::Invalid, 10..11),
        (usize::MAX, true, Verdict::Unknown, 20..21),
    ] {
        let ops = run_with_lag(lagging, fail);
        assert!(seconds.contains(&(ops.last().unwrap().time / 1_000_000_000)), "{lagging} {fail}");
        assert_eq!(check("failover-log", &ops, &["linearizable_reads=false"]).verdict, verdict);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn register_has_a_reader_on_each_node_that_follows_the_writers() {
    let ops = run_program("register", REFERENCE).await;
    for thread in 3..6 {
        let own: Vec<_> = ops.iter().filter(|op| op.process.client() == Some(thread)).collect();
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
        let (mut sum, mut reads) = (0, 0);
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
fn a_suspended_holder_outlasts_its_lease() {
    let (mut token, mut suspended, mut late_writes) = (0, BTreeSet::new(), 0);
    run("lock", 600, |op| {
        let [lock, argument] = op.value.as_list().unwrap() else { panic!("{op:?}") };
        if &*op.f == "acquire" {
            token += 1;
            suspended.extend(op.then_suspend.then_some(Value::Int(token)));
            return Ok(Value::pair(lock.clone(), json!({ "token": token, "lease_ms": 500 })));
        }
        if suspended.remove(argument.get("token").unwrap()) && &*op.f == "fenced-write" {
            assert_eq!(argument.get("believed_valid"), None);
            late_writes += 1;
        }
        Ok(op.value.clone())
    });
    assert!(late_writes > 3, "{late_writes}");
}

#[test]
fn lease_expiry_finds_early_and_late_expiry() {
    // A key is read halfway through its lease, at its end, and then every 400 ms.
    for (reads, verdict) in [(0, Verdict::Invalid), (2, Verdict::Valid), (30, Verdict::Invalid)] {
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
        assert!(resolve("typo", 1).unwrap_err().contains("no option `typo`"));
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
