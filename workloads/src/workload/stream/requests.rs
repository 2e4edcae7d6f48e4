//! Builds the operations on one stream, and reads their replies.

use deposed_core::Invocation;
use deposed_history::{Op, Value};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::client::STREAM_PARTITIONS;
use crate::workload::definition::Sequence;

/// The most records of one transaction.
const SENDS_MAX: usize = 3;
/// The chance that a client aborts a transaction.
const ABORT_CHANCE: f64 = 0.1;

/// One stream, with the numbers that its records and producers have had.
#[derive(Clone)]
pub(super) struct Requests {
    stream: &'static str,
    pub(super) is_transactional: bool,
    values: Sequence,
    producers: Sequence,
}

impl Requests {
    pub(super) fn plain() -> Self {
        Self {
            stream: "events",
            is_transactional: false,
            values: Sequence::default(),
            producers: Sequence::default(),
        }
    }

    pub(super) fn transactional() -> Self {
        Self { stream: "orders", is_transactional: true, ..Self::plain() }
    }

    pub(super) fn sent_so_far(&self) -> i64 {
        self.values.peek()
    }

    pub(super) fn any_partition(&self, rng: &mut ChaCha8Rng) -> Value {
        format!("{}-{}", self.stream, rng.random_range(0..STREAM_PARTITIONS)).into()
    }

    /// Returns an identity that no producer has had.
    pub(super) fn new_producer(&self) -> Value {
        format!("{}-producer-{}", self.stream, self.producers.next()).into()
    }

    pub(super) fn send_step(&self, partition: Value) -> Value {
        Value::List(vec!["send".into(), partition, (self.values.next() + 1).into()])
    }

    /// Returns the sends of one operation. Only a transaction has several.
    pub(super) fn some_sends(&self, rng: &mut ChaCha8Rng) -> Vec<Value> {
        let count = if self.is_transactional { rng.random_range(1..=SENDS_MAX) } else { 1 };
        (0..count).map(|_| self.send_step(self.any_partition(rng))).collect()
    }

    pub(super) fn poll_step(&self) -> Value {
        Value::pair("poll", self.stream)
    }

    /// Returns the operation that performs some steps, or that is to abort them.
    pub(super) fn write(&self, steps: Vec<Value>, rng: &mut ChaCha8Rng) -> Invocation {
        if !self.is_transactional {
            operation("stream-send", "send", steps)
        } else if rng.random_bool(ABORT_CHANCE) {
            operation("stream-abort", "txn", steps)
        } else {
            operation("stream-txn", "txn", steps)
        }
    }
}

fn operation(name: &str, recorded: &str, value: impl Into<Value>) -> Invocation {
    Invocation::new(name, value.into()).recorded_as(recorded)
}

pub(super) fn poll(step: Value) -> Invocation {
    operation("stream-poll", "poll", vec![step])
}

pub(super) fn commit(steps: Vec<Value>) -> Invocation {
    operation("stream-commit", "commit", steps)
}

pub(super) fn begin(producer: Value, sends: Vec<Value>) -> Invocation {
    operation("stream-begin", "begin", Value::pair(producer, sends))
}

/// Returns the commit of the transaction that a `begin` with this request has left open.
pub(super) fn end(request: Value) -> Invocation {
    operation("stream-end", "end", request)
}

pub(super) fn read(partition: &Value) -> Invocation {
    operation("stream-read", "read", Value::pair(partition.clone(), Value::Nil))
}

/// Returns the steps of an event that have a name, each without it.
pub(super) fn steps<'a>(event: &'a Op, name: &'a str) -> impl Iterator<Item = &'a [Value]> {
    let all = event.value.as_list().unwrap_or_default().iter().filter_map(Value::as_list);
    all.filter_map(move |step| match step {
        [own, rest @ ..] if own.as_str() == Some(name) => Some(rest),
        _ => None,
    })
}

/// Returns the partition and the value of each send in the reply to a `send` or a `txn`.
pub(super) fn sent_records(reply: &Op) -> impl Iterator<Item = (&Value, &Value)> {
    steps(reply, "send").filter_map(|step| Some((step.first()?, step.get(1)?.as_list()?.last()?)))
}
