//! The generator of the main phase, at the plan's rate and under the load that an experiment has set.

use std::ops::Range;

use deposed_core::generator::Stagger;
use deposed_core::scenario::Load;
use deposed_core::text_value::WRITE_TEXT;
use deposed_core::{
    Answer, ChaCha8Rng, Context, Function, Generator, Invocation, LoadControl, LoadOrder, Next,
    Thread, WITHHELD,
};
use deposed_history::{Op, OpType, Process, Value};
use rand::RngExt;

use super::inspection::{Allowed, Inspector, Seat};

/// The operations that one poll may withhold before it gives the generator a rest.
const WITHHELD_MAX: usize = 8;
/// The length of that rest, in nanoseconds.
const REST_NS: u64 = 10_000_000;
/// The binary logarithms of the least and the greatest size of a large value: 1 KiB and 512 KiB. Many
/// stores limit a request to a megabyte.
const LARGE_SIZE_BITS: Range<f64> = 10.0..19.0;
/// The bytes of padding after which a [`Load::Large`] goes on with small values.
const PADDING_MAX: usize = 16 << 20;

/// Passes on the operations of a workload that the current [`Load`] allows, and paces them. During a checkpoint
/// it also makes those of the inspection, which the workload does not see.
pub(super) struct Steered {
    paced: Stagger<Filtered>,
    inspector: Inspector,
}

struct Filtered {
    workload: Box<dyn Generator>,
    control: LoadControl,
    seats: Vec<Seat>,
    order: LoadOrder,
    /// For [`Load::Writes`]: the thread of the write in flight, and the writes acknowledged so far.
    writer: Option<Thread>,
    written: usize,
    /// For [`Load::Large`]: the bytes of padding so far.
    padded: usize,
    /// The threads whose operation in flight is [fragile](LoadControl::begin_fragile).
    fragile: Vec<Thread>,
}

impl Steered {
    /// Without a `rate` in operations per second, the normal load is the full one.
    pub(super) fn new(
        workload: Box<dyn Generator>,
        rate: Option<f64>,
        seats: Vec<Seat>,
        inspector: Inspector,
        control: LoadControl,
    ) -> Self {
        let (order, writer, written, padded, fragile) = Default::default();
        let filtered =
            Filtered { workload, control, seats, order, writer, written, padded, fragile };
        Self { paced: filtered.stagger(rate.unwrap_or(f64::INFINITY)), inspector }
    }

    /// Returns an operation of a timed thread as soon as it is due, and otherwise one at the rate.
    fn next_of_normal_load(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        match self.next_of_timed_threads(cx, rng) {
            Next::Pending { until } => no_later_than(self.paced.next(cx, rng), until),
            other => other,
        }
    }

    fn next_of_timed_threads(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let filtered = self.paced.unpaced();
        let mut free = cx.free.to_vec();
        free.retain(|&thread| filtered.seats[thread].is_timed);
        filtered.next(&Context { free: &free, ..*cx }, rng)
    }

    fn next_of_workload(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let filtered = self.paced.unpaced();
        match (self.inspector.allowed(cx.time), filtered.order.load) {
            (Allowed::Nothing, _) => Next::Pending { until: None },
            (Allowed::TimedThreads, _) => self.next_of_timed_threads(cx, rng),
            (_, Load::Full | Load::Large | Load::Burst(_) | Load::Idle) => filtered.next(cx, rng),
            (_, Load::Reads | Load::Writes(_)) => self.paced.next(cx, rng),
            (_, Load::Normal) => self.next_of_normal_load(cx, rng),
        }
    }
}

/// Shortens the wait of a generator that has no operation.
fn no_later_than(next: Next, time: Option<u64>) -> Next {
    match next {
        Next::Pending { until } => Next::Pending { until: until.into_iter().chain(time).min() },
        other => other,
    }
}

impl Generator for Steered {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let filtered = self.paced.unpaced();
        let order = filtered.control.order();
        if order.number != filtered.order.number {
            (filtered.writer, filtered.written, filtered.padded) = (None, 0, 0);
        }
        if let Some(report) = self.inspector.follow(&order, cx.time) {
            filtered.control.report(order.number, report);
        }
        filtered.order = order;
        if let Some((thread, op)) = self.inspector.next(cx, rng) {
            return Next::Op { op, thread };
        }
        let mut next = self.next_of_workload(cx, rng);
        if let Next::Op { op, thread } = &mut next {
            if is_fragile(op) {
                op.patience = Some(self.inspector.longest_patience());
            }
            self.inspector.workload_invokes(*thread, op);
        }
        no_later_than(next, self.inspector.is_inspecting().then_some(cx.time + REST_NS))
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        let is_of_inspection = self.inspector.owns(thread);
        self.inspector.observe(cx, thread, event);
        if !is_of_inspection {
            self.paced.update(cx, thread, event);
        }
    }
}

