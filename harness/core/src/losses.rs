//! The replicas that are without their data at one moment, and whether a store tolerates that.
//!
//! A replica has lost its memory from when a fault may end its processes until it has rejoined. Among three replicas of
//! a store that tolerates the crash of a minority:
//!
//! ```text
//! n1   ──× killed ─── started ─── joined ─────────────
//! n2   ──────────────────────×¹ ─────────────×² ──────
//! ```
//!
//! At 1, two replicas would be without their data. So the executor holds that kill back until 2. If the user asks
//! for both at once, the history says so, and the rest of the run is a [probe](crate::Waivers).

use deposed_checkers::Guarantees;
use deposed_history::disturbance::Disk;
use deposed_history::orchestrator::Outage;
use deposed_history::{Disturbance, Injection};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The numbers of replicas that have lost something and have not rejoined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// All replicas of the cluster.
    pub replicas: usize,
    /// Those that may have lost their memory.
    pub crashed: usize,
    /// Those that have lost their disks too.
    pub wiped: usize,
}

impl Losses {
    /// The parameter under which an injection records the losses, its own included.
    pub const PARAMETER: &str = "losses";

    /// Counts the losses among some replicas from the effects on each node. A node may have several.
    pub fn count(replicas: &[String], effects: &[(String, Disturbance)]) -> Self {
        let count = |is_loss: fn(Disturbance) -> bool| {
            let has_lost = |replica: &&String| {
                effects.iter().any(|(node, effect)| node == *replica && is_loss(*effect))
            };
            replicas.iter().filter(has_lost).count()
        };
        Self {
            replicas: replicas.len(),
            crashed: count(Disturbance::restarts_store),
            wiped: count(|effect| matches!(effect.disk, Disk::Wiped | Disk::WipedAtOnce)),
        }
    }

    /// Returns the losses when an injection began. One that adds none has no record, and neither has an outage that
    /// the store caused: that must not lower the demands on it.
    pub fn of(injection: &Injection) -> Option<Self> {
        Self::deserialize(json!(injection.choice.get(Self::PARAMETER)?)).ok()
    }

    /// Returns the losses when an injection began, if an orchestrator's kill had a part in them, which the executor does
    /// not count. A member that was killed is given `rejoin_ns` after its start.
    pub(crate) fn with_kills(
        injection: &Injection,
        all: &[Injection],
        members: &[String],
        rejoin_ns: u64,
    ) -> Option<Self> {
        let is_kill =
            |fault: &Injection| fault.is_by_orchestrator() && fault.fault != Outage::RESTART;
        let now = injection.begin.time;
        let active = Vec::from_iter(all.iter().filter(|fault| {
            let grace_ns = if is_kill(fault) { rejoin_ns } else { 0 };
            (is_kill(fault) || Self::of(fault).is_some())
                && fault.begin.time <= now
                && fault.healed.is_none_or(|healed| now <= healed.time.saturating_add(grace_ns))
        }));
        let effects = Vec::from_iter(active.iter().flat_map(|fault| fault.disturbances.clone()));
        active.into_iter().any(is_kill).then(|| Self::count(members, &effects))
    }

    /// Returns the name of the setting that tolerates less than this, if one does.
    pub fn beyond(self, settings: &Guarantees) -> Option<&'static str> {
        if self.crashed > settings.tolerates_crashes.among(self.replicas) {
            return Some("tolerates_crashes");
        }
        let disks = settings.tolerates_lost_disks.count.among(self.replicas);
        (self.wiped > disks).then_some("tolerates_lost_disks")
    }
}
