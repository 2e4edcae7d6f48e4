//! The reads with which a workload gets its data back through every node. Nothing here waits unless a read fails
//! or replicas disagree.

mod reads;
mod registers;

use std::sync::{Arc, Mutex, MutexGuard};

use deposed_core::generator::nanos;
use deposed_core::recovery::ServingNodes;
use deposed_core::{Context, Generator, Generators, Next, Thread, WorkloadOptions};
use deposed_history::Op;
use rand_chacha::ChaCha8Rng;

use reads::Rounds;
pub use reads::{Expected, ReadBack, track_key};
pub(super) use reads::{RECENT_KEYS, includes};

/// Adds the read-back to a main generator: the reads of its keys, through every node, that end a run.
pub fn with_read_back(
    options: &WorkloadOptions,
    main: impl Generator + 'static,
    read_back: ReadBack,
) -> Generators {
    let notes = Notes {
        nodes: options.nodes.min(options.concurrency),
        recovery_ns: nanos(options.limits.recovery_time()),
        convergence_ns: nanos(options.limits.convergence_time()),
        read_back: Arc::new(read_back),
        seen: Arc::default(),
    };
    let main = Noted(main, notes.clone());
    // Reading a queue back empties it, so those events are noted too.
    let read_back = Box::new(move || Noted(Rounds::new(notes.clone()), notes.clone()).boxed());
    Generators { read_back, ..Generators::new(main) }
}

/// The knowledge that the load hands on to each read-back.
#[derive(Clone)]
struct Notes {
    /// The number of nodes that have a client. Thread `t` uses node `t % nodes`.
    nodes: usize,
    /// The time for which a key that lacks writes is read again.
    recovery_ns: u64,
    /// The time for which replicas at rest may disagree.
    convergence_ns: u64,
    read_back: Arc<ReadBack>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    serving: ServingNodes<usize>,
    expected: Expected,
}

impl Notes {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("not poisoned")
    }

    /// Returns the time for which failed reads are repeated. It is twice the recovery time, so that the analysis
    /// can tell a store that is stuck from one that a busy machine slows down.
    const fn read_patience_ns(&self) -> u64 {
        self.recovery_ns.saturating_mul(2)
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
        seen.serving.observe(thread % self.1.nodes, event);
        (self.1.read_back.track)(&mut seen.expected, event);
        drop(seen);
        self.0.update(cx, thread, event);
    }
}
