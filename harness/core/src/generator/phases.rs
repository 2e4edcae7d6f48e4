//! Generators that run one after another.

use std::collections::VecDeque;

use deposed_history::Op;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, Thread};

/// See [`phases()`].
pub struct Phases(VecDeque<Box<dyn Generator>>);

/// Runs each generator until it is done and all its operations have completed.
pub fn phases(parts: Vec<Box<dyn Generator>>) -> Phases {
    Phases(parts.into())
}

impl Generator for Phases {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        while let Some(part) = self.0.front_mut() {
            match part.next(cx, rng) {
                Next::Done if self.0.len() == 1 || cx.free.len() == cx.threads.len() => {
                    self.0.pop_front();
                }
                Next::Done => return Next::Pending { until: None },
                next => return next,
            }
        }
        Next::Done
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if let Some(part) = self.0.front_mut() {
            part.update(cx, thread, event);
        }
    }
}
