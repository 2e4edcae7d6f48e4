//! Time and memory limits for a check.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

mod reservation;

pub(crate) use reservation::Reservation;

/// The limits of one check, shared by all its threads.
///
/// A budget limits the searches, whose cost can grow exponentially, and the verification of
/// witnesses. Passes over the history are not limited: like reading it, they take time and memory
/// in proportion to its size. Checkers are pure, so the caller supplies the clock.
#[derive(Clone)]
pub struct Budget {
    shared: Arc<Shared>,
    /// The deadline of the current step, measured from the start of the check.
    time_max: Duration,
    /// The number of threads a checker may use; at least 1.
    pub threads: usize,
}

/// State shared by a budget and every share derived from it.
struct Shared {
    elapsed: Box<dyn Fn() -> Duration + Send + Sync>,
    time_max: Duration,
    memory_max: u64,
    memory_used: AtomicU64,
    has_run_out: AtomicBool,
}

/// The grace period of [`Budget::late`], as a fraction of the time limit.
const GRACE: f64 = 0.05;

/// Loop iterations between two polls of the clock.
const STEPS_PER_POLL: usize = 4096;

/// The limit that a check reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    /// The time limit.
    #[error("the time budget of {0:?} ran out")]
    Time(Duration),
    /// The part of the time limit that one step was given; the limit itself has not been reached.
    #[error("this step's share of the time budget of {0:?} ran out")]
    TimeShare(Duration),
    /// The memory limit, in bytes.
    #[error("the memory budget of {} MiB would be exceeded", .0 >> 20)]
    Memory(u64),
}

impl Budget {
    /// Creates a budget. `elapsed` returns the time since the check began; `memory_max` is in
    /// bytes.
    pub fn new(
        elapsed: impl Fn() -> Duration + Send + Sync + 'static,
        time_max: Duration,
        memory_max: u64,
        threads: usize,
    ) -> Self {
        let elapsed = Box::new(elapsed);
        let memory_used = AtomicU64::new(0);
        let shared = Arc::new(Shared {
            elapsed,
            time_max,
            memory_max,
            memory_used,
            has_run_out: false.into(),
        });
        Self { shared, time_max, threads: threads.max(1) }
    }

    /// A single-threaded budget without limits, for tests and small histories.
    pub fn unlimited() -> Self {
        Self::new(|| Duration::ZERO, Duration::MAX, u64::MAX, 1)
    }

    /// Reads the clock.
    ///
    /// # Errors
    /// [`Exhausted::Time`] or [`Exhausted::TimeShare`] once the deadline has passed.
    pub fn check(&self) -> Result<(), Exhausted> {
        let limit = self.shared.time_max;
        match (self.shared.elapsed)() {
            elapsed if elapsed <= self.time_max => Ok(()),
            elapsed if elapsed < limit => Err(self.run_out(Exhausted::TimeShare(limit))),
            _ => Err(self.run_out(Exhausted::Time(limit))),
        }
    }

    /// Returns whether any step of the check has reached a limit, so that a larger budget may decide more.
    pub fn has_run_out(&self) -> bool {
        self.shared.has_run_out.load(Ordering::Relaxed)
    }

    fn run_out(&self, limit: Exhausted) -> Exhausted {
        self.shared.has_run_out.store(true, Ordering::Relaxed);
        limit
    }

    /// Wraps an iterator so that it yields an error once the deadline has passed.
    pub(crate) fn pace<I: IntoIterator>(
        &self,
        items: I,
    ) -> impl Iterator<Item = Result<I::Item, Exhausted>> + use<'_, I> {
        let mut steps = self.steps();
        items.into_iter().map(move |item| steps.step().map(|()| item))
    }

    /// Creates a step counter, for short loops that run very often.
    pub(crate) const fn steps(&self) -> Steps<'_> {
        Steps { budget: self, count: 0 }
    }

    /// Reserves `bytes`.
    ///
    /// # Errors
    /// [`Exhausted::Memory`] if that would exceed the limit. Nothing is reserved then.
    pub fn reserve(&self, bytes: u64) -> Result<(), Exhausted> {
        let Shared { memory_max, ref memory_used, .. } = *self.shared;
        let taken = |used: u64| used.checked_add(bytes).filter(|&used| used <= memory_max);
        // Adding first and rolling back could make another thread's reservation fail spuriously.
        match memory_used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, taken) {
            Ok(_) => Ok(()),
            Err(_) => Err(self.run_out(Exhausted::Memory(memory_max))),
        }
    }

    /// Releases `bytes` reserved earlier.
    pub fn release(&self, bytes: u64) {
        self.shared.memory_used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Reserves `bytes` until the returned guard is dropped.
    pub(crate) fn hold(&self, bytes: u64) -> Result<Reservation, Exhausted> {
        let mut reservation = Reservation::new(self);
        reservation.hold(bytes)?;
        Ok(reservation)
    }

    /// Extends the deadline by a short grace period, for describing an undecided result.
    #[must_use]
    pub(crate) fn late(&self) -> Self {
        let more = Duration::try_from_secs_f64(self.time_max.as_secs_f64() * GRACE);
        let time_max = self.time_max.saturating_add(more.unwrap_or_default());
        Self { time_max, ..self.clone() }
    }

    /// Limits a step to the fraction `part` of the remaining time.
    #[must_use]
    pub(crate) fn share(&self, part: f64) -> Self {
        let elapsed = (self.shared.elapsed)();
        let left = self.time_max.saturating_sub(elapsed);
        let share = Duration::try_from_secs_f64(left.as_secs_f64() * part).unwrap_or(left);
        // An expired budget must stay expired.
        Self { time_max: elapsed.saturating_add(share).min(self.time_max), ..self.clone() }
    }
}

/// A loop counter that polls the clock periodically.
pub(crate) struct Steps<'b> {
    budget: &'b Budget,
    count: usize,
}

impl Steps<'_> {
    /// Counts one step. Returns an error if the clock was polled and the deadline has passed.
    #[inline]
    pub(crate) fn step(&mut self) -> Result<(), Exhausted> {
        if self.count.is_multiple_of(STEPS_PER_POLL) {
            self.budget.check()?;
        }
        self.count += 1;
        Ok(())
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget")
            .field("time_max", &self.time_max)
            .field("memory_max", &self.shared.memory_max)
            .field("threads", &self.threads)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_share_is_not_reported_as_the_whole_budget() {
        let now = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&now);
        let elapsed = move || Duration::from_secs(clock.load(Ordering::Relaxed));
        let limit = Duration::from_secs(60);
        let share = Budget::new(elapsed, limit, 0, 1).share(0.5);
        for (seconds, expected) in [
            (30, Ok(())),
            (46, Err(Exhausted::TimeShare(limit))),
            (61, Err(Exhausted::Time(limit))),
        ] {
            now.store(seconds, Ordering::Relaxed);
            assert_eq!(share.check(), expected);
        }
    }
}
