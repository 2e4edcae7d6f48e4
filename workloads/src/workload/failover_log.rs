//! The `failover-log` and `lease-reads` workloads: appends through the primary, and whole-log reads.
//!
//! `failover-log` has long logs that are rarely read, and looks for lost writes. `lease-reads` has
//! short logs and looks for stale reads; most of its clients only read, so that appends blocked on a
//! deposed primary do not stop the reads. On a sharded store, both use several logs at a time.

use std::iter::repeat_with;

use deposed_checkers::Guarantee::{
    Durability, Integrity, LinearizableReads, LogOrder, OneLeader, WritesOnce,
};
use deposed_checkers::{Fencing, LogContents};
use deposed_core::generator::{from_fn, independent, mix, reserve};
use deposed_core::{Generator, Generators, Invocation, WorkloadOption, WorkloadOptions};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use serde_json::json;

use super::definition::Property::{Keyed, TestsFailover};
use super::definition::{
    Definition, Sequence, key_and_payload, ops_per_key, option, read, read_percent,
};
use super::read_back::{Expected, ReadBack, with_read_back};
use crate::client::LOG_PREFIX;

const LONG: WorkloadOption = ops_per_key(500);
const SHORT: WorkloadOption = ops_per_key(60);
const READS: WorkloadOption = read_percent(3);
const LOGS: WorkloadOption = WorkloadOption {
    range: (0, 1000),
    ..option("logs", 0, 0, "Logs in use at a time; 0 for one, or for four per shard")
};

/// If keys are hashed, this many logs for each shard leave a given shard idle under 2% of the time.
const LOGS_PER_GROUP: usize = 4;

pub(super) const FAILOVER_LOG: Definition = Definition {
    name: "failover-log",
    about: "acknowledged appends must survive a failover",
    options: &[LONG, READS, LOGS],
    requires: &["append", "read"],
    properties: &[Keyed, TestsFailover],
    generators: |o| generators(o, o.concurrency, o.get(LONG), o.get(READS)),
    guarantees: |_| vec![Durability, LinearizableReads, WritesOnce, LogOrder, Integrity, OneLeader],
    checkers: |guarantees| vec![Box::new(Fencing::new(guarantees)), Box::new(LogContents)],
};

pub(super) const LEASE_READS: Definition = Definition {
    name: "lease-reads",
    about: "reads on every node must stay fresh across a failover",
    options: &[SHORT, LOGS],
    generators: |o| generators(o, o.concurrency.div_ceil(3), o.get(SHORT), 0),
    ..FAILOVER_LOG
};

fn generators(
    options: &WorkloadOptions,
    writers: usize,
    ops_per_log: usize,
    reads: usize,
) -> Generators {
    let ids = Sequence::starting_at(options.first_number);
    let entry = move || {
        let n = ids.next();
        Value::from(json!({ "id": format!("a{n}"), "value": n }))
    };
    let numbers = Sequence::starting_at(options.first_number);
    // All threads share each log, so that the clients of all nodes meet on it.
    let one_log_after_another = |_| {
        let entry = entry.clone();
        let numbers = numbers.clone();
        let keys = repeat_with(move || Value::from(format!("{LOG_PREFIX}{}", numbers.next())));
        let log = move |_: &Value| {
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
        };
        (1, independent(options.concurrency.max(1), keys, log).boxed())
    };
    let at_a_time = match options.get(LOGS) {
        0 => (options.groups * LOGS_PER_GROUP).max(1),
        chosen => chosen,
    };
    let main = mix((0..at_a_time).map(one_log_after_another).collect());
    with_read_back(options, main, ReadBack::new(track_appends, read))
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use deposed_core::Workload;

    use super::*;
    use crate::simulator::{Reply, Simulation, simulate};

    #[test]
    fn a_sharded_store_has_several_logs_in_use_at_a_time() {
        for (groups, expected) in [(0, 1), (3, 12)] {
            let options =
                WorkloadOptions { concurrency: 6, nodes: 3, groups, ..Default::default() };
            let mut main = FAILOVER_LOG.generators(&options).main;
            let simulation = Simulation { threads: 6, seed: 1, ops_max: 200 };
            let ops = simulate(&mut main, simulation, |op, _, _| Reply {
                after: Duration::from_millis(5),
                kind: OpType::Ok,
                value: op.value.clone(),
            });
            let logs = BTreeSet::from_iter(ops.iter().map(|op| key_and_payload(op).0));
            assert_eq!(logs.len(), expected);
        }
    }
}
