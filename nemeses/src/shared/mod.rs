//! The state that the faults of one run share.

mod damage_log;
mod obstructed_links;
mod removed;

use std::sync::{Arc, Mutex};

use deposed_core::plan::Plan;
use deposed_core::{Guarantees, Regions};
use deposed_history::Build;

use crate::agents::Agents;
pub use damage_log::DamageLog;
pub use obstructed_links::ObstructedLinks;
pub use removed::Removed;

/// State that all nemeses of a run share.
#[derive(Clone, Default)]
pub struct SharedState {
    /// The node agents.
    pub agents: Agents,
    /// The nodes that a change of membership has taken out of the cluster.
    pub removed: Removed,
    /// The damage that has been done to the store's data.
    pub damage: DamageLog,
    /// The steps of the run's upgrade so far: each node, and the build that it moved to.
    pub upgrade: Arc<Mutex<Vec<(String, Build)>>>,
    /// The links on which faults lose or hold packets.
    pub obstructed: ObstructedLinks,
    /// The regions, whose names the targets of faults may use.
    pub regions: Option<Regions>,
    /// The promises of the store, and what it tolerates.
    pub guarantees: Guarantees,
}

impl SharedState {
    /// Returns the state with which the run of a plan begins.
    pub(crate) fn of(plan: &Plan) -> Self {
        let damage = DamageLog::new(plan.faults.corruptions.clone());
        let guarantees = plan.system.guarantees.clone();
        Self { damage, guarantees, regions: plan.regions.clone(), ..Self::default() }
    }
}
