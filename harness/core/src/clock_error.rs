//! Bounds on the error of node clocks during `clock` faults, derived from the history.

use std::collections::BTreeMap;

use deposed_history::{Effect, Injection, Value};

use crate::WrongTime;

/// Returns, for each node, the intervals in which a `clock` fault may have offset its wall clock.
/// A fault that was not seen to heal lasts until `end_ns`, the end of the history.
pub fn wrong_times(injections: &[Injection], end_ns: u64) -> BTreeMap<String, Vec<WrongTime>> {
    let mut wrong: BTreeMap<String, Vec<WrongTime>> = BTreeMap::new();
    let applied = |injection: &&Injection| {
        injection.fault == "clock" && injection.effect() != Effect::Skipped
    };
    for injection in injections.iter().filter(applied) {
        let healed = injection.healed.filter(|_| injection.is_healed());
        let (from_ns, to_ns) = (injection.begin.time, healed.map_or(end_ns, |moment| moment.time));
        for node in &injection.nodes {
            let motion = injection.choice.get("motions").and_then(|motions| motions.get(node));
            let Some((ahead_min_ns, ahead_max_ns)) =
                motion.and_then(|motion| offset_range(motion, to_ns.saturating_sub(from_ns)))
            else {
                continue;
            };
            let time = WrongTime { from_ns, to_ns, ahead_min_ns, ahead_max_ns };
            wrong.entry(node.clone()).or_default().push(time);
        }
    }
    wrong
}

/// Returns the smallest and largest offset, in nanoseconds, that a motion reaches in `for_ns`.
fn offset_range(motion: &Value, for_ns: u64) -> Option<(i64, i64)> {
    let number = |name: &str| serde_json::json!(motion.get(name)?).as_f64();
    // The cast saturates.
    let ms = |name: &str| Some((number(name)? * 1e6) as i64);
    Some(match motion.get("motion")?.as_str()? {
        "drift" => {
            let total = (number("rate_ppm")? * 1e-6 * for_ns as f64) as i64;
            (total.min(0), total.max(0))
        }
        _ => (ms("offset_ms")?, ms("offset_ms")?),
    })
}

#[cfg(test)]
mod tests {
    use deposed_history::{Evidence, Moment, Position};
    use serde_json::json;

    use super::*;

    #[test]
    fn offsets_are_bounded_until_the_fault_is_healed() {
        let moment = |time| Moment { position: Position::FIRST, time };
        let evidence =
            |effect| Some(Evidence { effect, summary: String::new(), figures: Value::Nil });
        let injection = |motion: serde_json::Value, healing| Injection {
            fault: "clock".into(),
            id: 1,
            lane: "clock".into(),
            impact: Default::default(),
            choice: serde_json::json!({ "motions": { "n4": motion } }).into(),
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
        let jump = json!({ "motion": "jump", "offset_ms": -5 });
        let ahead = -5_000_000;
        assert_eq!(bounds(injection(jump.clone(), Effect::Proven)), (1_000, 2_000, ahead, ahead));
        assert_eq!(bounds(injection(jump.clone(), Effect::Indeterminate)).1, 9_000);
        let drift = json!({ "motion": "drift", "rate_ppm": 500_000.0 });
        assert_eq!(bounds(injection(drift, Effect::Proven)), (1_000, 2_000, 0, 500));
        let skipped =
            Injection { evidence: evidence(Effect::Skipped), ..injection(jump, Effect::Skipped) };
        assert!(wrong_times(&[skipped], 9_000).is_empty());
    }
}
