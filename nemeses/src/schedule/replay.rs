//! Replay by role: mapping the nodes of a recorded injection onto the current cluster.

use std::collections::BTreeMap;

use deposed_core::{Choice, ScheduledInjection};
use serde_json::Value;

/// Returns the recorded choice with each former primary and its current counterpart swapped. A
/// fault on the leader hits the leader again, and a fault on a follower hits a follower.
pub(super) fn by_role(recorded: &ScheduledInjection, primaries: &[String]) -> Choice {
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
            fault: "partition".into(),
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
