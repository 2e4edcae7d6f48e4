//! Start times and durations of injections.
//!
//! Defaults shrink to fit a short run. Values that the user gave are honoured or refused.

use std::time::Duration;

use deposed_core::FaultPlan;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

const SECOND: Duration = Duration::from_secs(1);
/// The time reserved for choosing and applying a fault.
const OVERHEAD: Duration = Duration::from_millis(500);
/// The failover times for which a fault waits in its first turn. An election can fail, and a store
/// then backs off for longer than a failover usually takes.
const PATIENT_FAILOVERS: u32 = 10;
/// The time that a majority stays down in its turn: so short that nothing has timed out by then.
pub(super) const QUICK_RESTART: Duration = Duration::from_millis(200);

/// The timing of a run's faults. Times are measured from the start of the workload.
#[derive(Debug, Clone)]
pub(crate) struct Timing {
    /// The mean time between starts of one fault. Without it, the faults take turns.
    interval: Option<Duration>,
    /// The mean duration, or the exact one if `exact_duration` is set.
    pub(super) duration: Duration,
    pub(crate) exact_duration: bool,
    /// The time that a fault must last for the store to notice it. Zero if that is unknown, or if
    /// the duration is not a default.
    detection: Duration,
    /// The fault-free time at the start.
    pub(super) warm_up: Duration,
    /// The fault-free time between turns.
    pub(crate) rest: Duration,
    /// The usual limit of a wait for a new leader.
    pub(crate) failover_limit: Duration,
    /// The limit that allows for several failed elections.
    patient_failover_limit: Duration,
    faults: u32,
    pub(super) end: Duration,
    overtime: Duration,
}

impl Timing {
    pub(crate) fn new(
        plan: &FaultPlan,
        faults: u32,
        end: Duration,
        failover_time: Option<Duration>,
    ) -> Self {
        let faults = faults.max(1);
        let comfortable = SECOND * 10 * faults;
        let scaled =
            |default: Duration| default.mul_f64(end.div_duration_f64(comfortable).min(1.0));
        let duration = plan.duration.unwrap_or_else(|| {
            let default = scaled(SECOND * 4).max(SECOND);
            plan.interval.map_or(default, |interval| default.min(interval / 2))
        });
        let interval = plan.interval;
        let turns = if interval.is_some() { 1 } else { faults };
        let slack = end.saturating_sub((duration + OVERHEAD).saturating_mul(turns)) / (turns + 1);
        let detection = failover_time
            .filter(|_| plan.duration.is_none())
            .map_or(Duration::ZERO, |time| time + time / 4);
        let failover_limit = failover_time.map_or(SECOND * 15, |time| (time * 2).max(SECOND * 6));
        let failed_elections = failover_time.unwrap_or_default() * PATIENT_FAILOVERS;
        Self {
            interval,
            duration,
            exact_duration: plan.duration.is_some(),
            detection: plan.interval.map_or(detection, |interval| detection.min(interval / 2)),
            warm_up: scaled(SECOND * 2).min(slack),
            rest: scaled(SECOND * 4).min(slack),
            failover_limit,
            patient_failover_limit: failover_limit.max(failed_elections),
            faults,
            end,
            overtime: plan.overtime.unwrap_or_default(),
        }
    }

    /// Returns the timing of a fault's first turn, for which the run is prolonged if the plan allows.
    pub(crate) fn with_overtime(&self) -> Self {
        Self { end: self.latest_end(), overtime: Duration::ZERO, ..self.clone() }
    }

    /// Returns the timing under which a wait for a new leader allows for several failed elections.
    pub(crate) fn patient(&self) -> Self {
        Self { failover_limit: self.patient_failover_limit, ..self.clone() }
    }

    /// Returns the time at which a prolonged run ends at the latest.
    pub(crate) fn latest_end(&self) -> Duration {
        self.end.saturating_add(self.overtime)
    }

