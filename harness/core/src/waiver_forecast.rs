//! Tells in advance which faults begin a probe: the part of a run in which a waived guarantee is not judged.

use deposed_checkers::{Guarantee, Guarantees, Waived};
use deposed_history::Disturbance;
use deposed_history::disturbance::{Clock, Disk};

use crate::System;
use crate::plan::Plan;

/// The waivers of a run, as far as they follow from the kind of a fault.
pub struct WaiverForecast {
    settings: Guarantees,
    /// Whether a run can see that a replica has caught up.
    shows_lag: bool,
}

impl WaiverForecast {
    /// Creates the forecast for a resolved plan.
    pub fn new(plan: &Plan, system: &dyn System) -> Self {
        let shows_lag = system.primaries().is_some() || system.state_probe().is_some();
        Self { settings: plan.system.guarantees.clone(), shows_lag }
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
