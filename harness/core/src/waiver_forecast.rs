//! Tells in advance which faults begin a probe: the part of a run in which a waived guarantee is not judged.

use deposed_checkers::{Guarantee, Guarantees, Waived};
use deposed_history::Disturbance;
use deposed_history::disturbance::{Clock, Disk, Links};

use crate::plan::Plan;
use crate::{Losses, System, Target};

/// The waivers of a run, as far as they follow from the kind of a fault.
pub struct WaiverForecast {
    settings: Guarantees,
    /// Whether a run can see that a replica has caught up.
    shows_lag: bool,
    replicas: usize,
}

impl WaiverForecast {
    /// Creates the forecast for a resolved plan.
    pub fn new(plan: &Plan, system: &dyn System) -> Self {
        let shows_lag = system.primaries().is_some() || system.state_source().is_some();
        let replicas = plan.cluster.nodes.iter().filter(|node| system.is_replica(node)).count();
        Self { settings: plan.system.guarantees.clone(), shows_lag, replicas }
    }

    /// Returns whether a fault on a target takes more by itself than the store tolerates. A storm never does, since
    /// it chooses the nodes that it restarts.
    pub fn exceeds_tolerance(&self, target: Option<&Target>, effect: Disturbance) -> bool {
        let replicas = self.replicas;
        let crashed = target.map_or(1, |target| target.size(replicas)).min(replicas);
        let wiped =
            if matches!(effect.disk, Disk::Wiped | Disk::WipedAtOnce) { crashed } else { 0 };
        effect.restarts_store()
            && effect.links != Links::Stormy
            && Losses { replicas, crashed, wiped }.beyond(&self.settings).is_some()
    }

    /// Counts the promises that a fault may end. Whether a clock leaves its bounds shows only when it strikes.
    pub fn count_ended(&self, effect: Disturbance) -> usize {
        let always = self.settings.waived_always();
        self.at_most(effect).guarantees().filter(|&guarantee| !always.contains(guarantee)).count()
    }

    /// Returns whether durability may not be promised after a fault with this effect.
    pub fn may_end_durability(&self, effect: Disturbance) -> bool {
        self.at_most(effect).contains(Guarantee::Durability)
    }

    /// Returns whether it certainly is not.
    pub fn ends_durability(&self, effect: Disturbance) -> bool {
        self.settings.waived_under(effect).contains(Guarantee::Durability)
    }

    fn at_most(&self, effect: Disturbance) -> Waived {
        let settings = &self.settings;
        let mut waived = settings.waived_under(effect);
        let has_clock_bounds = settings.clock_error_ms > 0 || settings.clock_drift > 0.0;
        if has_clock_bounds && effect.clock != Clock::True {
            waived.extend(&settings.waived_beyond_clock_bounds());
        }
        if matches!(effect.disk, Disk::Wiped | Disk::WipedAtOnce)
            || effect.damages_data() && !self.shows_lag
        {
            waived.extend(&settings.waived_after_amnesia());
        }
        waived
    }
}