impl Filtered {
    fn allows(&self, op: &Invocation) -> bool {
        match self.order.load {
            Load::Normal | Load::Full | Load::Large => true,
            Load::Idle => false,
            Load::Reads => !writes(&op.f, &op.value),
            Load::Writes(_) | Load::Burst(_) => writes(&op.f, &op.value),
        }
    }

    fn pad(&mut self, op: &mut Invocation, rng: &mut ChaCha8Rng) {
        if self.order.load == Load::Large && &*op.name == WRITE_TEXT && self.padded < PADDING_MAX {
            op.padding = rng.random_range(LARGE_SIZE_BITS).exp2() as usize;
            self.padded += op.padding;
        }
    }

    /// Tells the workload that an operation has failed, since it cannot take one back.
    fn withhold(&mut self, cx: &Context<'_>, thread: Thread, op: Invocation) {
        let process = Process::Client(cx.processes[thread]);
        let invocation = Op { time: cx.time, ..Op::new(OpType::Invoke, process, &op.f, op.value) };
        self.workload.update(cx, thread, &invocation);
        let failure = Op { kind: OpType::Fail, error: WITHHELD.into(), ..invocation };
        self.workload.update(cx, thread, &failure);
    }
}

impl Generator for Filtered {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let (is_waiting, is_drained) = match self.order.load {
            Load::Idle => (true, cx.free.len() == cx.threads.len()),
            Load::Writes(count) => (self.writer.is_some(), self.written >= count),
            _ => (false, false),
        };
        if is_drained {
            self.control.confirm(self.order.number);
        }
        let mut free = cx.free.to_vec();
        if let Some(nodes) = &self.order.nodes {
            free.retain(|&thread| nodes.iter().any(|node| **node == *self.seats[thread].node));
        }
        if !self.order.workloads.is_empty() {
            free.retain(|&thread| self.seats[thread].is_among(&self.order.workloads));
        }
        if is_waiting || is_drained || free.is_empty() {
            return Next::Pending { until: None };
        }
        let cx = &Context { free: &free, ..*cx };
        for _ in 0..WITHHELD_MAX {
            match self.workload.next(cx, rng) {
                Next::Op { op, thread } if !self.allows(&op) => self.withhold(cx, thread, op),
                Next::Op { op, thread } if is_fragile(&op) && !self.control.begin_fragile() => {
                    self.withhold(cx, thread, op)
                }
                Next::Op { mut op, thread } => {
                    self.fragile.extend(is_fragile(&op).then_some(thread));
                    self.writer = Some(thread);
                    self.pad(&mut op, rng);
                    return Next::Op { op, thread };
                }
                other => return other,
            }
        }
        Next::Pending { until: Some(cx.time + REST_NS) }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if event.kind != OpType::Invoke && self.writer.take_if(|writer| *writer == thread).is_some()
        {
            self.written += usize::from(Answer::of_completion(event) == Answer::Progress);
        }
        if event.kind != OpType::Invoke && self.fragile.contains(&thread) {
            self.fragile.retain(|&other| other != thread);
            self.control.end_fragile();
        }
        self.workload.update(cx, thread, event);
    }
}

/// Whether an operation takes an element for good. If its reply is lost, nobody can tell that from a lost element.
pub(super) fn is_fragile(op: &Invocation) -> bool {
    Function::named(&op.f) == Some(Function::Dequeue) && !op.then_ack
}

