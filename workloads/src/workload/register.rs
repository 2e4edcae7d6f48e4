//! The `register` workload: read, write and compare-and-set on many independent keys.
//!
//! Each group of writers works on one key and then moves to a fresh one, which keeps every key's
//! history small enough to check. Each node also has a client that only reads. Without those, stale
//! reads go unseen: all clients of a partitioned node are soon blocked in a write.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use deposed_checkers::{Guarantee, Registers, Staleness};
use deposed_core::generator::{from_fn, independent, reserve};
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;

use super::definition::Property::{Keyed, NumbersKeys, RetiresKeys};
use super::definition::{
    Definition, key_and_payload, numbered_keys, ops_per_key, option, read, script_key,
};
use super::final_phase::{ReadBack, track_key, with_final_phase};

const WRITERS: WorkloadOption =
    option("clients-per-key", 5, 1, "Maximum number of writers that share a key");
const OPS_PER_KEY: WorkloadOption = ops_per_key(150);
const READERS: WorkloadOption = option("readers-per-node", 1, 0, "Read-only clients on each node");
const VALUES: WorkloadOption =
    option("values", 0, 0, "Distinct values to write; 0 makes every write unique");

pub(super) const REGISTER: Definition = Definition {
    name: "register",
    about: "reads, writes and compare-and-set must be linearizable",
    options: &[WRITERS, OPS_PER_KEY, READERS, VALUES],
    requires: &["read", "write", "cas"],
    properties: &[Keyed, NumbersKeys, RetiresKeys],
    generators,
    guarantees: |_| {
        vec![Guarantee::Durability, Guarantee::LinearizableReads, Guarantee::Linearizability]
    },
    checkers: |_| vec![Box::new(Registers), Box::new(Staleness { keyed: true })],
};

/// The key that each group of writers is using, by the group's first thread.
type ActiveKeys = Arc<Mutex<BTreeMap<Thread, Value>>>;

fn generators(options: &WorkloadOptions) -> Generators {
    // Threads are assigned to nodes in turn, so consecutive threads cover all nodes.
    let readers = (options.get(READERS) * options.nodes).min(options.concurrency / 2);
    let writers = (options.concurrency - readers).max(1);
    let group_size = writers.div_ceil(writers.div_ceil(options.get(WRITERS)));
    let (values, ops_per_key) = (options.get(VALUES) as i64, options.get(OPS_PER_KEY));
    let active = ActiveKeys::default();
    let writes = independent(group_size, numbered_keys("k", options.first_key), {
        let active = active.clone();
        move |key| {
            let (key, active) = (key.clone(), active.clone());
            Writers { key, active, values, written: 0, seen: None }
                .limit_unrefused(ops_per_key)
                .boxed()
        }
    });
    let first_key = Value::from(format!("k{}", options.first_key));
    let reads = from_fn(move |_, rng| {
        let active = active.lock().expect("not poisoned");
        Some(read(active.values().choose(rng).unwrap_or(&first_key)))
    });
    let mut keys = numbered_keys("k-final-", options.first_key);
    let script = move |done: &[Op]| {
        let key = script_key(done, &mut keys)?;
        match done.len() {
            0 => Some(Invocation::new("write", Value::pair(key, 1))),
            1 => Some(Invocation::new("cas", Value::pair(key, Value::pair(1, 2)))),
            _ => None,
        }
    };
    let main = reserve(vec![(writers, writes.boxed())], reads.boxed());
    with_final_phase(options, main, script, Some(ReadBack::new(track_key, read)))
}

/// The writers' operations on one key. [`independent`] adds the key to their values.
struct Writers {
    key: Value,
    active: ActiveKeys,
    values: i64,
    written: i64,
    /// The register's last known value, which gives a compare-and-set a chance to succeed.
    seen: Option<i64>,
}

impl Writers {
    fn new_value(&mut self, rng: &mut ChaCha8Rng) -> i64 {
        self.written += 1;
        if self.values == 0 { self.written } else { rng.random_range(0..self.values) }
    }
}

impl Generator for Writers {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        self.active.lock().expect("not poisoned").insert(cx.threads[0], self.key.clone());
        let op = match (rng.random_range(0..5), self.seen) {
            (0, _) => Invocation::new("read", Value::Nil),
            (1 | 2, Some(seen)) => Invocation::new("cas", Value::pair(seen, self.new_value(rng))),
            _ => Invocation::new("write", self.new_value(rng).into()),
        };
        Next::Op { op, thread: cx.free[rng.random_range(..cx.free.len())] }
    }

    fn update(&mut self, _cx: &Context<'_>, _thread: Thread, event: &Op) {
        if event.kind == OpType::Ok {
            let value = key_and_payload(event).1;
            let value = value.as_list().and_then(<[Value]>::last).unwrap_or(value);
            self.seen = value.as_int().or(self.seen);
        }
    }
}
