//! Limits on a generator's number of operations or running time.

use deposed_history::Op;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, Thread, sooner};
use crate::recovery::is_refusal;

/// See [`Generator::limit`] and [`Generator::limit_unrefused`].
#[derive(Debug, Clone)]
pub struct Limit<G> {
    pub(super) inner: G,
    pub(super) left: usize,
    pub(super) counts_refusals: bool,
}

impl<G: Generator> Generator for Limit<G> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        if self.left == 0 {
            return Next::Done;
        }
        let next = self.inner.next(cx, rng);
        if matches!(next, Next::Op { .. }) {
            self.left -= 1;
        }
        next
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        self.left += usize::from(!self.counts_refusals && is_refusal(event));
        self.inner.update(cx, thread, event);
    }
}

/// See [`Generator::time_limit`].
#[derive(Debug, Clone)]
pub struct TimeLimit<G> {
    pub(super) inner: G,
    pub(super) limit: u64,
    pub(super) end: Option<u64>,
}

impl<G: Generator> Generator for TimeLimit<G> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let end = *self.end.get_or_insert(cx.time.saturating_add(self.limit));
        if cx.time >= end {
            return Next::Done;
        }
        match self.inner.next(cx, rng) {
            Next::Pending { until } => Next::Pending { until: sooner(until, Some(end)) },
            next => next,
        }
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        self.inner.update(cx, thread, event);
    }
}
