//! The steps of a walk that put the guarantee of progress to the test.
//!
//! The other waits of a walk run out after a few failover times, which is too soon to blame the
//! store. These outlast the recovery time, but end as soon as the store does what it should.

use std::time::Duration;

use deposed_core::scenario::{Condition, Load, Role, Step};

use super::Planner;

/// The share of the walks that let the store idle, which takes seconds even if it is quiet.
const IDLING_WALKS: f64 = 1.0 / 3.0;

impl Planner<'_> {
    /// Waits for one write, if the faults at that moment leave a majority that must serve it.
    pub(super) fn await_progress(&mut self) {
        let Some(within) = self.lapse_time() else { return };
        let load = self.steps.iter().rfind(|step| matches!(step, Step::Load(_)));
        match load {
            Some(Step::Load(Load::Writes(_))) => {
                self.wait([Condition::Progress, Condition::Drained], within);
            }
            _ => self.wait([Condition::Progress], within),
        }
    }

    /// Sometimes lets the store idle before the first fault, to see how quiet it is when healthy.
    pub(super) fn maybe_measure_quiet(&mut self) {
        if self.chance(IDLING_WALKS) {
            self.idle();
        }
    }

    /// Sometimes waits for a node that has just returned to catch up, or for the store to calm down.
    pub(super) fn maybe_await_rest(&mut self) {
        let Some(within) = self.lapse_time() else { return };
        if self.request.layout.replicas > 1 && self.chance(0.3) {
            self.wait([Condition::CaughtUp(Role::Returned)], within);
        }
        let is_quiet = |step: &Step| match step {
            Step::Wait { any, .. } => any.contains(&Condition::Quiet),
            _ => false,
        };
        if self.steps.iter().any(is_quiet) && self.chance(0.3) {
            self.idle();
        }
    }

    fn idle(&mut self) {
        let Some(within) = self.lapse_time() else { return };
        self.set_load(Load::Idle);
        self.wait([Condition::Drained], self.failovers(2));
        self.wait([Condition::Quiet], within);
        self.set_load(Load::Normal);
    }

    /// The time in which a lapse shows. It allows for a restart that ends after the wait has begun.
    pub(super) fn lapse_time(&self) -> Option<Duration> {
        self.request.layout.progress_bound.map(|bound| bound * 3 / 2)
    }
}
