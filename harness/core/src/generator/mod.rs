//! Generators: pure, seeded sources of operations, modelled on Jepsen's.
//!
//! A generator is polled whenever a thread is free and is notified of every event. It sees time and
//! randomness only through its arguments, so a test can run it without a cluster.
//!
//! [`from_fn`], [`from_iter`] and [`once`] create generators, the methods of [`Generator`] adapt
//! one, and the other functions combine several:
//!
//! ```
//! use std::time::Duration;
//! use deposed_core::generator::{from_fn, independent, mix, Generator};
//! use deposed_core::Invocation;
//! use deposed_history::Value;
//!
//! let read = || from_fn(|_, _| Some(Invocation::new("read", Value::Nil)));
//! let mut written = 0;
//! let mut write = move || {
//!     written += 1;
//!     Invocation::new("write", written.into())
//! };
//! let writes = from_fn(move |_, _| Some(write()));
//! // One key: twice as many reads as writes, at 100 operations a second in total, for a minute.
//! let _register = mix(vec![(2, read().boxed()), (1, writes.boxed())])
//!     .stagger(100.0)
//!     .time_limit(Duration::from_secs(60));
//! // Many keys: two threads share a key and take a fresh one after 50 operations on it.
//! let _many = independent(2, (0_i64..).map(Value::from), move |_key| read().limit(50).boxed());
//! ```

mod independent;
mod inspect;
mod limit;
mod mix;
mod pace;
mod phases;
mod reserve;
mod side_by_side;
mod source;
mod threads;

use deposed_history::Op;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

use crate::Invocation;

pub use independent::{Independent, independent};
pub use inspect::Inspect;
pub use limit::{Limit, TimeLimit};
pub use mix::{Mix, mix};
pub use pace::Stagger;
pub use phases::{Phases, phases};
pub use reserve::{Reserve, reserve};
pub use side_by_side::{SideBySide, side_by_side};
pub use source::{FromFn, from_fn, from_iter, once};
pub use threads::Threads;

/// The index of a worker thread. A thread runs one logical process at a time.
pub type Thread = usize;

/// The state of the run that a generator may depend on.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// The idle threads, ascending. Never empty in [`Generator::next`].
    pub free: &'a [Thread],
    /// All threads this generator may use, ascending. The same in every call.
    pub threads: &'a [Thread],
    /// The process each thread is running now, indexed by thread.
    pub processes: &'a [u32],
}

impl<'a> Context<'a> {
    /// Restricts the context to the threads at `positions` of [`Context::threads`].
    fn within(&self, positions: std::ops::Range<usize>) -> Context<'a> {
        let threads = &self.threads[positions];
        let (Some(&first), Some(&last)) = (threads.first(), threads.last()) else {
            return Context { free: &[], threads, ..*self };
        };
        // Both lists are sorted, so the free threads of a range are contiguous.
        let from = self.free.partition_point(|&thread| thread < first);
        let to = self.free.partition_point(|&thread| thread <= last);
        Context { free: &self.free[from..to], threads, ..*self }
    }
}

/// The result of polling a generator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// An operation to perform now.
    Op {
        /// The operation.
        op: Invocation,
        /// The thread to perform it on, one of [`Context::free`].
        thread: Thread,
    },
    /// No operation is available before the next event or the time `until`.
    Pending {
        /// Nanoseconds since the start of the run, or `None` to wait for an event.
        until: Option<u64>,
    },
    /// The generator is exhausted.
    Done,
}

/// A source of operations.
pub trait Generator: Send {
    /// Polls for the next operation. A returned [`Next::Op`] is performed or [withheld](crate::WITHHELD), so
    /// a combinator must not discard one.
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next;

    /// Notifies the generator of an invocation or completion on one of its threads.
    fn update(&mut self, _cx: &Context<'_>, _thread: Thread, _event: &Op) {}

    /// Stops after `ops_max` operations.
    fn limit(self, ops_max: usize) -> Limit<Self>
    where
        Self: Sized,
    {
        Limit { inner: self, left: ops_max, counts_refusals: true }
    }

    /// Stops after `ops_max` operations that the store did not refuse, so that an outage does not
    /// use up a key.
    fn limit_unrefused(self, ops_max: usize) -> Limit<Self>
    where
        Self: Sized,
    {
        Limit { inner: self, left: ops_max, counts_refusals: false }
    }

    /// Stops once `limit` has passed since the first poll. Operations in flight are not affected.
    fn time_limit(self, limit: Duration) -> TimeLimit<Self>
    where
        Self: Sized,
    {
        TimeLimit { inner: self, limit: nanos(limit), end: None }
    }

    /// Calls `observe` with every invocation and completion.
    fn inspect<F: FnMut(&Op) + Send>(self, observe: F) -> Inspect<Self, F>
    where
        Self: Sized,
    {
        Inspect { inner: self, observe }
    }

    /// Spaces operations randomly, at `rate` per second on average over all threads together.
    fn stagger(self, rate: f64) -> Stagger<Self>
    where
        Self: Sized,
    {
        Stagger::new(self, rate)
    }

    /// Continues with `next` once all operations of this generator have completed.
    fn then(self, next: impl Generator + 'static) -> Phases
    where
        Self: Sized + 'static,
    {
        phases(vec![self.boxed(), next.boxed()])
    }

    /// Erases the generator's type.
    fn boxed(self) -> Box<dyn Generator>
    where
        Self: Sized + 'static,
    {
        Box::new(self)
    }
}

impl Generator for Box<dyn Generator> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        (**self).next(cx, rng)
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        (**self).update(cx, thread, event);
    }

    fn boxed(self) -> Box<dyn Generator> {
        self
    }
}

/// The combined result of child generators that had no operation: done if all are done, and
/// otherwise pending until the earliest of their times.
#[derive(Debug, Default)]
struct NoOp {
    pending: bool,
    until: Option<u64>,
}

impl NoOp {
    /// Merges a child's result, or returns it if it is an operation.
    fn take(&mut self, next: Next) -> Option<Next> {
        match next {
            Next::Op { .. } => return Some(next),
            Next::Pending { until } => {
                self.pending = true;
                self.until = sooner(self.until, until);
            }
            Next::Done => {}
        }
        None
    }

    /// Notes a child that was not polled because all its threads are busy.
    fn busy(&mut self) {
        self.pending = true;
    }

    fn answer(self) -> Next {
        if self.pending { Next::Pending { until: self.until } } else { Next::Done }
    }
}

/// The index of a thread in [`Context::threads`].
fn position(cx: &Context<'_>, thread: Thread) -> usize {
    cx.threads.binary_search(&thread).expect("a generator receives events only for its own threads")
}

/// The earlier of two times, where `None` means never.
fn sooner(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    a.into_iter().chain(b).min()
}

/// Converts a duration to nanoseconds, saturating.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
