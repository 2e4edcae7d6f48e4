//! Two-pass scheduling, so that one hard object cannot starve the others.

use super::limits::Limits;
use crate::Budget;
use crate::parallel::in_parallel;

/// The amount of work to spend on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effort {
    /// A search of linear size, which decides almost every object.
    Quick,
    /// The rest of the budget.
    Full {
        /// The number of threads; at least 1.
        threads: usize,
    },
}

/// Runs `decide` on `count` objects with [`Effort::Quick`], then reruns the hard ones with
/// [`Effort::Full`].
pub(crate) fn easy_keys_first<T: Send>(
    threads: usize,
    count: usize,
    decide: impl Fn(usize, Effort) -> T + Send + Sync,
    is_hard: impl Fn(&T) -> bool,
) -> Vec<T> {
    let all = (0..count).collect();
    let mut decision = in_parallel(threads, all, |at| decide(at, Effort::Quick));
    let hard: Vec<usize> = (0..count).filter(|&at| is_hard(&decision[at])).collect();
    // With few hard objects, each in turn gets all the threads.
    let (at_once, each) = if hard.len() >= threads { (threads, 1) } else { (1, threads) };
    let full = in_parallel(at_once, hard.clone(), |at| decide(at, Effort::Full { threads: each }));
    for (at, answer) in hard.into_iter().zip(full) {
        decision[at] = answer;
    }
    decision
}

/// The limits of a quick search over `calls` operations.
pub(crate) const fn quick(budget: &Budget, calls: usize) -> Limits<'_> {
    Limits { budget, nodes_max: 30 * calls as u64 + 10_000, cancelled: None }
}
