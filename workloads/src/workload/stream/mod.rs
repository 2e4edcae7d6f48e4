//! The `stream` and `stream-txn` workloads, on the partitions of one stream each.
//!
//! Each node has a [consumer](consumers), and the other clients produce. In `stream-txn` all of them use
//! transactions, and two take turns at [replacing each other](replaced_producers). The final phase sends one more
//! record to each partition, and then reads it from the start. A read that has this record must have all others.

mod consumers;
mod replaced_producers;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{Consistency, Guarantee, Stream};
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use self::consumers::Consumers;
use self::replaced_producers::ReplacedProducers;
use self::requests::{Requests, read, sent_records};
use super::definition::Property::{ThreeClientsPerNode, TwoClientsPerNode};
use super::definition::{Definition, MS, option};
use super::read_back::{Expected, ReadBack, with_read_back};

const SUSPENSION: WorkloadOption = option(
    "suspend-ms",
    12_000,
    1,
    "Longest suspension of a consumer, which should outlast its session",
);

/// The chance that a producer reads a whole partition instead, while the stream is short.
const READ_CHANCE: f64 = 0.05;
/// Beyond this many records a stream is read proportionally less often, so that the history grows linearly.
const SHORT_STREAM: f64 = 400.0;

const GUARANTEES: [Guarantee; 5] = [
    Guarantee::Durability,
    Guarantee::WritesOnce,
    Guarantee::LogOrder,
    Guarantee::Integrity,
    Guarantee::Delivery,
];

pub(super) const STREAM: Definition = Definition {
    name: "stream",
    about: "a group of consumers must get every record of some partitions, in order",
    options: &[SUSPENSION],
    requires: &["stream-send", "stream-poll", "stream-commit", "stream-read"],
    properties: &[TwoClientsPerNode],
    generators: |options| generators(options, Requests::plain()),
    guarantees: |_| GUARANTEES.into(),
    checkers: |_| vec![Box::new(Stream::default())],
};

pub(super) const STREAM_TXN: Definition = Definition {
    name: "stream-txn",
    about: "transactions on a stream take effect whole and once, and replaced clients cannot commit",
    options: &[SUSPENSION],
    requires: &["stream-txn", "stream-abort", "stream-begin", "stream-end", "stream-read"],
    properties: &[ThreeClientsPerNode],
    generators: |options| generators(options, Requests::transactional()),
    guarantees: |declared| {
        let mut guarantees = [&GUARANTEES[..], &[Guarantee::ZombieFencing]].concat();
        // Below read committed, no anomaly of isolation is looked for.
        if Stream::new(declared).consistency.implies(Consistency::ReadCommitted) {
            guarantees.push(Guarantee::Isolation);
        }
        guarantees
    },
    checkers: |guarantees| vec![Box::new(Stream::new(guarantees))],
};

fn generators(options: &WorkloadOptions, requests: Requests) -> Generators {
    let threads = options.concurrency;
    let has_pair = requests.is_transactional && threads >= 3;
    let most_consumers = if has_pair { threads - 2 } else { threads / 2 };
    let main = Load {
        consumer_count: options.nodes.min(most_consumers).max(1),
        consumers: Consumers::new(options.get(SUSPENSION) as u64 * MS),
        pair: has_pair.then(|| ReplacedProducers::new([threads - 2, threads - 1])),
        requests: requests.clone(),
        idle_until: BTreeMap::new(),
    };
    let read_back = ReadBack { is_complete: has_all_values, ..ReadBack::new(track_sends, read) };
    let is_paired = |thread| main.pair.as_ref().is_some_and(|pair| pair.has(thread));
    let isolated_threads =
        (0..threads).filter(|&thread| thread < main.consumer_count || is_paired(thread)).collect();
    Generators { isolated_threads, ..with_read_back(options, main, read_back) }
}

/// The main phase.
struct Load {
    requests: Requests,
    /// The threads below this number consume.
    consumer_count: usize,
    consumers: Consumers,
    pair: Option<ReplacedProducers>,
    /// In nanoseconds since the start of the run.
    idle_until: BTreeMap<Thread, u64>,
}

impl Load {
    fn produce(&self, rng: &mut ChaCha8Rng) -> Invocation {
        let length = (self.requests.sent_so_far() as f64).max(SHORT_STREAM);
        if rng.random_bool(READ_CHANCE * SHORT_STREAM / length) {
            return read(&self.requests.any_partition(rng));
        }
        self.requests.write(self.requests.some_sends(rng), rng)
    }
}

impl Generator for Load {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let idle_until = |thread: &Thread| self.idle_until.get(thread).copied().unwrap_or(0);
        let has_turn =
            |thread: &Thread| self.pair.as_ref().is_none_or(|pair| !pair.must_wait(*thread));
        let waiting = Vec::from_iter(cx.free.iter().copied().filter(has_turn));
        let ready = Vec::from_iter(waiting.iter().filter(|thread| idle_until(thread) <= cx.time));
        let Some(&&thread) = ready.choose(rng) else {
            return Next::Pending { until: waiting.iter().map(idle_until).min() };
        };
        let is_also_producer = cx.threads.len() == 1 && rng.random();
        let op = if let Some(pair) = self.pair.as_mut().filter(|pair| pair.has(thread)) {
            pair.invoke(&self.requests, rng)
        } else if thread < self.consumer_count && !is_also_producer {
            self.consumers.invoke(thread, cx, &self.requests, rng)
        } else {
            self.produce(rng)
        };
        Next::Op { op, thread }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if event.kind == OpType::Invoke {
            return;
        }
        if let Some(pair) = self.pair.as_mut().filter(|pair| pair.has(thread)) {
            let pause = pair.complete(event);
            self.idle_until.insert(pair.next_thread(), cx.time + pause);
        } else if thread < self.consumer_count {
            self.idle_until.insert(thread, cx.time + self.consumers.complete(thread, event));
        }
    }
}

/// Expects each acknowledged value in its partition.
fn track_sends(expected: &mut Expected, event: &Op) {
    if event.kind == OpType::Ok {
        for (partition, value) in sent_records(event) {
            expected.entry(partition.clone()).or_default().insert(value.clone());
        }
    }
}

fn has_all_values(records: &Value, expected: &BTreeSet<Value>) -> bool {
    let records = records.as_list().unwrap_or_default();
    let values = BTreeSet::from_iter(records.iter().filter_map(|record| record.as_list()?.last()));
    expected.iter().all(|value| values.contains(value))
}
