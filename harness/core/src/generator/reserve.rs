//! The division of threads among generators.

use std::ops::Range;

use deposed_history::Op;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, NoOp, Thread, position};

/// See [`reserve()`].
pub struct Reserve {
    /// Each generator with its range of positions in [`Context::threads`].
    parts: Vec<(Range<usize>, Box<dyn Generator>)>,
}

/// Reserves the given number of threads for each generator, in order, and the remaining ones for
/// `rest`. If there are too few threads, the last generators get fewer or none.
pub fn reserve(parts: Vec<(usize, Box<dyn Generator>)>, rest: Box<dyn Generator>) -> Reserve {
    let mut from = 0;
    let mut reserved = Vec::with_capacity(parts.len() + 1);
    for (threads, generator) in parts {
        reserved.push((from..from + threads, generator));
        from += threads;
    }
    reserved.push((from..usize::MAX, rest));
    Reserve { parts: reserved }
}

impl Generator for Reserve {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        let mut none = NoOp::default();
        let first = rng.random_range(..self.parts.len());
        for i in 0..self.parts.len() {
            let position = (first + i) % self.parts.len();
            let (range, part) = &mut self.parts[position];
            let positions = clamp(range, cx.threads.len());
            if positions.is_empty() {
                continue; // A generator without threads counts as done.
            }
            let cx = cx.within(positions);
            if cx.free.is_empty() {
                none.busy();
            } else if let Some(op) = none.take(part.next(&cx, rng)) {
                return op;
            }
        }
        none.answer()
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        let position = position(cx, thread);
        for (range, part) in &mut self.parts {
            if range.contains(&position) {
                part.update(&cx.within(clamp(range, cx.threads.len())), thread, event);
            }
        }
    }
}

fn clamp(range: &Range<usize>, len: usize) -> Range<usize> {
    range.start.min(len)..range.end.min(len)
}
