//! The generator of the main phase, at the plan's rate and under the load that a scenario has set.

use std::ops::Range;
use std::sync::Arc;

use deposed_core::generator::Stagger;
use deposed_core::scenario::Load;
use deposed_core::text_value::WRITE_TEXT;
use deposed_core::{
    Answer, ChaCha8Rng, Context, Function, Generator, Invocation, LoadControl, LoadOrder, Next,
    Thread, WITHHELD,
};
use deposed_history::{Op, OpType, Process, Value};
use rand::RngExt;

/// The operations that one poll may withhold before it gives the generator a rest.
const WITHHELD_MAX: usize = 8;
/// The length of that rest, in nanoseconds.
const REST_NS: u64 = 10_000_000;
/// The binary logarithms of the least and the greatest size of a large value: 1 KiB and 512 KiB. Many
/// stores limit a request to a megabyte.
const LARGE_SIZE_BITS: Range<f64> = 10.0..19.0;
/// The bytes of padding after which a [`Load::Large`] goes on with small values.
const PADDING_MAX: usize = 16 << 20;

/// Passes on the operations of a workload that the current [`Load`] allows, and paces them.
pub(super) struct Steered {
    paced: Stagger<Filtered>,
    timed_threads: Vec<Thread>,
}

struct Filtered {
    workload: Box<dyn Generator>,
    control: LoadControl,
    /// The node of each thread.
    nodes: Vec<Arc<str>>,
    order: LoadOrder,
    /// For [`Load::Writes`]: the thread of the write in flight, and the writes acknowledged so far.
    writer: Option<Thread>,
    written: usize,
    /// For [`Load::Large`]: the bytes of padding so far.
    padded: usize,
}

impl Steered {
    /// Without a `rate` in operations per second, the normal load is the full one.
    pub(super) fn new(
        workload: Box<dyn Generator>,
        rate: Option<f64>,
        timed_threads: Vec<Thread>,
        control: LoadControl,
        nodes: Vec<Arc<str>>,
    ) -> Self {
        let (order, writer, written, padded) = Default::default();
        let filtered = Filtered { workload, control, nodes, order, writer, written, padded };
        Self { paced: filtered.stagger(rate.unwrap_or(f64::INFINITY)), timed_threads }
    }

    /// Returns an operation of a timed thread as soon as it is due, and otherwise one at the rate.
    fn next_of_normal_load(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let mut free = cx.free.to_vec();
        free.retain(|thread| self.timed_threads.contains(thread));
        let timer = match self.paced.unpaced().next(&Context { free: &free, ..*cx }, rng) {
            Next::Pending { until } => until,
            other => return other,
        };
        match self.paced.next(cx, rng) {
            Next::Pending { until } => {
                Next::Pending { until: until.into_iter().chain(timer).min() }
            }
            other => other,
        }
    }
}

impl Generator for Steered {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let filtered = self.paced.unpaced();
        let order = filtered.control.order();
        if order.number != filtered.order.number {
            (filtered.order, filtered.writer, filtered.written) = (order, None, 0);
            filtered.padded = 0;
        }
        match filtered.order.load {
            Load::Full | Load::Large | Load::Burst(_) | Load::Idle => filtered.next(cx, rng),
            Load::Reads | Load::Writes(_) => self.paced.next(cx, rng),
            Load::Normal => self.next_of_normal_load(cx, rng),
        }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        self.paced.update(cx, thread, event);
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
            free.retain(|&thread| nodes.iter().any(|node| **node == *self.nodes[thread]));
        }
        if is_waiting || is_drained || free.is_empty() {
            return Next::Pending { until: None };
        }
        let cx = &Context { free: &free, ..*cx };
        for _ in 0..WITHHELD_MAX {
            match self.workload.next(cx, rng) {
                Next::Op { op, thread } if !self.allows(&op) => self.withhold(cx, thread, op),
                Next::Op { mut op, thread } => {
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
        if event.kind != OpType::Invoke && self.writer.take_if(|it| *it == thread).is_some() {
            self.written += usize::from(Answer::of_completion(event) == Answer::Progress);
        }
        self.workload.update(cx, thread, event);
    }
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

    use super::*;
    use crate::simulator::{Reply, Simulation, simulate};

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
        let nodes = ["n0", "n1", "n0", "n1"].map(Into::into).into();
        let steered = Steered::new(workload.boxed(), Some(20.0), timed, control, nodes);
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
            let (control, mut paddings) = (LoadControl::default(), Vec::new());
            control.set(load, None);
            let workload = from_fn(|_, _| Some(Invocation::new(WRITE_TEXT, Value::Nil)));
            let mut steered =
                Steered::new(workload.boxed(), None, vec![], control, vec!["n0".into()]);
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
}
