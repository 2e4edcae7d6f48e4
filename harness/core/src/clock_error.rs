//! Bounds on the error of node clocks during `clock` faults, derived from the history.

use std::collections::BTreeMap;

use deposed_checkers::Guarantees;
use deposed_history::disturbance::Clock;
use deposed_history::{Effect, Injection};

use crate::WrongTime;

/// Returns, for each node, the intervals in which a `clock` fault may have offset its wall clock.
/// A fault that was not seen to heal lasts until `end_ns`, the end of the history.
pub fn wrong_times(injections: &[Injection], end_ns: u64) -> BTreeMap<String, Vec<WrongTime>> {
    let mut wrong: BTreeMap<String, Vec<WrongTime>> = BTreeMap::new();
    for injection in injections.iter().filter(|injection| injection.effect() != Effect::Skipped) {
        let healed = injection.healed.filter(|_| injection.is_healed());
        let from_ns = injection.begin.time;
        let to_ns = healed.map_or(end_ns, |moment| moment.time);
        for (node, disturbance) in &injection.disturbances {
            let range = offset_range(disturbance.clock, to_ns.saturating_sub(from_ns));
            let Some((ahead_min_ns, ahead_max_ns)) = range else { continue };
            let time = WrongTime { from_ns, to_ns, ahead_min_ns, ahead_max_ns };
            wrong.entry(node.clone()).or_default().push(time);
        }
    }
    wrong
}

/// Returns the greatest offset between two clocks during a fault, in nanoseconds, if that or the rate of a
/// clock exceeds one of the `bounds`. It counts the `faults` that were active when this one began.
///
/// A suspend has no rate, so only `clock_error` bounds it. A fault that was not healed lasts for ever.
pub fn excessive_clock_offset(
    fault: &Injection,
    faults: &[Injection],
    bounds: &Guarantees,
) -> Option<i64> {
    const NEVER_NS: u64 = i64::MAX as u64;
    if !fault.has(|disturbance| disturbance.clock != Clock::True) {
        return None;
    }
    let healed_ns = |injection: &Injection| injection.healed.map_or(NEVER_NS, |end| end.time);
    let mut active = faults.to_vec();
    active.retain(|other| (other.begin.time..=healed_ns(other)).contains(&fault.begin.time));

    // The clocks of the clients are right.
    let mut behind_ns = 0;
    let mut ahead_ns = 0;
    for wrong in wrong_times(&active, NEVER_NS).values().flatten() {
        behind_ns = wrong.ahead_min_ns.min(behind_ns);
        ahead_ns = wrong.ahead_max_ns.max(ahead_ns);
    }
    let mut drift_ppm = 0;
    for disturbance in fault.disturbances.values() {
        match disturbance.clock {
            Clock::Stopped => {
                behind_ns = behind_ns.min(fault.begin.time as i64 - healed_ns(fault) as i64)
            }
            Clock::DriftPpm(ppm) => drift_ppm = ppm.unsigned_abs().max(drift_ppm),
            _ => {}
        }
    }
    let offset_ns = ahead_ns.saturating_sub(behind_ns);

    let exceeds = |value: f64, bound: f64| bound > 0.0 && value > bound;
    let is_excessive = exceeds(offset_ns as f64 / 1e6, bounds.clock_error_ms as f64)
        || exceeds(drift_ppm as f64 / 1e6, bounds.clock_drift);
    is_excessive.then_some(offset_ns)
}

/// Returns the smallest and largest offset, in nanoseconds, that a wrong clock reaches in `for_ns`.
fn offset_range(clock: Clock, for_ns: u64) -> Option<(i64, i64)> {
    match clock {
        Clock::True | Clock::Wrong | Clock::Stopped => None,
        Clock::JumpMs(ms) => Some((ms.saturating_mul(1_000_000), ms.saturating_mul(1_000_000))),
        Clock::DriftPpm(ppm) => {
            // The cast saturates.
            let total = (ppm as f64 * 1e-6 * for_ns as f64) as i64;
            Some((total.min(0), total.max(0)))
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Evidence, Moment, Position, Value};

    use super::*;

    #[test]
    fn offsets_are_bounded_until_the_fault_is_healed() {
        let moment = |time| Moment { position: Position::FIRST, time };
        let evidence =
            |effect| Some(Evidence { effect, summary: String::new(), figures: Value::Nil });
        let injection = |clock: Clock, healing| Injection {
            fault: "clock".into(),
            id: 1,
            spec: "clock".into(),
            disturbances: [("n4".into(), clock.into())].into(),
            choice: Value::Nil,
            nodes: vec!["n4".into()],
            begin: moment(1_000),
            applied: Some(moment(1_100)),
            heal: Some(moment(1_900)),
            healed: Some(moment(2_000)),
            evidence: evidence(Effect::Proven),
            healing: evidence(healing),
        };
        let bounds = |injection: Injection| {
            let wrong = wrong_times(&[injection], 9_000);
            let WrongTime { from_ns, to_ns, ahead_min_ns, ahead_max_ns } = wrong["n4"][0];
            (from_ns, to_ns, ahead_min_ns, ahead_max_ns)
        };
        let jump = Clock::JumpMs(-5);
        let ahead = -5_000_000;
        assert_eq!(bounds(injection(jump, Effect::Proven)), (1_000, 2_000, ahead, ahead));
        assert_eq!(bounds(injection(jump, Effect::Indeterminate)).1, 9_000);
        let drift = Clock::DriftPpm(500_000);
        assert_eq!(bounds(injection(drift, Effect::Proven)), (1_000, 2_000, 0, 500));
        let skipped =
            Injection { evidence: evidence(Effect::Skipped), ..injection(jump, Effect::Skipped) };
        assert!(wrong_times(&[skipped], 9_000).is_empty());
    }
}
