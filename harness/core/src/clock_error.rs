//! Bounds on the error of node clocks during `clock` faults, derived from the history.

use std::collections::BTreeMap;

use deposed_history::disturbance::Clock;
use deposed_history::{Effect, Injection};

use crate::WrongTime;

/// Returns, for each node, the intervals in which a `clock` fault may have offset its wall clock.
/// A fault that was not seen to heal lasts until `end_ns`, the end of the history.
pub fn wrong_times(injections: &[Injection], end_ns: u64) -> BTreeMap<String, Vec<WrongTime>> {
    let mut wrong: BTreeMap<String, Vec<WrongTime>> = BTreeMap::new();
    for injection in injections.iter().filter(|injection| injection.effect() != Effect::Skipped) {
        let healed = injection.healed.filter(|_| injection.is_healed());
        let (from_ns, to_ns) = (injection.begin.time, healed.map_or(end_ns, |moment| moment.time));
        for (node, disturbance) in &injection.disturbances {
            let range = offset_range(disturbance.clock, to_ns.saturating_sub(from_ns));
            let Some((ahead_min_ns, ahead_max_ns)) = range else { continue };
            let time = WrongTime { from_ns, to_ns, ahead_min_ns, ahead_max_ns };
            wrong.entry(node.clone()).or_default().push(time);
        }
    }
    wrong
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
