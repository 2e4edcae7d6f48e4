//! The query for a replica's committed position and data digest, and the recording of its samples.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use deposed_history::{Op, ReplicaState, StateQuery};
use futures_util::future::join_all;

use crate::{EventSender, Remote};

/// The amount of detail that a sample needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateDetail {
    /// The position alone, which is cheap enough to sample under load.
    Position,
    /// The digest too, if the store offers one.
    Digest,
}

/// A way to ask a node for the last committed change that it has.
#[async_trait]
pub trait StateSource: Send + Sync {
    /// Whether an answer covers everything that any node had committed before the question. If not,
    /// a node may lag, and may report an older position while it replays its log.
    fn is_linearizable(&self) -> bool;

    /// Whether a node holds a replica, and so is asked.
    fn covers(&self, remote: &dyn Remote) -> bool;

    /// Returns a node's position, and the digest of its data at that position. Gives up by itself
    /// within seconds.
    ///
    /// # Errors
    /// The reason why there is no answer, which is usually that the node does not serve.
    async fn try_state(
        &self,
        remote: &dyn Remote,
        detail: StateDetail,
    ) -> Result<(u64, Option<String>), String>;

    /// Like [`Self::try_state`], for callers that expect some nodes not to serve.
    async fn state(
        &self,
        remote: &dyn Remote,
        detail: StateDetail,
    ) -> Option<(u64, Option<String>)> {
        self.try_state(remote, detail).await.ok()
    }
}

/// Asks nodes concurrently, records each answer as it arrives, and returns the answers.
pub async fn sample_states(
    source: &dyn StateSource,
    mut remotes: Vec<&dyn Remote>,
    detail: StateDetail,
    events: &EventSender,
) -> Vec<ReplicaState> {
    static QUERIES: AtomicU64 = AtomicU64::new(0);
    let id = QUERIES.fetch_add(1, Ordering::Relaxed);
    remotes.retain(|remote| source.covers(*remote));
    let record = |op: Op| async move { events.record_nemesis(&op.f, op.kind, op.value).await.ok() };
    let query = StateQuery { id, linearizable: source.is_linearizable() };
    // The interpreter itself ends the run if the history cannot be written.
    if remotes.is_empty() || record(query.to_op()).await.is_none() {
        return Vec::new();
    }
    let mut samples = Vec::new();
    for remote in remotes {
        samples.push(async move {
            let (position, digest) = source.state(remote, detail).await?;
            let node = remote.node().name.to_string();
            events.activity().position_given(&node);
            let state = ReplicaState { query: id, node, position, digest };
            record(state.to_op()).await.map(|()| state)
        });
    }
    join_all(samples).await.into_iter().flatten().collect()
}
