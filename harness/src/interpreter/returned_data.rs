//! Tells a client that cannot express a result from a store that has begun to return garbage.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::Invocation;
use deposed_history::Value;

use super::inspection::WorkloadName;

/// The names of each workload's operations that have returned data in the right shape.
///
/// An empty result does not count. A client that forgets to convert a value reads a missing key correctly.
#[derive(Default)]
pub(super) struct ReturnedData(BTreeMap<WorkloadName, BTreeSet<String>>);

impl ReturnedData {
    /// Notes the result of an operation that succeeded.
    pub(super) fn note(&mut self, workload: &WorkloadName, op: &Invocation, result: &Value) {
        if !self.contains(workload, op) && scalars(result) > scalars(&op.value) {
            self.0.entry(workload.clone()).or_default().insert(op.name.to_string());
        }
    }

    /// Returns whether an operation like this one has returned data before.
    pub(super) fn contains(&self, workload: &WorkloadName, op: &Invocation) -> bool {
        self.0.get(workload).is_some_and(|names| names.contains(&*op.name))
    }
}

/// Counts the numbers and texts in a value, apart from those that name the server of a log.
fn scalars(value: &Value) -> usize {
    let is_server = |name: &Value| matches!(name.as_str(), Some("node" | "epoch" | "role"));
    match value {
        Value::Nil => 0,
        Value::List(items) | Value::Set(items) => items.iter().map(scalars).sum(),
        Value::Map(fields) => fields
            .iter()
            .filter(|(name, _)| !is_server(name))
            .map(|(_, field)| scalars(field))
            .sum(),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_result_with_data_shows_that_a_client_can_express_it() {
        let read = Invocation::new("read", json!(["k", null]).into());
        let mut returned = ReturnedData::default();
        let workload = WorkloadName::default();
        for empty in [json!(["k", null]), json!(["k", { "values": [], "node": "n1" }])] {
            returned.note(&workload, &read, &empty.into());
        }
        assert!(!returned.contains(&workload, &read));
        returned.note(&workload, &read, &json!(["k", 3]).into());
        assert!(returned.contains(&workload, &read));
    }
}
