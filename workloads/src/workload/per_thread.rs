//! A generator for workloads in which each thread is a small state machine.

use std::collections::BTreeMap;

use deposed_core::{Context, Generator, Invocation, Next, Thread, WITHHELD};
use deposed_history::{Op, OpType};
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

const WITHHELD_PAUSE_NS: u64 = 50_000_000;

/// The behaviour of the threads of a [`PerThread`] generator. Times are in nanoseconds.
pub trait Script: Send {
    /// The state of one thread.
    type State: Default + Send;

    /// Chooses a thread's next operation.
    fn invoke(&mut self, state: &mut Self::State, time: u64, rng: &mut ChaCha8Rng) -> Invocation;

    /// Handles a completion and returns the time for which the thread then stays idle.
    fn complete(&mut self, state: &mut Self::State, time: u64, event: &Op) -> u64;

    /// Whether the script has ended for all threads.
    fn is_done(&self) -> bool {
        false
    }
}

/// Runs a script on every thread.
pub struct PerThread<S: Script> {
    pub(super) script: S,
    /// Each thread's state, and the time until which it is idle.
    threads: BTreeMap<Thread, (S::State, u64)>,
}

impl<S: Script> PerThread<S> {
    /// Creates the generator, with every thread in the default state.
    pub fn new(script: S) -> Self {
        Self { script, threads: BTreeMap::new() }
    }
}

impl<S: Script> Generator for PerThread<S> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        if self.script.is_done() {
            return Next::Done;
        }
        let idle_until = |thread: &Thread| self.threads.get(thread).map_or(0, |(_, until)| *until);
        let ready: Vec<_> = cx.free.iter().copied().filter(|t| idle_until(t) <= cx.time).collect();
        let Some(&thread) = ready.choose(rng) else {
            return Next::Pending { until: cx.free.iter().map(idle_until).min() };
        };
        let (state, _) = self.threads.entry(thread).or_default();
        Next::Op { op: self.script.invoke(state, cx.time, rng), thread }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if event.kind != OpType::Invoke
            && let Some((state, until)) = self.threads.get_mut(&thread)
        {
            // The client has done nothing, and so has learned nothing.
            let pause = match event.error.as_str() {
                Some(WITHHELD) => WITHHELD_PAUSE_NS,
                _ => self.script.complete(state, cx.time, event),
            };
            *until = cx.time.saturating_add(pause);
        }
    }
}
