//! The `set`, `queue` and `counter` workloads, each on a single object shared by all clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use deposed_checkers::{
    Checker, CounterBounds, Guarantee, Guarantees, Linearizable, ModelKind, QueueOrder, SetFull,
    TotalQueue,
};
use deposed_core::generator::from_fn;
use deposed_core::{
    Context, Generator, Generators, Invocation, Next, Thread, WorkloadOption, WorkloadOptions,
};
use deposed_history::{Op, OpType, Value};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::definition::{Definition, Sequence, read_percent};
use super::read_back::{Expected, ReadBack, with_read_back};

const SET_READS: WorkloadOption = read_percent(10);
const COUNTER_READS: WorkloadOption = read_percent(50);
const DEQUEUES: WorkloadOption =
    WorkloadOption { name: "dequeue-percent", about: "Percentage of dequeues", ..read_percent(50) };
const BACKLOG: WorkloadOption = WorkloadOption {
    name: "backlog",
    about: "Length of the queue below which dequeues are half as frequent",
    default: 300,
    range: (0, 1_000_000),
};

/// Beyond this size a set is read proportionally less often, so that the history grows linearly.
const SMALL_SET: usize = 200;
/// Up to this size it is read at least as often as it grows, which shows before any fault which nodes serve reads.
const NEW_SET: usize = 50;

pub(super) const SET: Definition = Definition {
    name: "set",
    about: "every element added to a set must appear in later reads",
    options: &[SET_READS],
    requires: &["set-add", "set-read"],
    properties: &[],
    generators: set,
    guarantees: |_| {
        vec![
            Guarantee::Durability,
            Guarantee::LinearizableReads,
            Guarantee::WritesOnce,
            Guarantee::Integrity,
        ]
    },
    checkers: |guarantees| vec![Box::new(SetFull::new(guarantees))],
};

pub(super) const QUEUE: Definition = Definition {
    name: "queue",
    about: "every enqueued element must be dequeued, and nothing else",
    options: &[DEQUEUES, BACKLOG],
    requires: &["enqueue", "dequeue"],
    properties: &[],
    generators: queue,
    guarantees: |settings| {
        // Most queues deliver at least once, so more is tested only on request.
        let declared = settings.writes_once.map(|_| Guarantee::WritesOnce);
        let ordered = settings.fifo.then_some(Guarantee::Fifo);
        let linearizable = is_linearizable(settings).then_some(Guarantee::Linearizability);
        [Some(Guarantee::Durability), declared, ordered, linearizable, Some(Guarantee::Integrity)]
            .into_iter()
            .flatten()
            .collect()
    },
    checkers: |guarantees| {
        let mut checkers: Vec<Box<dyn Checker>> = vec![Box::new(TotalQueue::new(guarantees))];
        if guarantees.fifo {
            checkers.push(Box::new(QueueOrder));
        }
        if is_linearizable(guarantees) {
            checkers.push(Box::new(Linearizable::from(ModelKind::FifoQueue).keyed(false)));
        }
        checkers
    },
};

pub(super) const COUNTER: Definition = Definition {
    name: "counter",
    about: "a counter must lie between the acknowledged and the attempted increments",
    options: &[COUNTER_READS],
    requires: &["counter-add", "counter-read"],
    properties: &[],
    generators: counter,
    guarantees: |_| vec![Guarantee::CounterBounds],
    checkers: |_| vec![Box::new(CounterBounds)],
};

/// Whether a queue is declared to return every element exactly once, oldest first.
fn is_linearizable(settings: &Guarantees) -> bool {
    settings.fifo && settings.writes_once == Some(true)
}

