//! The flag through which a signal handler stops a run early.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

/// The degree to which a run has been interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum InterruptLevel {
    /// Not interrupted.
    None,
    /// Invoke no further operations, wait for those in flight, heal, and skip the final reads.
    Stop,
    /// Operations in flight are abandoned too; faults are healed.
    HealOnly,
}

/// A shared interrupt flag, raised by a signal handler and polled by the runner.
#[derive(Debug, Clone, Default)]
pub struct Interrupt(Arc<State>);

#[derive(Debug, Default)]
struct State {
    level: AtomicU8,
    by: OnceLock<String>,
    signalled_at: Mutex<Option<Instant>>,
    is_wound_up: AtomicBool,
}

impl Interrupt {
    /// Creates a flag that has not been raised.
    pub fn new() -> Self {
        Self::default()
    }

    /// Escalates to [`InterruptLevel::Stop`], then to [`InterruptLevel::HealOnly`]. The first cause, such as
    /// `SIGINT`, is kept.
    pub fn raise(&self, by: &str) -> InterruptLevel {
        self.note_signal(by);
        self.0.by.get_or_init(|| by.to_owned());
        self.0
            .level
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |n| Some((n + 1).min(2)))
            .ok();
        self.level()
    }

    /// Ends the run as its time limit would. It still has its checkpoint, its final reads and a verdict.
    pub fn wind_up(&self, by: &str) {
        self.note_signal(by);
        self.0.is_wound_up.store(true, Ordering::Relaxed);
    }

    fn note_signal(&self, by: &str) {
        if by.starts_with("SIG") {
            *self.0.signalled_at.lock().expect("not poisoned") = Some(Instant::now());
        }
    }

    /// The time of the latest signal. A run that needed another has outlived the earlier ones.
    pub fn signalled_at(&self) -> Option<Instant> {
        *self.0.signalled_at.lock().expect("not poisoned")
    }

    /// Whether [`Self::wind_up`] has been called.
    pub fn is_wound_up(&self) -> bool {
        self.0.is_wound_up.load(Ordering::Relaxed)
    }

    /// Runs a future until it completes, or returns `None` once the interrupt reaches `level`.
    pub async fn unless<T>(
        &self,
        level: InterruptLevel,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let raised = async {
            while self.level() < level {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            biased;
            () = raised => None,
            output = future => Some(output),
        }
    }

    /// The cause of the first interrupt, if any.
    pub fn by(&self) -> Option<&str> {
        self.0.by.get().map(String::as_str)
    }

    /// The current level.
    pub fn level(&self) -> InterruptLevel {
        match self.0.level.load(Ordering::Relaxed) {
            0 => InterruptLevel::None,
            1 => InterruptLevel::Stop,
            _ => InterruptLevel::HealOnly,
        }
    }
}