/// Whether an operation changes the store if it makes progress.
pub(super) fn writes(f: &str, argument: &Value) -> bool {
    Function::named(f).is_some_and(|f| f.writes(argument))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use deposed_core::generator::from_fn;
    use deposed_core::scenario::Role;

    use deposed_core::Generators;

    use super::*;
    use crate::interpreter::inspection::Times;
    use crate::simulator::{Reply, Simulation, simulate};

    fn steered(
        workload: Box<dyn Generator>,
        rate: Option<f64>,
        seats: Vec<Seat>,
        control: LoadControl,
    ) -> Steered {
        let Generators { final_phase, read_back, .. } = Generators::new(from_fn(|_, _| None));
        let times = Times {
            op_timeout: Duration::MAX,
            recovery: Duration::MAX,
            convergence: Duration::MAX,
        };
        let inspector = Inspector::new(seats.clone(), times, final_phase, read_back);
        Steered::new(workload, rate, seats, inspector, control)
    }

    fn seat(thread: Thread, is_timed: bool) -> Seat {
        Seat { node: format!("n{}", thread % 2).into(), workload: None, is_timed }
    }

    /// Returns the function and the node of each operation in one second of a load on two nodes.
    fn invoked(load: Load, nodes: Option<&str>) -> Vec<(String, u32)> {
        invoked_with(load, nodes, Vec::new())
    }

    fn invoked_with(load: Load, nodes: Option<&str>, timed: Vec<Thread>) -> Vec<(String, u32)> {
        let control = LoadControl::default();
        control.set(load, nodes.map(|node| vec![node.into()]));
        let workload = from_fn(|_, rng| {
            Some(Invocation::new(if rng.random() { "read" } else { "write" }, Value::Nil))
        });
        let seats = (0..4).map(|thread| seat(thread, timed.contains(&thread))).collect();
        let steered = steered(workload.boxed(), Some(20.0), seats, control);
        let simulation = Simulation { threads: 4, seed: 1, ops_max: 1000 };
        let ops =
            simulate(&mut steered.time_limit(Duration::from_secs(1)), simulation, |op, _, _| {
                Reply {
                    after: Duration::from_millis(10),
                    kind: OpType::Ok,
                    value: op.value.clone(),
                }
            });
        let invocations = ops.iter().filter(|op| op.kind == OpType::Invoke);
        invocations.map(|op| (op.f.to_string(), op.process.client_id().unwrap().0 % 2)).collect()
    }

    #[test]
    fn a_large_load_pads_text_values_until_it_has_written_enough() {
        let paddings = |load| {
            let control = LoadControl::default();
            let mut paddings = Vec::new();
            control.set(load, None);
            let workload = from_fn(|_, _| Some(Invocation::new(WRITE_TEXT, Value::Nil)));
            let mut steered = steered(workload.boxed(), None, vec![seat(0, false)], control);
            let simulation = Simulation { threads: 1, seed: 1, ops_max: 1000 };
            simulate(&mut steered, simulation, |op, _, _| {
                paddings.push(op.padding);
                Reply { after: Duration::from_millis(1), kind: OpType::Ok, value: Value::Nil }
            });
            paddings.retain(|&padding| padding > 0);
            paddings
        };
        assert!(paddings(Load::Full).is_empty());
        let large = paddings(Load::Large);
        assert!(large.iter().any(|&size| size < 4096) && large.iter().any(|&size| size > 250_000));
        assert!((PADDING_MAX..PADDING_MAX + (1 << 19)).contains(&large.iter().sum()));
    }

    #[test]
    fn timed_threads_neither_wait_for_the_rate_nor_use_it_up() {
        let ops = invoked_with(Load::Normal, None, vec![1, 3]);
        let on = |node| ops.iter().filter(|op| op.1 == node).count();
        assert_eq!(on(1), 200);
        assert!((10..40).contains(&on(0)), "{}", on(0));
        assert!(invoked_with(Load::Idle, None, vec![1, 3]).is_empty());
    }

    #[test]
    fn each_load_selects_its_operations_its_nodes_and_its_pace() {
        let write = ("write".to_owned(), 1);
        assert!(invoked(Load::Idle, None).is_empty());
        assert!((10..40).contains(&invoked(Load::Normal, None).len()));
        assert_eq!(invoked(Load::Full, None).len(), 400);
        let reads = invoked(Load::Reads, None);
        assert!(reads.len() > 10 && reads.iter().all(|(f, _)| f == "read"));
        assert_eq!(invoked(Load::Writes(3), Some("n1")), vec![write.clone(); 3]);
        let burst = invoked(Load::Burst(Role::Victim), Some("n1"));
        assert!(burst.len() > 150 && burst.iter().all(|op| *op == write));
    }

    #[tokio::test]
    async fn dequeues_without_an_acknowledgement_rest_during_faults() {
        for (then_ack, is_disturbed, expected) in
            [(false, false, true), (false, true, false), (true, true, true)]
        {
            let control = LoadControl::default();
            if is_disturbed {
                control.disturb().await;
            }
            let workload = from_fn(move |_, _| {
                Some(Invocation { then_ack, ..Invocation::new("dequeue", Value::Nil) })
            });
            let steered =
                steered(workload.boxed(), Some(20.0), vec![seat(0, false)], control.clone());
            let simulation = Simulation { threads: 1, seed: 1, ops_max: 1000 };
            let reply = |_: &Invocation, _, _: &mut _| Reply {
                after: Duration::from_millis(10),
                kind: OpType::Ok,
                value: Value::Nil,
            };
            let ops = simulate(&mut steered.time_limit(Duration::from_secs(1)), simulation, reply);
            assert_eq!(!ops.is_empty(), expected);
        }
    }
}
