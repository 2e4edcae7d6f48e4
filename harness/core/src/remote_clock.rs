//! Measures a node's wall clock against the controller's, using Cristian's algorithm.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use deposed_agent::host::ReadClock;

use crate::{Remote, RemoteError};

/// Number of round trips. The shortest one gives the tightest bound.
const ROUNDS: usize = 5;

/// One reading of a node's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    /// The node's time, in nanoseconds since the Unix epoch.
    pub wall_ns: i64,
    /// The node's time minus the controller's, in nanoseconds.
    pub offset_ns: i64,
    /// The midpoint of the round trip on the controller's monotonic clock.
    pub at: Instant,
    /// Half the round trip, which bounds the error of `at` and `offset_ns`.
    pub error: Duration,
}

impl ClockReading {
    /// Reads a node's clock.
    ///
    /// # Errors
    /// If the node is unreachable.
    pub async fn take(remote: &dyn Remote) -> Result<Self, RemoteError> {
        let mut best = Self::round_trip(remote).await?;
        for _ in 1..ROUNDS {
            best = std::cmp::min_by_key(best, Self::round_trip(remote).await?, |r| r.error);
        }
        Ok(best)
    }

    async fn round_trip(remote: &dyn Remote) -> Result<Self, RemoteError> {
        let wall = SystemTime::now();
        let start = Instant::now();
        let wall_ns = remote.ask(ReadClock).await?;
        let error = start.elapsed() / 2;
        let local = (wall + error).duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Self { wall_ns, offset_ns: wall_ns - local.as_nanos() as i64, at: start + error, error })
    }
}
