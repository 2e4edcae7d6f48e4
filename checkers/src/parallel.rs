//! Parallel execution whose results do not depend on the number of threads.

use std::panic::resume_unwind;

use rayon::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};

/// Maps items on up to `threads` threads, preserving their order.
pub(crate) fn in_parallel<T: Send, R: Send>(
    threads: usize,
    items: Vec<T>,
    act: impl Fn(T) -> R + Send + Sync,
) -> Vec<R> {
    match pool(threads.min(items.len())) {
        Some(pool) => pool.install(|| items.into_par_iter().map(act).collect()),
        None => items.into_iter().map(act).collect(),
    }
}

/// Runs two closures, concurrently if `threads` allows. The first runs on the calling thread.
pub(crate) fn both<A: Send, B: Send>(
    threads: usize,
    one: impl FnOnce() -> A + Send,
    other: impl FnOnce() -> B + Send,
) -> (A, B) {
    if threads < 2 {
        return (one(), other());
    }
    std::thread::scope(|scope| {
        let other = scope.spawn(other);
        let one = one();
        (one, other.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Returns a thread pool, or `None` if the work should run on the calling thread.
fn pool(threads: usize) -> Option<ThreadPool> {
    (threads > 1).then(|| ThreadPoolBuilder::new().num_threads(threads).build().ok()).flatten()
}
