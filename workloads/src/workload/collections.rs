//! The `set`, `queue` and `counter` workloads, each on a single object shared by all clients.

use std::collections::BTreeMap;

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
/// The time that its elements may add to a read of a set, if that is to count as quick.
const QUICK_READ_NS: u64 = 250_000_000;
/// The time in which a set that is slow to read grows by as much as can be read quickly.
const SLOW_GROWTH_NS: u64 = 600 * SECOND_NS;
const SECOND_NS: u64 = 1_000_000_000;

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
    let main = SetOps { read_percent: options.get(SET_READS), ..SetOps::default() };
    with_read_back(options, main, ReadBack::new(track_elements, |_| read_set()))
}

fn read_set() -> Invocation {
    Invocation::new("set-read", Value::Nil).recorded_as("read")
}

/// The adds and reads of a set.
///
/// Some stores take a millisecond to list an element. Their set would soon outgrow every timeout, and a store that
/// is only slow would seem not to recover. So the operations slow down once the set is twice as large as any that
/// was read quickly. A fault that delays a few reads does not bring that about.
#[derive(Default)]
struct SetOps {
    read_percent: usize,
    elements: Sequence,
    /// The number of acknowledged adds.
    size: usize,
    /// The start of each thread's last read, and the time of the fastest read of all, in nanoseconds.
    reads_began: BTreeMap<Thread, u64>,
    fastest_read: Option<u64>,
    /// The size at the last quick read, and whether a slow one has followed.
    quick_size: usize,
    is_slow: bool,
    last_invoked: u64,
}

impl Generator for SetOps {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let quick_size = self.quick_size.max(SMALL_SET);
        let due = self.last_invoked + (SLOW_GROWTH_NS / quick_size as u64).min(SECOND_NS);
        if self.is_slow && self.size > 2 * quick_size && cx.time < due {
            return Next::Pending { until: Some(due) };
        }
        self.last_invoked = cx.time;
        let is_new = self.size < NEW_SET && self.read_percent > 0;
        let percent = if is_new { self.read_percent.max(50) } else { self.read_percent };
        let op = if rng.random_range(..100 * self.size.max(SMALL_SET)) < percent * SMALL_SET {
            read_set()
        } else {
            Invocation::new("set-add", (self.elements.next() + 1).into()).recorded_as("add")
        };
        Next::Op { op, thread: cx.free[rng.random_range(..cx.free.len())] }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        match (&*event.f, event.kind) {
            ("add", OpType::Ok) => self.size += 1,
            ("read", OpType::Invoke) => _ = self.reads_began.insert(thread, cx.time),
            ("read", OpType::Ok) => {
                let Some(began) = self.reads_began.remove(&thread) else { return };
                let took = cx.time.saturating_sub(began);
                let fastest = self.fastest_read.get_or_insert(took);
                *fastest = took.min(*fastest);
                self.is_slow = took - *fastest > QUICK_READ_NS;
                if !self.is_slow {
                    self.quick_size = self.size;
                }
            }
            _ => {}
        }
    }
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

#[cfg(test)]
mod tests {
    use deposed_history::Process;
    use rand::SeedableRng;

    use super::*;

    /// Returns the size of a set after 20 minutes with one client. An add takes 10 ms, and `read_ns` gives the time of
    /// a read by the time of the run and the size.
    fn size_reached(read_ns: impl Fn(u64, u64) -> u64) -> usize {
        let mut set = SetOps { read_percent: 10, ..SetOps::default() };
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut cx = Context { time: 0, free: &[0], threads: &[0], processes: &[0] };
        while cx.time < 1200 * SECOND_NS {
            let op = match set.next(&cx, rng) {
                Next::Op { op, .. } => op,
                Next::Pending { until: Some(due) } => {
                    cx.time = due;
                    continue;
                }
                other => panic!("{other:?}"),
            };
            let name = if op == read_set() { "read" } else { "add" };
            let event = |kind| Op::new(kind, Process::Client(0), name, Value::Nil);
            set.update(&cx, 0, &event(OpType::Invoke));
            cx.time += if name == "read" { read_ns(cx.time, set.size as u64) } else { 10_000_000 };
            set.update(&cx, 0, &event(OpType::Ok));
        }
        set.size
    }

    #[test]
    fn a_set_grows_slowly_only_if_its_size_makes_it_slow_to_read() {
        let slow_to_list = size_reached(|_, size| size * 1_000_000);
        assert!((1000..2000).contains(&slow_to_list), "{slow_to_list}");
        let is_in_fault = |time| (5..60).contains(&(time / SECOND_NS));
        let delayed = size_reached(|time, _| if is_in_fault(time) { SECOND_NS } else { 0 });
        let far_away = size_reached(|_, _| SECOND_NS);
        assert!(delayed > 100_000 && far_away > 100_000, "{delayed} and {far_away}");
    }
}
