//! The state that the faults of one run share.

mod damage_log;
mod removed;
mod tried_points;

use std::sync::{Arc, Mutex};

use crate::agents::Agents;
pub use damage_log::DamageLog;
pub use removed::Removed;
pub use tried_points::TriedPoints;

/// State that all nemeses of a run share.
#[derive(Clone, Default)]
pub struct SharedState {
    /// The node agents.
    pub agents: Agents,
    /// The nodes that a change of membership has taken out of the cluster.
    pub removed: Removed,
    /// The damage that has been done to the store's data.
    pub damage: DamageLog,
    /// The nodes that the run's upgrade has moved to the new build so far.
    pub upgrade: Arc<Mutex<Vec<String>>>,
    /// The crash points that have been tried and seen.
    pub tried: TriedPoints,
    /// Whether the faults are those of a walk.
    pub is_walk: bool,
}
