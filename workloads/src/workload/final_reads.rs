//! Final reads: after recovery, read back every key that the main phase wrote.
//!
//! A read that lacks acknowledged elements is repeated for a bounded time, through other clients,
//! so that replication lag is not mistaken for data loss.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use deposed_core::{Context, Generator, Generators, Invocation, Next, Thread};
use deposed_history::{Op, OpType, Value};
use indexmap::IndexMap;
use rand_chacha::ChaCha8Rng;

use super::definition::{MS, key_and_payload};

/// The time for which missing elements are awaited, from the first successful read of their key.
pub(super) const MAX_LAG_NS: u64 = 10_000 * MS;
/// The time after which no read is repeated, from the start of the phase or its last progress.
const GIVE_UP_NS: u64 = 20_000 * MS;
const RETRY_NS: u64 = 500 * MS;
/// Keys without expected elements, such as registers, are read only if they are this recent.
pub(super) const RECENT_KEYS: usize = 1000;

/// The keys in order of first use, each with the elements that a final read should return.
pub(super) type Expected = IndexMap<Value, BTreeSet<Value>>;

/// Adds final reads to a main generator. `track` sees each event of the main phase and notes what
/// to expect; `read` builds the read of a key.
pub(super) fn with_final_reads(
    main: impl Generator + 'static,
    track: fn(&mut Expected, &Op),
    read: impl Fn(&Value) -> Invocation + Send + 'static,
) -> Generators {
    let expected = Arc::<Mutex<Expected>>::default();
    let final_reads = FinalReads {
        expected: expected.clone(),
        read: Box::new(read),
        give_up_at: None,
        waiting: VecDeque::new(),
        in_flight: BTreeMap::new(),
    };
    let main = main.inspect(move |event| track(&mut expected.lock().expect("not poisoned"), event));
    Generators { main: main.boxed(), final_reads: Some(final_reads.boxed()) }
}

/// Tracks the key of an event without expecting any elements.
pub(super) fn track_key(expected: &mut Expected, event: &Op) {
    expected.entry(key_and_payload(event).0.clone()).or_default();
}

/// Returns the value that a transaction of a single read has found.
fn transaction_read(result: &Value) -> Option<&Value> {
    result.as_list()?.first()?.as_list()?.get(2)
}

struct FinalReads {
    expected: Arc<Mutex<Expected>>,
    read: Box<dyn Fn(&Value) -> Invocation + Send>,
    give_up_at: Option<u64>,
    /// Ordered by due time.
    waiting: VecDeque<KeyRead>,
    in_flight: BTreeMap<Thread, KeyRead>,
}

#[derive(Default)]
struct KeyRead {
    key: Value,
    elements: BTreeSet<Value>,
    due: u64,
    first_ok: Option<u64>,
    /// Attempts rotate through the threads, and so through the nodes.
    next_thread: Thread,
}

impl Generator for FinalReads {
    fn next(&mut self, cx: &Context<'_>, _rng: &mut ChaCha8Rng) -> Next {
        if self.give_up_at.is_none() {
            self.give_up_at = Some(cx.time + GIVE_UP_NS);
            let expected = std::mem::take(&mut *self.expected.lock().expect("not poisoned"));
            self.waiting = (expected.into_iter().rev().enumerate())
                .filter(|(age, (_, elements))| *age < RECENT_KEYS || !elements.is_empty())
                .map(|(_, (key, elements))| KeyRead { key, elements, ..KeyRead::default() })
                .collect();
        }
        match self.waiting.front().map(|read| read.due) {
            None if self.in_flight.is_empty() => Next::Done,
            Some(due) if due <= cx.time => {
                let read = self.waiting.pop_front().expect("one is due");
                let thread =
                    *cx.free.iter().find(|&&t| t >= read.next_thread).unwrap_or(&cx.free[0]);
                let op = (self.read)(&read.key);
                self.in_flight.insert(thread, KeyRead { next_thread: thread + 1, ..read });
                Next::Op { op, thread }
            }
            until => Next::Pending { until },
        }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if event.kind == OpType::Invoke {
            return;
        }
        let Some(mut read) = self.in_flight.remove(&thread) else { return };
        if event.kind == OpType::Ok {
            let result = key_and_payload(event).1;
            if read.first_ok.is_none() {
                self.give_up_at = Some(cx.time + GIVE_UP_NS);
            }
            let result = match transaction_read(result) {
                // Any value of a register may have overwritten the expected ones.
                Some(Value::Int(_)) => return,
                list => list.unwrap_or(result),
            };
            // A queue is read by dequeuing until it is empty.
            if &*event.f == "dequeue" && !result.is_nil() {
                read.elements.remove(result);
                return self.waiting.push_front(KeyRead { first_ok: None, ..read });
            }
            let waited = cx.time - *read.first_ok.get_or_insert(cx.time);
            if waited >= MAX_LAG_NS || includes(result, &read.elements) {
                return;
            }
        }
        if Some(cx.time) < self.give_up_at {
            self.waiting.push_back(KeyRead { due: cx.time + RETRY_NS, ..read });
        }
    }
}

/// Whether a log or set contains all the expected elements, or a counter has reached its sum.
fn includes(result: &Value, expected: &BTreeSet<Value>) -> bool {
    if let Value::Int(_) = result {
        return expected.iter().all(|sum| sum <= result);
    }
    let seen = result.get("values").unwrap_or(result).as_list().unwrap_or_default();
    let seen: BTreeSet<&Value> = seen.iter().collect();
    expected.iter().all(|element| seen.contains(element))
}
