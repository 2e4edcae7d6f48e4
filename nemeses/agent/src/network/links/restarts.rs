//! The restarts of the store in a storm. They run in a thread, so that packets keep moving meanwhile.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::storm::StormRestart;
use crate::sys::sockets::listening_on;

/// The time between two starts of a store that may have exited by itself, for want of peers.
const REVIVAL_INTERVAL: Duration = Duration::from_secs(3);
/// The longest wait for a store to listen again. Some do so only once they have heard from a peer.
const LISTEN_TIME: Duration = Duration::from_secs(10);

enum Stage {
    Idle,
    /// A kill and a start are due, once the thread has ended.
    Due,
    Restarting,
    AwaitingPort {
        until: Duration,
    },
}

/// Kills and starts one node's store.
pub(super) struct Restarts {
    steps: StormRestart,
    stage: Stage,
    /// The steps that are running. The result says whether they have killed the store.
    thread: Option<JoinHandle<bool>>,
    next_revival: Duration,
    /// The kills so far.
    pub(super) count: u64,
}

impl Restarts {
    pub(super) fn new(steps: StormRestart, now: Duration) -> Self {
        Self {
            steps,
            stage: Stage::Idle,
            thread: None,
            next_revival: now + REVIVAL_INTERVAL,
            count: 0,
        }
    }

    /// Asks for a restart, which begins with the next call of [`Self::has_ended`].
    pub(super) const fn begin(&mut self) {
        self.stage = Stage::Due;
    }

    /// Takes the next step. Returns true once for each restart, when the store can take packets again.
    pub(super) fn has_ended(&mut self, now: Duration) -> bool {
        if self.thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return false;
        }
        self.join();
        match self.stage {
            Stage::Idle if now >= self.next_revival => {
                self.next_revival = now + REVIVAL_INTERVAL;
                self.spawn(false);
            }
            Stage::Idle => {}
            Stage::Due => {
                self.stage = Stage::Restarting;
                self.spawn(true);
            }
            Stage::Restarting => self.stage = Stage::AwaitingPort { until: now + LISTEN_TIME },
            Stage::AwaitingPort { until } => {
                let ports = &self.steps.ports;
                if ports.is_empty() || !listening_on(ports).is_empty() || now >= until {
                    self.stage = Stage::Idle;
                    return true;
                }
            }
        }
        false
    }

    /// Waits for the steps that are running, and returns the number of all kills.
    pub(super) fn finish(mut self) -> u64 {
        self.join();
        self.count
    }

    fn spawn(&mut self, kills: bool) {
        let StormRestart { stop, start, .. } = self.steps.clone();
        self.thread = Some(thread::spawn(move || {
            let has_killed = kills && stop.run().is_ok();
            // A store that does not start is for the controller to find, after the storm.
            let _ = start.run();
            has_killed
        }));
    }

    fn join(&mut self) {
        let has_killed = self.thread.take().is_some_and(|thread| thread.join().unwrap_or(false));
        self.count += u64::from(has_killed);
    }
}
