//! The failed attempts at one duty.

use deposed_core::scenario::{Duty, Shortfall};
use deposed_history::OpType;

use super::Call;

/// The number of failures that are more than bad luck.
pub(super) const FAILURES_MIN: u64 = 3;

/// The attempts that have failed since an inspection began. Times are in nanoseconds.
#[derive(Debug, Clone, Default)]
pub(super) struct Streak {
    pub(super) attempts: u64,
    began_at: u64,
    pub(super) failed_at: u64,
    witness: Vec<u64>,
    error: String,
    has_timeouts: bool,
}

impl Streak {
    pub(super) fn add(&mut self, call: &Call<'_>) {
        if self.attempts == 0 {
            self.began_at = call.invoked_at;
        }
        self.attempts += 1;
        self.failed_at = call.completion.time;
        self.witness.truncate(1);
        self.witness.push(call.index);
        let otherwise =
            if call.completion.kind == OpType::Ok { "a reply that lacked it" } else { "no reply" };
        self.error = call.completion.error.as_str().unwrap_or(otherwise).to_owned();
        self.has_timeouts |= call.has_timed_out();
    }

    pub(super) const fn lasted_ns(&self) -> u64 {
        self.failed_at.saturating_sub(self.began_at)
    }

    /// Returns the shortfall, if the streak has outlasted the recovery time, or is long and still going on.
    pub(super) fn shortfall(
        &self,
        duty: Duty,
        has_ended: bool,
        recovery_ns: u64,
    ) -> Option<Shortfall> {
        let is_late = self.attempts > 1 && self.lasted_ns() >= recovery_ns;
        (is_late || !has_ended && self.attempts >= FAILURES_MIN).then(|| Shortfall {
            attempts: self.attempts,
            lasted_ns: self.lasted_ns(),
            witness: self.witness.clone(),
            has_ended,
            has_timeouts: self.has_timeouts,
            ..Shortfall::new(duty, &self.error)
        })
    }
}
