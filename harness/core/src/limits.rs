//! The time and memory that a run may take.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Time and memory limits of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Duration of the phase in which clients and faults are active.
    #[serde(with = "humantime_serde")]
    pub time: Duration,
    /// Time after which an operation counts as indeterminate.
    #[serde(with = "humantime_serde")]
    pub op_timeout: Duration,
    /// The longest time for which one operation on each node goes on waiting while a fault lasts.
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub patience: Option<Duration>,
    /// See [`Limits::recovery_time()`]. Resolving a plan derives it from the store's timers.
    #[serde(with = "humantime_serde")]
    pub recovery_time: Option<Duration>,
    /// Time budget of each checker.
    #[serde(with = "humantime_serde")]
    pub check_time: Duration,
    /// Memory for the searches of each checker, in bytes.
    pub check_memory_bytes: u64,
    /// Threads for each checker. `None` uses all cores.
    pub check_threads: Option<usize>,
}

impl Limits {
    /// The least recovery time, unless the user sets one.
    pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(15);

    /// The time that the healed store gets to serve again, under load and then in the final phase.
    pub fn recovery_time(&self) -> Duration {
        self.recovery_time.unwrap_or(Self::RECOVERY_TIME)
    }

    /// The time for which replicas that have stopped changing may disagree: twice the recovery time.
    pub fn convergence_time(&self) -> Duration {
        self.recovery_time().saturating_mul(2)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(60),
            op_timeout: Duration::from_secs(5),
            patience: None,
            recovery_time: None,
            check_time: Duration::from_secs(60),
            check_memory_bytes: 4 << 30,
            check_threads: None,
        }
    }
}