fn set(options: &WorkloadOptions) -> Generators {
    let reads = options.get(SET_READS);
    let elements = Sequence::default();
    let size = Arc::new(AtomicUsize::new(0));
    let added = |op: &Op| op.kind == OpType::Ok && &*op.f == "add";
    let known_size = Arc::clone(&size);
    let read = || Invocation::new("set-read", Value::Nil).recorded_as("read");
    let add = move || Invocation::new("set-add", (elements.next() + 1).into()).recorded_as("add");
    let main = from_fn(move |_, rng| {
        let size = known_size.load(Ordering::Relaxed);
        let percent = if size < NEW_SET && reads > 0 { reads.max(50) } else { reads };
        let is_read = rng.random_range(..100 * size.max(SMALL_SET)) < percent * SMALL_SET;
        Some(if is_read { read() } else { add() })
    })
    .inspect(move |event| _ = size.fetch_add(added(event).into(), Ordering::Relaxed));
    with_read_back(options, main, ReadBack::new(track_elements, move |_| read()))
}

fn queue(options: &WorkloadOptions) -> Generators {
    let elements = Sequence::default();
    let then_ack = options.supports.contains(Invocation::ACK);
    let dequeue = move || Invocation { then_ack, ..Invocation::new("dequeue", Value::Nil) };
    let enqueue = move || Invocation::new("enqueue", (elements.next() + 1).into());
    let mix = |dequeues_of_200: usize| {
        let enqueue = enqueue.clone();
        from_fn(move |_, rng| {
            Some(if rng.random_range(0..200) < dequeues_of_200 { dequeue() } else { enqueue() })
        })
    };
    let dequeues = options.get(DEQUEUES);
    let target = options.get(BACKLOG);
    let main = Backlog { filling: mix(dequeues), full: mix(2 * dequeues), length: 0, target };
    with_read_back(options, main, ReadBack::new(track_elements, move |_| dequeue()))
}

/// Chooses between two generators by the length of the queue. With as many dequeues as enqueues, a
/// queue is nearly empty most of the time, and has nothing to lose.
struct Backlog<G> {
    filling: G,
    full: G,
    /// An estimate, because elements may be lost or delivered twice.
    length: usize,
    target: usize,
}

impl<G: Generator> Generator for Backlog<G> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let mix = if self.length < self.target { &mut self.filling } else { &mut self.full };
        mix.next(cx, rng)
    }

    fn update(&mut self, _cx: &Context<'_>, _thread: Thread, event: &Op) {
        self.length = match (&*event.f, event.kind) {
            ("enqueue", OpType::Ok) => self.length + 1,
            ("dequeue", OpType::Ok) if event.value.is_nil() => 0,
            ("dequeue", OpType::Ok) => self.length.saturating_sub(1),
            _ => self.length,
        };
    }
}

fn counter(options: &WorkloadOptions) -> Generators {
    let reads = options.get(COUNTER_READS);
    let read = || Invocation::new("counter-read", Value::Nil).recorded_as("read");
    let add = |amount: i64| Invocation::new("counter-add", amount.into()).recorded_as("add");
    let main = from_fn(move |_, rng| {
        Some(if rng.random_range(0..100) < reads { read() } else { add(rng.random_range(1..=5)) })
    });
    let read_back = ReadBack {
        is_complete: |count, sum| sum.iter().all(|sum| sum.as_int() <= count.as_int()),
        ..ReadBack::new(track_sum, move |_| read())
    };
    with_read_back(options, main, read_back)
}

/// Expects the sum of the acknowledged increments, as the only element.
fn track_sum(expected: &mut Expected, event: &Op) {
    let elements = expected.entry(Value::Nil).or_default();
    if let ("add", OpType::Ok, Some(amount)) = (&*event.f, event.kind, event.value.as_int()) {
        let sum = elements.pop_first().and_then(|sum| sum.as_int()).unwrap_or(0);
        elements.insert((sum + amount).into());
    }
}

/// Expects every element that was acknowledged and not dequeued. An element is noted when it is
/// invoked, because its dequeue may complete before its enqueue does.
fn track_elements(expected: &mut Expected, event: &Op) {
    let elements = expected.entry(Value::Nil).or_default();
    match (&*event.f, event.kind) {
        ("add" | "enqueue", OpType::Invoke) => drop(elements.insert(event.value.clone())),
        ("add" | "enqueue", OpType::Fail | OpType::Info) | ("dequeue", OpType::Ok) => {
            elements.remove(&event.value);
        }
        _ => {}
    }
}