    /// Refuses explicit timing that cannot be honoured.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let Self { duration, end, .. } = *self;
        if duration.is_zero() || self.interval == Some(Duration::ZERO) {
            return Err("--fault-duration and --fault-interval must be greater than zero".into());
        }
        let turns = if self.takes_turns() { self.faults } else { 1 };
        let needed = (duration + OVERHEAD).saturating_mul(turns);
        if self.exact_duration && needed > end {
            return Err(format!(
                "injecting each fault once for {duration:?} takes {needed:?}, but the run lasts \
                 {end:?}; raise --time or lower --fault-duration"
            ));
        }
        match self.interval {
            // The interval is irrelevant if there is no time for a second injection.
            Some(interval) if interval < duration && self.fits(self.warm_up + interval) => {
                Err(format!(
                    "a fault that lasts {duration:?} cannot start every {interval:?}; raise \
                 --fault-interval or lower --fault-duration"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether only one fault is active at a time.
    pub(crate) fn takes_turns(&self) -> bool {
        self.interval.is_none()
    }

    /// Returns how long a trigger stays armed: so long that the other faults still get their turns.
    pub(crate) fn trigger_wait(&self) -> Duration {
        if self.takes_turns() && self.faults > 1 { self.end / (self.faults * 2) } else { self.end }
    }

    /// Returns the time that a turn is expected to take, with the rest after it.
    pub(crate) fn usual_turn(&self) -> Duration {
        self.duration.max(self.detection) + OVERHEAD + self.rest
    }

    /// Returns a time that no turn undercuts on average.
    pub(crate) fn shortest_turn(&self) -> Duration {
        self.rest + (self.duration / 3).min(OVERHEAD)
    }

    /// Returns the time of a fault's first injection. Faults are staggered in the order listed.
    pub(crate) fn first_start(&self, fault: u32) -> Duration {
        let room = self.end.saturating_sub(self.warm_up + self.duration + OVERHEAD);
        self.warm_up + self.interval.unwrap_or(OVERHEAD).min(room) * fault / self.faults
    }

    /// Returns the time at which the injection of a series after `done` others is due. The series takes up the first
    /// two thirds of the run, so that other faults strike both during it and after it.
    pub(crate) fn next_in_series(&self, done: usize, length: usize) -> Duration {
        self.first_start(0) + self.end.mul_f64(2.0 / 3.0 * done as f64 / length as f64)
    }

    pub(crate) fn draw_duration(&self, rng: &mut ChaCha8Rng) -> Duration {
        match self.exact_duration {
            true => self.duration,
            false => self.duration.mul_f64(rng.random_range(0.6..1.4)),
        }
    }

    /// Returns how long a fault must last for every node to notice it. Like
    /// [`Self::failover_wait`], this leaves a turn for the faults that have had none.
    pub(crate) fn detection_wait(&self, now: Duration, turns_so_far: u64) -> Duration {
        self.detection.min(self.failover_wait(now, turns_so_far))
    }

    /// Draws the time from the planned end of an injection to the fault's next start. The
    /// jitter keeps faults out of phase with each other and with the store's timers.
    pub(crate) fn draw_gap(&self, rng: &mut ChaCha8Rng) -> Duration {
        let mean = self.interval.unwrap_or_default().saturating_sub(self.duration);
        mean.mul_f64(rng.random_range(0.5..1.5))
    }

    /// Returns whether an injection that starts at `now` has enough time left.
    pub(crate) fn fits(&self, now: Duration) -> bool {
        now + self.duration / if self.exact_duration { 1 } else { 2 } <= self.end
    }

    /// Returns how long to wait for a failover, leaving a turn for the faults that have had none.
    pub(crate) fn failover_wait(&self, now: Duration, turns_so_far: u64) -> Duration {
        let waiting = u64::from(self.faults).saturating_sub(turns_so_far) as u32;
        let reserved = (self.duration + self.rest + SECOND * 2) * waiting;
        self.failover_limit.min(self.end.saturating_sub(now + reserved))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn timing(interval: Option<u32>, duration: Option<u32>, faults: u32, end: u32) -> Timing {
        let [interval, duration] = [interval, duration].map(|value| value.map(|s| SECOND * s));
        let plan = FaultPlan { interval, duration, ..FaultPlan::default() };
        Timing::new(&plan, faults, SECOND * end, None)
    }

    #[test]
    fn explicit_timing_is_never_rescaled() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let timing = timing(Some(40), Some(22), 3, 35);
        assert_eq!(timing.validate(), Ok(()));
        assert_eq!(timing.draw_duration(rng), SECOND * 22);
        assert!(timing.fits(timing.first_start(2)) && !timing.fits(SECOND * 14));
        let gaps: Duration = (0..10_000).map(|_| timing.draw_gap(rng)).sum();
        assert!((gaps / 10_000).abs_diff(SECOND * 18) < SECOND / 4);
    }

    #[test]
    fn only_default_durations_outlast_the_failover_time() {
        let wait = |plan: &FaultPlan, end| {
            Timing::new(plan, 2, SECOND * end, Some(SECOND * 12)).detection_wait(SECOND * 2, 1)
        };
        let default = FaultPlan::default();
        assert_eq!(wait(&default, 60), SECOND * 15);
        assert!(wait(&default, 20) < SECOND * 12, "the other fault needs its turn");
        let explicit = FaultPlan { duration: Some(SECOND), ..FaultPlan::default() };
        assert_eq!(wait(&explicit, 60), Duration::ZERO);
    }

    #[test]
    fn a_first_turn_is_whole_even_after_a_slow_restart() {
        let plan = FaultPlan { overtime: Some(SECOND * 300), ..FaultPlan::default() };
        let timing = Timing::new(&plan, 2, SECOND * 60, Some(SECOND * 12));
        for late in [SECOND * 55, SECOND * 90] {
            assert!(timing.detection_wait(late, 2) < SECOND * 12);
            assert!(timing.with_overtime().fits(late));
            assert_eq!(timing.with_overtime().detection_wait(late, 2), SECOND * 15);
        }
        assert!(!timing.fits(SECOND * 90), "later turns get no overtime");
    }

    #[test]
    fn a_patient_wait_outlasts_failed_elections_and_the_time_of_the_run() {
        let plan = FaultPlan { overtime: Some(SECOND * 120), ..FaultPlan::default() };
        let timing = Timing::new(&plan, 1, SECOND * 15, Some(SECOND * 6)).with_overtime();
        assert_eq!(timing.failover_wait(SECOND * 2, 1), SECOND * 12);
        assert_eq!(timing.patient().failover_wait(SECOND * 2, 1), SECOND * 60);
    }

    #[test]
    fn impossible_timing_is_refused() {
        for (timing, hint) in [
            (timing(None, Some(22), 1, 20), "raise --time"),
            (timing(None, Some(8), 3, 20), "raise --time"),
            (timing(Some(5), Some(8), 1, 60), "cannot start every 5s"),
            (timing(Some(0), None, 1, 60), "greater than zero"),
        ] {
            assert!(timing.validate().unwrap_err().contains(hint), "{timing:?}");
        }
    }

    #[test]
    fn defaults_give_every_fault_a_turn_in_a_short_run() {
        for end in 6..60 {
            let timing = timing(None, None, 3, end);
            let mut now = timing.first_start(0);
            for injection in 1..=3 {
                assert!(timing.fits(now), "{timing:?}");
                let longest =
                    timing.duration.mul_f64(1.4).max(timing.failover_wait(now, injection));
                now += longest + OVERHEAD + timing.rest;
            }
        }
    }
}
