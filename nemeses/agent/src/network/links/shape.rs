//! The parameters of a degraded link, and a simulation of their effect on each packet.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The impairment of one direction of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shape {
    /// The percentage of packets that are dropped.
    pub loss_pct: f64,
    /// The percentage that skip the delay and so overtake others.
    pub reorder_pct: f64,
    /// The delay, in milliseconds.
    pub delay_ms: f64,
    /// The maximum uniform deviation from the delay, in milliseconds.
    pub jitter_ms: f64,
    /// The bandwidth in kbit/s, or 0 for no limit.
    pub rate_kbit: f64,
}

/// The longest queueing delay on a rate-limited link. Excess packets are dropped.
const BACKLOG_MAX: Duration = Duration::from_secs(1);

impl Shape {
    /// Returns the reason why the parameters are invalid, if they are.
    pub fn validation_error(&self) -> Option<&'static str> {
        let percentages = [self.loss_pct, self.reorder_pct];
        let amounts = [self.delay_ms, self.jitter_ms, self.rate_kbit];
        if percentages.iter().any(|p| !(0.0..=100.0).contains(p)) {
            Some("a percentage is between 0 and 100")
        } else if amounts.iter().any(|amount| !amount.is_finite() || *amount < 0.0) {
            Some("delay, jitter and rate must be positive")
        } else if self.delay_ms + self.jitter_ms > 60_000.0 {
            Some("delay plus jitter must not exceed 60 s")
        } else if self.reorder_pct > 0.0 && self.delay_ms == 0.0 {
            Some("packets are reordered by delaying the others: give a delay")
        } else if *self == Self::default() {
            Some("it leaves every packet alone")
        } else {
            None
        }
    }
}

/// The decision about one packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Lost,
    Passes {
        /// The delivery time, on the same clock as the arrival time.
        at: Duration,
        /// Whether it overtakes others.
        early: bool,
    },
}

/// A seeded simulation of a link.
#[derive(Debug, Clone)]
pub(super) struct Link {
    shape: Shape,
    rng: fastrand::Rng,
    /// The time at which earlier packets will have been transmitted.
    busy_until: Duration,
}

impl Link {
    pub(super) fn new(shape: Shape, seed: u64) -> Self {
        Self { shape, rng: fastrand::Rng::with_seed(seed), busy_until: Duration::ZERO }
    }

    /// Decides on a packet that arrives at `now`.
    pub(super) fn verdict(&mut self, now: Duration, bytes: u64) -> Verdict {
        let Shape { loss_pct, reorder_pct, .. } = self.shape;
        if self.chance(loss_pct) {
            return Verdict::Lost;
        }
        let sent = if self.shape.rate_kbit > 0.0 {
            let free = self.busy_until.max(now);
            if free - now > BACKLOG_MAX {
                return Verdict::Lost;
            }
            self.busy_until =
                free + Duration::from_secs_f64(bytes as f64 * 8.0 / (self.shape.rate_kbit * 1e3));
            self.busy_until
        } else {
            now
        };
        let early = self.chance(reorder_pct);
        let varied = self.shape.jitter_ms * (2.0 * self.rng.f64() - 1.0);
        let delay = if early { 0.0 } else { (self.shape.delay_ms + varied).max(0.0) };
        Verdict::Passes { at: sent + Duration::from_secs_f64(delay / 1e3), early }
    }

    fn chance(&mut self, percent: f64) -> bool {
        percent > 0.0 && self.rng.f64() * 100.0 < percent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn verdicts(shape: Shape, packets: u32, every: Duration) -> Vec<Verdict> {
        let mut link = Link::new(shape, 7);
        (0..packets).map(|n| link.verdict(every * n, 1000)).collect()
    }

    fn share(verdicts: &[Verdict], is: impl Fn(&Verdict) -> bool) -> f64 {
        verdicts.iter().filter(|verdict| is(verdict)).count() as f64 / verdicts.len() as f64 * 100.0
    }

    #[test]
    fn probabilities_match_the_shape() {
        let shape = Shape { loss_pct: 30.0, reorder_pct: 5.0, delay_ms: 50.0, ..Shape::default() };
        let all = verdicts(shape, 100_000, MS);
        assert!((share(&all, |f| *f == Verdict::Lost) - 30.0).abs() < 1.0);
        let passed: Vec<Verdict> = all.into_iter().filter(|f| *f != Verdict::Lost).collect();
        let is_early = |f: &Verdict| matches!(f, Verdict::Passes { early: true, .. });
        assert!((share(&passed, is_early) - 5.0).abs() < 1.0);
        let quiet = verdicts(Shape { delay_ms: 1.0, ..Shape::default() }, 1000, MS);
        let plain = |f: &Verdict| matches!(f, Verdict::Passes { early: false, .. });
        assert_eq!(share(&quiet, plain), 100.0);
    }

    #[test]
    fn delays_stay_within_the_jitter() {
        let shape = Shape { delay_ms: 50.0, jitter_ms: 20.0, ..Shape::default() };
        let delays: Vec<f64> = verdicts(shape, 10_000, MS)
            .iter()
            .zip(0..)
            .map(|(verdict, n)| match verdict {
                Verdict::Passes { at, .. } => (*at - MS * n).as_secs_f64() * 1e3,
                Verdict::Lost => panic!("nothing is lost"),
            })
            .collect();
        assert!(delays.iter().all(|delay| (30.0..=70.0).contains(delay)));
        let mean = delays.iter().sum::<f64>() / delays.len() as f64;
        assert!((mean - 50.0).abs() < 1.0, "{mean}");
        assert!(delays.iter().any(|d| *d < 35.0) && delays.iter().any(|d| *d > 65.0));
    }

    #[test]
    fn rate_limit_drops_excess_packets() {
        // 1000 bytes each millisecond are 8000 kbit/s.
        let shape = Shape { rate_kbit: 800.0, ..Shape::default() };
        let all = verdicts(shape, 20_000, MS);
        let last = all.iter().filter_map(|f| match f {
            Verdict::Passes { at, .. } => Some(*at),
            Verdict::Lost => None,
        });
        assert!(last.clone().max().unwrap() < Duration::from_secs(20) + BACKLOG_MAX * 2);
        let passed = last.count() as f64;
        assert!((passed - 2100.0).abs() < 50.0, "{passed}");
    }

    #[test]
    fn invalid_shapes_are_explained() {
        let validation_error = |shape: Shape| shape.validation_error().unwrap_or_default();
        assert!(validation_error(Shape::default()).contains("leaves every packet alone"));
        assert!(
            validation_error(Shape { loss_pct: 101.0, ..Shape::default() }).contains("percentage")
        );
        assert!(
            validation_error(Shape { reorder_pct: 5.0, ..Shape::default() })
                .contains("give a delay")
        );
        assert!(
            validation_error(Shape { delay_ms: f64::NAN, ..Shape::default() }).contains("positive")
        );
        assert_eq!(validation_error(Shape { loss_pct: 30.0, ..Shape::default() }), "");
    }
}
