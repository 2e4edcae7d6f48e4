//! Translates the objects that the watches of Kubernetes deliver into the orchestrator's actions.
//!
//! Each object is compared with its previous state, so one that is listed again adds nothing.

mod pods;
mod services;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use chrono::DateTime;
use deposed_core::Containers;
use deposed_history::OrchestratorEvent;
use deposed_history::orchestrator::Action;
use serde_json::Value;

use super::objects::{items, text, uid};
use pods::Pods;
use services::Services;

/// The member that each pod is or was, by uid.
type Names = BTreeMap<String, String>;

/// The state of all objects so far.
#[derive(Default)]
pub(super) struct Actions {
    names: Names,
    pods: Pods,
    services: Services,
    /// Whether each host was ready.
    hosts: BTreeMap<String, bool>,
}

impl Actions {
    pub(super) fn new(containers: &Containers, data: BTreeMap<String, String>) -> Self {
        Self { pods: Pods::new(containers.container.clone(), data), ..Self::default() }
    }

    /// Takes in an object with its `kind` and `managedFields`, and returns what has happened. `known_as` is the member that a pod
    /// is, or the host that a node is.
    pub(super) fn observe(
        &mut self,
        object: &Value,
        is_deleted: bool,
        known_as: Option<String>,
    ) -> Vec<OrchestratorEvent> {
        let mut events = Vec::new();
        match (text(&object["kind"]), known_as) {
            ("Pod", Some(member)) => {
                if let Some(before) = self.pods.objects.get(uid(object)) {
                    self.services.note_labels(before, object);
                }
                events = self.pods.observe(&member, object, is_deleted);
                self.names.insert(uid(object).into(), member);
            }
            ("Event", _) => events = self.pods.observe_event(object, &self.names),
            ("Node", Some(host)) => events.extend(self.observe_host(host, object, is_deleted)),
            ("Service", _) => self.services.note_selector(object, &self.pods),
            ("Endpoints", _) => self.services.note_endpoints(object),
            ("EndpointSlice", _) => self.services.note_slice(object, is_deleted),
            _ => {}
        }
        events.extend(self.services.moves(&self.pods, &self.names));
        events
    }

    fn observe_host(
        &mut self,
        host: String,
        node: &Value,
        is_deleted: bool,
    ) -> Option<OrchestratorEvent> {
        let is_ready = !is_deleted && condition(node, "Ready").is_some();
        let was_ready = self.hosts.insert(host.clone(), is_ready).unwrap_or(true);
        (is_ready != was_ready).then(|| Action::Host { host, is_ready }.into())
    }
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Converts a timestamp to milliseconds since the Unix epoch.
fn stamp(value: &Value) -> Option<i64> {
    let stamp_ms = DateTime::parse_from_rfc3339(value.as_str()?).ok()?.timestamp_millis();
    // A runtime gives the epoch for a time that it does not know.
    (stamp_ms > 0).then_some(stamp_ms)
}

/// Returns a condition of an object, if it holds.
fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(&object["status"]["conditions"])
        .iter()
        .find(|own| own["type"] == kind && own["status"] == "True")
}

/// Returns who has set a field. A change takes the field from its other managers.
/// See <https://kubernetes.io/docs/reference/using-api/server-side-apply/#field-management>.
fn manager(object: &Value, path: &[&str]) -> Option<String> {
    let owns = |entry: &&Value| {
        path.iter()
            .try_fold(&entry["fieldsV1"], |fields, key| fields.get(format!("f:{key}")))
            .is_some()
    };
    let entry = items(&object["metadata"]["managedFields"]).iter().find(owns)?;
    entry["manager"].as_str().map(String::from)
}
