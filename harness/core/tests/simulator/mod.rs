//! A simulator that runs generators in virtual time. The tests of several crates share it.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use deposed_core::generator::{Generator, Next, Thread, Threads, nanos};
use deposed_core::{ChaCha8Rng, Invocation};
use deposed_history::{Op, OpType, Process, Value};
use rand::SeedableRng;

/// A simulated store's reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    /// The operation's latency.
    pub(crate) after: Duration,
    /// `Ok`, `Fail` or `Info`.
    pub(crate) kind: OpType,
    /// The completed value.
    pub(crate) value: Value,
}

/// The parameters of [`simulate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Simulation {
    /// The number of threads.
    pub(crate) threads: usize,
    /// The random seed for the generator and the store.
    pub(crate) seed: u64,
    /// The maximum number of invocations.
    pub(crate) ops_max: usize,
}

/// Runs a generator against a function that replies to each operation, given its thread and time in
/// nanoseconds, and returns the history. The result is deterministic. The simulation ends when the generator is done or blocked forever, or
/// after `ops_max` operations.
///
/// # Panics
/// If the generator uses a busy thread, or waits for a time in the past.
pub(crate) fn simulate(
    generator: &mut dyn Generator,
    simulation: Simulation,
    mut store: impl FnMut(&Invocation, (Thread, u64), &mut ChaCha8Rng) -> Reply,
) -> Vec<Op> {
    let mut rng = ChaCha8Rng::seed_from_u64(simulation.seed);
    let mut threads = Threads::new(simulation.threads);
    let mut in_flight: BinaryHeap<Reverse<(u64, u64, Thread)>> = BinaryHeap::new();
    let mut replies: Vec<Option<Op>> = vec![None; simulation.threads];
    let mut history: Vec<Op> = Vec::new();
    let mut time = 0;
    let mut invoked = 0;
    loop {
        while let Some(&Reverse((at, _, thread))) = in_flight.peek()
            && at <= time
        {
            in_flight.pop();
            let op = replies[thread].take().expect("a busy thread has a reply");
            let op = Op { index: history.len() as u64, ..op };
            threads.end(thread, op.kind);
            generator.update(&threads.context(time), thread, &op);
            history.push(op);
        }
        let next = if invoked == simulation.ops_max {
            Next::Done
        } else if threads.context(time).free.is_empty() {
            Next::Pending { until: None }
        } else {
            generator.next(&threads.context(time), &mut rng)
        };
        let until = match next {
            Next::Op { op, thread } => {
                invoked += 1;
                threads.begin(thread);
                let process = Process::Client(threads.process(thread));
                let reply = store(&op, (thread, time), &mut rng);
                let event = |time, kind, value| Op {
                    index: history.len() as u64,
                    time,
                    ..Op::new(kind, process, &op.f, value)
                };
                let done = time.saturating_add(nanos(reply.after));
                replies[thread] = Some(event(done, reply.kind, reply.value));
                in_flight.push(Reverse((done, invoked as u64, thread)));
                let invocation = event(time, OpType::Invoke, op.value);
                generator.update(&threads.context(time), thread, &invocation);
                history.push(invocation);
                continue;
            }
            Next::Pending { until } => until,
            Next::Done => None,
        };
        let completion = in_flight.peek().map(|Reverse((at, ..))| *at);
        match until.into_iter().chain(completion).min() {
            Some(at) => {
                assert!(at > time, "the generator waits for {at}, which has passed");
                time = at;
            }
            None => return history,
        }
    }
}
