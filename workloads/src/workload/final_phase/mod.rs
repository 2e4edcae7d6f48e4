//! The final phase of a workload, which demonstrates that the store has recovered.
//!
//! It performs every kind of operation once more, and then reads the data back through every node.
//! Nothing here waits unless an operation fails or replicas disagree.

mod operations;
mod reads;
mod registers;

use std::sync::{Arc, Mutex, MutexGuard};

use deposed_core::generator::nanos;
use deposed_core::recovery::ServingNodes;
use deposed_core::{Context, Generator, Generators, Invocation, Next, Thread, WorkloadOptions};
use deposed_history::Op;
use rand_chacha::ChaCha8Rng;

use super::definition::MS;
use operations::EachOperation;
pub(super) use reads::{Expected, RECENT_KEYS, ReadBack, includes, track_key};
use reads::{FinalReads, Track};

/// Adds the final phase to a main generator.
///
/// `script` performs each kind of operation: given the successful steps so far, it returns the next
/// one, or `None` at the end. It starts over after a failure, and must not overwrite anything that
/// the main phase wrote.
pub(super) fn with_final_phase(
    options: &WorkloadOptions,
    main: impl Generator + 'static,
    script: impl FnMut(&[Op]) -> Option<Invocation> + Send + 'static,
    read_back: Option<ReadBack>,
) -> Generators {
    let notes = Notes {
        nodes: options.nodes.min(options.concurrency),
        time_limit_ns: nanos(options.limits.time),
        recovery_ns: nanos(options.limits.recovery_time()),
        convergence_ns: nanos(options.limits.convergence_time()),
        track: read_back.as_ref().map(|read_back| read_back.track.clone()),
        seen: Arc::default(),
    };
    let operations = EachOperation::new(notes.clone(), Box::new(script), read_back.is_none());
    let operations = Noted(operations, notes.clone());
    let final_phase = match read_back {
        Some(read_back) => operations.then(FinalReads::new(notes.clone(), read_back)).boxed(),
        None => operations.boxed(),
    };
    Generators { main: Noted(main, notes).boxed(), timed_threads: Vec::new(), final_phase }
}

/// A script of one operation.
pub(super) fn single(
    mut operation: impl FnMut() -> Invocation + Send,
) -> impl FnMut(&[Op]) -> Option<Invocation> + Send {
    move |done| done.is_empty().then(&mut operation)
}

/// The knowledge that each part of a run hands on to the next.
#[derive(Clone)]
struct Notes {
    /// The number of nodes that have a client. Thread `t` uses node `t % nodes`.
    nodes: usize,
    /// The planned length of the load.
    time_limit_ns: u64,
    /// The time for which failed operations are repeated.
    recovery_ns: u64,
    /// The time for which replicas at rest may disagree.
    convergence_ns: u64,
    track: Option<Track>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    serving: ServingNodes<usize>,
    expected: Expected,
    /// The time for which clients went on after the time limit, before the final reads.
    overtime_ns: u64,
}

impl Notes {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("not poisoned")
    }

    /// Returns the time for which failed final reads are repeated. With the time for which clients
    /// have already waited, it is twice the recovery time, so that the analysis can tell a store
    /// that is stuck from one that a busy machine slows down.
    fn read_patience_ns(&self) -> u64 {
        self.recovery_ns.saturating_add(self.recovery_ns.saturating_sub(self.seen().overtime_ns))
    }

    fn all_nodes_serve(&self) -> bool {
        self.seen().serving.all_serve(self.nodes)
    }
}

/// A generator whose events are noted.
struct Noted<G>(G, Notes);

impl<G: Generator> Generator for Noted<G> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        self.0.next(cx, rng)
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        let mut seen = self.1.seen();
        seen.overtime_ns = cx.time.saturating_sub(self.1.time_limit_ns);
        seen.serving.observe(thread % self.1.nodes, event);
        if let Some(track) = &self.1.track {
            track(&mut seen.expected, event);
        }
        drop(seen);
        self.0.update(cx, thread, event);
    }
}

/// Returns the pause before the next attempt, after `waited` nanoseconds without success.
fn backoff(waited: u64) -> u64 {
    (waited / 3).clamp(10 * MS, 2000 * MS)
}
