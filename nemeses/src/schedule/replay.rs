//! The replay of a lane: its recorded injections at their times, on the nodes that now have the
//! same roles.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::{Choice, ClusterView, FaultError, ScheduledInjection};
use serde_json::{Value, json};

use super::coordinator::POLL_INTERVAL;
use super::driver::Planned;
use super::groups::names;
use super::timed::{Hold, Injector};
use crate::Result;

/// The delay from which a replayed injection is reported as late.
const TOLERANCE: Duration = Duration::from_secs(1);

/// Repeats a lane's part of a schedule and records every deviation from it.
pub(super) async fn replay(lane: &mut Injector<'_>, schedule: &[ScheduledInjection]) -> Result<()> {
    for recorded in schedule {
        if recorded.fault.to_string() != lane.driver.fault.spec.to_string() {
            continue;
        }
        match plan(lane, recorded).await {
            Ok(planned) => {
                let duration = Duration::from_millis(recorded.duration_ms);
                lane.inject_and_heal(&planned, &Hold { duration, deposes: Vec::new() }).await?;
            }
            Err(reason) => {
                let text = format!("the injection at {} ms was skipped: {reason}", recorded.at_ms);
                lane.driver.record_skipped(json!({ "deviation": text }), text).await;
            }
        }
    }
    Ok(())
}

/// Waits until a recorded injection is due and its targets exist and are free.
async fn plan(lane: &mut Injector<'_>, recorded: &ScheduledInjection) -> Result<Planned, String> {
    if !lane.may_go_on() {
        return Err("the step before it was not proven".into());
    }
    let due = Duration::from_millis(recorded.at_ms);
    let mut next = due;
    while lane.driver.sleep_until(next).await {
        let at = lane.now();
        let view = lane.view().await;
        match choose_again(lane, &view, recorded).and_then(|choice| lane.lock(choice, at)) {
            Ok(planned) => {
                let deviation =
                    (at > due + TOLERANCE).then(|| format!("started {:.1?} late", at - due));
                return Ok(Planned { deviation, ..planned });
            }
            Err(error) if at > due + lane.driver.run.timing.failover_limit => {
                return Err(error.to_string());
            }
            Err(_) => next = lane.now() + POLL_INTERVAL,
        }
    }
    Err("the run ended first".into())
}

/// Returns the choice that corresponds to the recorded one in the cluster as it is now.
fn choose_again(
    lane: &mut Injector<'_>,
    view: &ClusterView,
    recorded: &ScheduledInjection,
) -> Result<Choice> {
    let fault = &lane.driver.fault;
    let names_nodes = !fault.spec.named_nodes().is_empty();
    if lane.is_series() || names_nodes && fault.spec.names_primaries() {
        return lane.driver.fault.nemesis.choose(view, &mut lane.driver.rng);
    }
    if names_nodes {
        return Ok(recorded.choice.clone());
    }
    if view.primaries.is_empty() && !recorded.primaries.is_empty() {
        return Err(FaultError::NoTarget("there is no leader".into()));
    }
    Ok(by_role(recorded, &names(&lane.primaries)))
}

/// Returns the recorded choice with each former primary and its current counterpart swapped. A
/// fault on the leader hits the leader again, and a fault on a follower hits a follower.
fn by_role(recorded: &ScheduledInjection, primaries: &[String]) -> Choice {
    let former = recorded.primaries.iter().filter(|node| !primaries.contains(node));
    let current = primaries.iter().filter(|node| !recorded.primaries.contains(node));
    let swaps: BTreeMap<&str, &str> =
        former.zip(current).flat_map(|(a, b)| [(&**a, &**b), (&**b, &**a)]).collect();
    // Descriptions such as `n1 | n2 n3` are renamed word by word.
    let rename = |text: &str| {
        let words = text.split(' ').map(|word| swaps.get(word).copied().unwrap_or(word));
        words.collect::<Vec<_>>().join(" ")
    };
    let mut nodes: Vec<String> = recorded.choice.nodes.iter().map(|node| rename(node)).collect();
    nodes.sort();
    Choice { nodes, parameters: map_strings(&recorded.choice.parameters, &rename) }
}

fn map_strings(value: &Value, map: &impl Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => map(text).into(),
        Value::Array(items) => items.iter().map(|item| map_strings(item, map)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, field)| (map(key), map_strings(field, map))).collect()
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn leaders_are_swapped_in_keys_values_and_descriptions() {
        let parameters = json!({ "cut": "n1 | n2 n10", "grudge": { "n1": ["n2", "n10"] } });
        let recorded = ScheduledInjection {
            at_ms: 0,
            duration_ms: 1,
            fault: deposed_core::FaultSpec::new("partition"),
            choice: Choice { nodes: vec!["n1".into()], parameters },
            primaries: vec!["n1".into()],
        };
        assert_eq!(by_role(&recorded, &["n1".into()]), recorded.choice);
        let choice = by_role(&recorded, &["n2".into()]);
        assert_eq!(choice.nodes, ["n2"]);
        assert_eq!(
            choice.parameters,
            json!({ "cut": "n2 | n1 n10", "grudge": { "n2": ["n1", "n10"] } })
        );
    }
}
