//! The `failover-log` and `lease-reads` workloads: appends through the primary, and whole-log reads.
//!
//! `failover-log` has long logs that are rarely read, and looks for lost writes. `lease-reads` has
//! short logs and looks for stale reads; most of its clients only read, so that appends blocked on a
//! deposed primary do not stop the reads.

use deposed_checkers::{Fencing, Guarantee};
use deposed_core::generator::{from_fn, independent, reserve};
use deposed_core::{Generator, Generators, Invocation, WorkloadOption, WorkloadOptions};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use serde_json::json;

use super::definition::Property::{Keyed, NumbersKeys, TestsFailover};
use super::definition::{
    Definition, Sequence, key_and_payload, numbered_keys, ops_per_key, read, read_percent,
};
use super::final_phase::{Expected, ReadBack, with_final_phase};
use crate::client::LOG_PREFIX;

const LONG: WorkloadOption = ops_per_key(500);
const SHORT: WorkloadOption = ops_per_key(60);
const READS: WorkloadOption = read_percent(3);

pub(super) const FAILOVER_LOG: Definition = Definition {
    name: "failover-log",
    about: "acknowledged appends must survive a failover",
    options: &[LONG, READS],
    requires: &["append", "read"],
    properties: &[Keyed, NumbersKeys, TestsFailover],
    generators: |o| generators(o, o.concurrency, o.get(LONG), o.get(READS)),
    guarantees: |_| {
        vec![
            Guarantee::Durability,
            Guarantee::LinearizableReads,
            Guarantee::WritesOnce,
            Guarantee::OneLeader,
        ]
    },
    checkers: |guarantees| vec![Box::new(Fencing::new(guarantees))],
};

pub(super) const LEASE_READS: Definition = Definition {
    name: "lease-reads",
    about: "reads on every node must stay fresh across a failover",
    options: &[SHORT],
    generators: |o| generators(o, o.concurrency.div_ceil(3), o.get(SHORT), 0),
    ..FAILOVER_LOG
};

fn generators(
    options: &WorkloadOptions,
    writers: usize,
    ops_per_log: usize,
    reads: usize,
) -> Generators {
    let ids = Sequence::default();
    let entry = move || {
        let n = ids.next();
        Value::from(json!({ "id": format!("a{n}"), "value": n }))
    };
    let (final_entry, mut logs) = (entry.clone(), numbered_keys("log-final-", options.first_key));
    let script = move |done: &[Op]| match done {
        [] => Some(Invocation::new("append", Value::pair(logs.next()?, final_entry()))),
        _ => None,
    };
    // All threads share one log, so that the clients of all nodes meet on it.
    let main = independent(
        options.concurrency.max(1),
        numbered_keys(LOG_PREFIX, options.first_key),
        move |_| {
            let entry = entry.clone();
            let appends = from_fn(move |_, rng| {
                if rng.random_range(0..100) < reads {
                    return Some(Invocation::new("read", Value::Nil));
                }
                Some(Invocation::new("append", entry()))
            });
            let reads = from_fn(|_, _| Some(Invocation::new("read", Value::Nil)));
            reserve(vec![(writers, appends.boxed())], reads.boxed())
                .limit_unrefused(ops_per_log)
                .boxed()
        },
    );
    with_final_phase(options, main, script, Some(ReadBack::new(track_appends, read)))
}

/// Expects every append that did not fail or time out. The id is taken from the invocation, because
/// an acknowledgement need not repeat it.
fn track_appends(expected: &mut Expected, event: &Op) {
    let (key, payload) = key_and_payload(event);
    let ids = expected.entry(key.clone()).or_default();
    match (event.kind, payload.get("id")) {
        (OpType::Invoke, Some(id)) => drop(ids.insert(id.clone())),
        (OpType::Fail | OpType::Info, Some(id)) => drop(ids.remove(id)),
        _ => {}
    }
}
