//! Waiting for an orchestrator to start a container, which is not the store's time.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::error::SystemError;
use crate::Remote;

/// The longest wait for one start. A kubelet backs off for up to five minutes, and looks at a pod every 90 seconds.
pub(super) const BACK_OFF_MAX: Duration = Duration::from_secs(400);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time from the count of a start in which its process appears.
const LAUNCH_TIME: Duration = Duration::from_secs(8);

/// The times during one wait at which a container was found without a process.
#[derive(Default)]
pub(super) struct BackOff {
    /// The time since which it has had neither a process nor a start.
    since: Option<Instant>,
    /// The orchestrator's count of its starts.
    starts: Option<u64>,
    /// The growth of that count.
    new_starts: u64,
}

impl BackOff {
    /// Notes that the container has a process.
    pub(super) const fn end(&mut self) {
        self.since = None;
    }

    /// Notes that it has none, and pauses. Fails once that has lasted longer than any back-off.
    pub(super) async fn wait(
        &mut self,
        remote: &dyn Remote,
        starts: Option<u64>,
    ) -> Result<(), SystemError> {
        if let Some(now) = starts
            && let Some(before) = self.starts.replace(now)
            && now > before
        {
            self.new_starts += now - before;
            self.end();
        }
        if self.since.get_or_insert_with(Instant::now).elapsed() > BACK_OFF_MAX {
            let reason = format!(
                "its orchestrator has not started its container within {BACK_OFF_MAX:?}: see its events"
            );
            return Err(SystemError::refused(remote, reason));
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Returns whether the container has been started, although its process was too brief to be seen.
    pub(super) fn has_seen_start(&self) -> bool {
        self.failed_starts() > 0
    }

    pub(super) fn is_crash_loop(&self) -> bool {
        self.failed_starts() > 1
    }

    fn failed_starts(&self) -> u64 {
        let may_be_launching = self.since.is_none_or(|since| since.elapsed() < LAUNCH_TIME);
        self.new_starts.saturating_sub(may_be_launching.into())
    }
}
