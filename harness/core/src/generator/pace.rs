//! Rate limiting.

use deposed_history::Op;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, Thread};

/// The backlog that a staggered generator catches up on. It absorbs timer latency, but is too short
/// to turn a stall of the store into a burst.
const CATCH_UP_NS: u64 = 10_000_000;

/// See [`Generator::stagger`].
///
/// Operations form a Poisson process. At most 10 ms of the time without a free thread is made up.
#[derive(Debug, Clone)]
pub struct Stagger<G> {
    inner: G,
    mean_ns: f64,
    due: Option<u64>,
}

impl<G: Generator> Stagger<G> {
    pub(super) fn new(inner: G, rate: f64) -> Self {
        assert!(rate > 0.0, "a rate of {rate} operations a second");
        Self { inner, mean_ns: 1e9 / rate, due: None }
    }

    /// Returns the generator itself, which can be polled without regard to the rate.
    pub const fn unpaced(&mut self) -> &mut G {
        &mut self.inner
    }
}

impl<G: Generator> Generator for Stagger<G> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let due = *self.due.get_or_insert(cx.time);
        if cx.time < due {
            return Next::Pending { until: Some(due) };
        }
        let next = self.inner.next(cx, rng);
        if matches!(next, Next::Op { .. }) {
            let uniform: f64 = rng.random();
            let interval = -(1.0 - uniform).ln() * self.mean_ns;
            let from = due.max(cx.time.saturating_sub(CATCH_UP_NS));
            self.due = Some(from.saturating_add(interval as u64));
        }
        next
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        self.inner.update(cx, thread, event);
    }
}
