//! Observation of a generator's events.

use deposed_history::Op;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, Thread};

/// See [`Generator::inspect`].
pub struct Inspect<G, F> {
    pub(super) inner: G,
    pub(super) observe: F,
}

impl<G: Generator, F: FnMut(&Op) + Send> Generator for Inspect<G, F> {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        self.inner.next(cx, rng)
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        (self.observe)(event);
        self.inner.update(cx, thread, event);
    }
}
