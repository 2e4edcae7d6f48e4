//! Two producers of which one takes over the identity of the other, while that has a transaction open.
//!
//! ```text
//! former:     begin, and is suspended ......................... end: must be refused
//! successor:                           begin under that name, end
//! ```
//!
//! In every other round, the former producer wakes before its successor has committed. The two also swap roles.

use std::collections::BTreeMap;

use deposed_core::{Invocation, Thread, WITHHELD};
use deposed_history::{Op, OpType, Value};
use rand_chacha::ChaCha8Rng;

use super::requests::{self, Requests};
use crate::workload::definition::MS;

/// The pause between two rounds. Consumers wait while a transaction is open, and catch up meanwhile.
const PAUSE_NS: u64 = 500 * MS;

const FORMER: usize = 0;
const SUCCESSOR: usize = 1;

pub(super) struct ReplacedProducers {
    threads: [Thread; 2],
    round: usize,
    /// The number of operations of this round that are over. The first two are a `begin`.
    step: usize,
    producer: Value,
    /// The request of the last `begin` of each thread.
    begun: BTreeMap<Thread, Value>,
}

impl ReplacedProducers {
    pub(super) const fn new(threads: [Thread; 2]) -> Self {
        Self { threads, round: 0, step: 0, producer: Value::Nil, begun: BTreeMap::new() }
    }

    pub(super) fn has(&self, thread: Thread) -> bool {
        self.threads.contains(&thread)
    }

    /// Returns whether a thread is one of the two, and it is the other's turn.
    pub(super) fn must_wait(&self, thread: Thread) -> bool {
        self.has(thread) && thread != self.next_thread()
    }

    pub(super) fn next_thread(&self) -> Thread {
        let roles = if self.round.is_multiple_of(2) {
            [FORMER, SUCCESSOR, SUCCESSOR, FORMER]
        } else {
            [FORMER, SUCCESSOR, FORMER, SUCCESSOR]
        };
        self.threads[(roles[self.step] + self.round / 2) % 2]
    }

    pub(super) fn invoke(&mut self, requests: &Requests, rng: &mut ChaCha8Rng) -> Invocation {
        if self.step == 0 {
            self.producer = requests.new_producer();
        }
        if self.step >= 2 {
            return requests::end(self.begun[&self.next_thread()].clone());
        }
        let begin = requests::begin(self.producer.clone(), requests.some_sends(rng));
        self.begun.insert(self.next_thread(), begin.value.clone());
        Invocation { then_suspend: self.step == 0, ..begin }
    }

    /// Handles a completion, and returns the time until the next operation.
    pub(super) fn complete(&mut self, event: &Op) -> u64 {
        if event.error.as_str() == Some(WITHHELD) {
            return PAUSE_NS;
        }
        let has_failed_to_begin = self.step < 2 && event.kind != OpType::Ok;
        self.step += 1;
        if self.step < 4 && !has_failed_to_begin {
            return 0;
        }
        self.step = 0;
        self.round += 1;
        PAUSE_NS
    }
}
