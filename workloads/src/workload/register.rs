//! The `register` workload: read, write and, if the client has it, compare-and-set on many independent keys.
//!
//! Each group of writers works on one key and then moves to a fresh one, which keeps every key's
//! history small enough to check. Each node also has a client that only reads. Without those, stale
//! reads go unseen: all clients of a partitioned node are soon blocked in a write.
//!
//! A key is also left as soon as a read returns a value that had been replaced. The final reads then
//! show whether that read was stale or a write was lost, which a further write would hide.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use deposed_checkers::Guarantee::{Durability, Integrity, Linearizability, LinearizableReads};
use deposed_checkers::{Registers, Staleness};
use deposed_core::generator::{from_fn, independent, reserve};
use deposed_core::{
    Context, Function, Generator, Generators, Invocation, Next, Thread, WorkloadOption,
    WorkloadOptions,
};
use deposed_history::{ClientId, Op, OpType, Value};
use rand::RngExt;
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;

use super::definition::Property::{Keyed, TwoClientsPerNode};
use super::definition::{Definition, key_and_payload, numbered_keys, ops_per_key, option, read};
use super::read_back::{ReadBack, with_read_back};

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
    requires: &["read", "write"],
    properties: &[Keyed, TwoClientsPerNode],
    generators,
    guarantees: |_| vec![Durability, LinearizableReads, Linearizability, Integrity],
    checkers: |_| vec![Box::new(Registers), Box::new(Staleness { keyed: true })],
};

/// The key that each group of writers is using, by the group's first thread.
type ActiveKeys = Arc<Mutex<BTreeMap<Thread, Value>>>;

/// The state of each key that is being written.
type Traces = Arc<Mutex<BTreeMap<Value, Trace>>>;

/// Notices a read of a value that an acknowledged write had replaced. Times count the key's events.
#[derive(Default)]
struct Trace {
    now: u64,
    /// For each value, when it was acknowledged. `None` until then.
    written: BTreeMap<i64, Option<u64>>,
    /// The latest invocation of a write that has been acknowledged.
    latest: u64,
    /// For each client's pending operation, its invocation and `latest` at that time.
    pending: BTreeMap<Option<ClientId>, (u64, u64)>,
    went_back: bool,
}

impl Trace {
    fn observe(&mut self, event: &Op) {
        self.now += 1;
        let payload = key_and_payload(event).1;
        let value = payload.as_list().and_then(<[Value]>::last).unwrap_or(payload).as_int();
        if event.kind == OpType::Invoke {
            self.pending.insert(event.process.client_id(), (self.now, self.latest));
            self.written.extend(value.map(|value| (value, None)));
            return;
        }
        let pending = self.pending.remove(&event.process.client_id());
        let Some((invoked, latest)) = pending.filter(|_| event.kind == OpType::Ok) else { return };
        if Function::named(&event.f) == Some(Function::Read) {
            let written = value.map_or(Some(0), |value| *self.written.get(&value)?);
            self.went_back |= written.is_some_and(|written| written < latest);
        } else {
            self.written.extend(value.map(|value| (value, Some(self.now))));
            self.latest = self.latest.max(invoked);
        }
    }
}

fn generators(options: &WorkloadOptions) -> Generators {
    // Threads are assigned to nodes in turn, so consecutive threads cover all nodes.
    let readers = (options.get(READERS) * options.nodes).min(options.concurrency / 2);
    let writers = (options.concurrency - readers).max(1);
    let group_size = writers.div_ceil(writers.div_ceil(options.get(WRITERS)));
    let values = options.get(VALUES) as i64;
    let ops_per_key = options.get(OPS_PER_KEY);
    let has_cas = options.supports.contains("cas");
    let active = ActiveKeys::default();
    let traces = Traces::default();
    let writes = independent(group_size, numbered_keys("k"), {
        let active = active.clone();
        let traces = traces.clone();
        move |key| {
            let key = key.clone();
            let active = active.clone();
            let traces = traces.clone();
            traces.lock().expect("not poisoned").insert(key.clone(), Trace::default());
            Writers { key, active, traces, has_cas, values, written: 0, seen: None }
                .limit_unrefused(ops_per_key)
                .boxed()
        }
    });
    let first_key = Value::from("k0");
    let reads = from_fn(move |_, rng| {
        let active = active.lock().expect("not poisoned");
        Some(read(active.values().choose(rng).unwrap_or(&first_key)))
    });
    let main = reserve(vec![(writers, writes.boxed())], reads.boxed()).inspect(move |event| {
        if let Some(trace) = traces.lock().expect("not poisoned").get_mut(key_and_payload(event).0)
        {
            trace.observe(event);
        }
    });
    with_read_back(options, main, ReadBack::of_registers(read))
}

/// The writers' operations on one key. [`independent`] adds the key to their values.
struct Writers {
    key: Value,
    active: ActiveKeys,
    traces: Traces,
    has_cas: bool,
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

impl Drop for Writers {
    fn drop(&mut self) {
        if let Ok(mut traces) = self.traces.lock() {
            traces.remove(&self.key);
        }
    }
}

impl Generator for Writers {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        if self.traces.lock().expect("not poisoned")[&self.key].went_back {
            return Next::Done;
        }
        self.active.lock().expect("not poisoned").insert(cx.threads[0], self.key.clone());
        let op = match (rng.random_range(0..5), self.seen) {
            (0, _) => Invocation::new("read", Value::Nil),
            (1 | 2, Some(seen)) if self.has_cas => {
                Invocation::new("cas", Value::pair(seen, self.new_value(rng)))
            }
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
