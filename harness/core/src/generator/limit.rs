//! Limits on a generator's number of operations or running time.

use std::time::Duration;

use deposed_history::Op;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, Thread, nanos, sooner};
use crate::recovery::is_refusal;

/// See [`Generator::limit`] and [`Generator::limit_unrefused`].
#[derive(Debug, Clone)]
pub struct Limit<G> {
    inner: G,
    left: usize,
    counts_refusals: bool,
}

impl<G: Generator> Limit<G> {
    pub(super) const fn new(inner: G, ops_max: usize, counts_refusals: bool) -> Self {
        Self { inner, left: ops_max, counts_refusals }
    }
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
    inner: G,
    limit: u64,
    end: Option<u64>,
}

impl<G: Generator> TimeLimit<G> {
    pub(super) fn new(inner: G, limit: Duration) -> Self {
        Self { inner, limit: nanos(limit), end: None }
    }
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
