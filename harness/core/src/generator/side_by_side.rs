//! Generators that share the threads of a run without knowing of each other.

use std::ops::Range;

use deposed_history::Op;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use super::{Context, Generator, Next, NoOp, Thread};

/// See [`side_by_side()`].
pub struct SideBySide {
    /// The generators that are not done, each with its threads.
    parts: Vec<(Range<Thread>, Box<dyn Generator>)>,
}

/// Gives each generator the given number of threads, in order. Unlike [`reserve`](super::reserve),
/// it numbers the threads of each from 0, as if that generator had the run to itself.
pub fn side_by_side(parts: Vec<(usize, Box<dyn Generator>)>) -> SideBySide {
    let mut end = 0;
    let place = |(threads, generator)| {
        end += threads;
        (end - threads..end, generator)
    };
    SideBySide { parts: parts.into_iter().map(place).collect() }
}

/// Calls `use_it` with the context that a generator on the threads `own` sees.
fn within<T>(cx: &Context<'_>, own: &Range<Thread>, use_it: impl FnOnce(&Context<'_>) -> T) -> T {
    let renumber = |threads: &[Thread]| {
        Vec::from_iter(
            threads.iter().filter(|thread| own.contains(thread)).map(|thread| thread - own.start),
        )
    };
    let free = &renumber(cx.free);
    let threads = &renumber(cx.threads);
    use_it(&Context { time: cx.time, free, threads, processes: &cx.processes[own.clone()] })
}

impl Generator for SideBySide {
    fn next(&mut self, cx: &Context<'_>, rng: &mut ChaCha8Rng) -> Next {
        self.parts.shuffle(rng);
        let mut none = NoOp::default();
        let mut position = 0;
        while let Some((own, part)) = self.parts.get_mut(position) {
            let next = within(cx, own, |cx| match (cx.threads, cx.free) {
                ([], _) => Next::Done,
                (_, []) => Next::Pending { until: None },
                _ => part.next(cx, rng),
            });
            match next {
                Next::Op { op, thread } => return Next::Op { op, thread: own.start + thread },
                Next::Done => drop(self.parts.remove(position)),
                pending => {
                    none.take(pending);
                    position += 1;
                }
            }
        }
        none.answer()
    }

    fn update(&mut self, cx: &Context<'_>, thread: Thread, event: &Op) {
        if let Some((own, part)) = self.parts.iter_mut().find(|(own, _)| own.contains(&thread)) {
            within(cx, own, |cx| part.update(cx, thread - own.start, event));
        }
    }
}
