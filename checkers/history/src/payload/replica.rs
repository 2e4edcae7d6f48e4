//! Samples of the replicas' committed positions, as `info` events of
//! [`Process::Nemesis`](crate::Process::Nemesis).
//!
//! | `f`           | value                                                              |
//! |---------------|--------------------------------------------------------------------|
//! | `state-query` | `{"id": 7, "linearizable": true}`, recorded before nodes are asked |
//! | `state`       | `{"query": 7, "node": "n1", "position": 42, "digest": "9f3a"}`     |
//!
//! A sample was thus taken between its query and its own event. `digest` is optional.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::monitor::{event, payload};
use crate::{History, Op, OpRef, Position};

const QUERY: &str = "state-query";
const STATE: &str = "state";

/// The announcement that nodes are about to be asked for their state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateQuery {
    /// A number that is unique in the history.
    pub id: u64,
    /// Whether an answer covers everything that any node had committed before the query.
    pub linearizable: bool,
}

impl StateQuery {
    /// Creates the event that records this query.
    pub fn to_op(self) -> Op {
        event(QUERY, self)
    }
}

/// A node's answer to a [`StateQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaState {
    /// The id of the query.
    pub query: u64,
    /// The node's name.
    pub node: String,
    /// The revision, transaction id or sequence number of the last committed change that it has.
    pub position: u64,
    /// A checksum of its data at that position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

impl ReplicaState {
    /// Creates the event that records this answer.
    pub fn to_op(&self) -> Op {
        event(STATE, self)
    }

    /// Decodes an event, or returns `None` if it is of another kind.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        payload(op, STATE)
    }
}

/// An answer together with its query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateSample {
    /// The place of the query's event in the history.
    pub asked: Position,
    /// The place of the answer's event in the history.
    pub answered: Position,
    /// See [`StateQuery::linearizable`].
    pub linearizable: bool,
    /// The answer.
    pub state: ReplicaState,
}

/// Returns all samples in the order of their answers, or `None` if no node was ever asked.
pub fn state_samples(history: &History) -> Option<Vec<StateSample>> {
    let mut queries = BTreeMap::new();
    let mut samples = Vec::new();
    for op in history.ops() {
        if let Some(query) = payload::<StateQuery>(op, QUERY) {
            queries.insert(query.id, (op.position(), query.linearizable));
        } else if let Some(state) = ReplicaState::parse(op)
            && let Some(&(asked, linearizable)) = queries.get(&state.query)
        {
            samples.push(StateSample { asked, answered: op.position(), linearizable, state });
        }
    }
    (!queries.is_empty()).then_some(samples)
}
