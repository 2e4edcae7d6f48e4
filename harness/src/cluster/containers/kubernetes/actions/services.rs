//! The members to which each Service leads, and who has changed that.
//!
//! The endpoint slices say where a Service leads, but a controller writes them. The one who has moved it is the manager of
//! a pod's label or of the selector or, for a Service without a selector, of its endpoints.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::OrchestratorEvent;
use deposed_history::orchestrator::Action;
use serde_json::{Map, Value};

use super::pods::{Pods, is_ending};
use super::{Names, condition, items, manager, name, text, uid};

/// The Services of the namespace, by name.
#[derive(Default)]
pub(super) struct Services(BTreeMap<String, Service>);

/// One Service. Pods are given by their uids.
#[derive(Default)]
struct Service {
    /// Empty if it has none, or has not been seen.
    selector: Map<String, Value>,
    /// By name.
    slices: BTreeMap<String, Value>,
    /// The manager of its endpoints, unless those follow a selector.
    writer: Option<String>,
    /// The pods to which it was last reported to lead.
    reported: BTreeSet<String>,
    /// The pods that have entered or left the selector since, each with who saw to that.
    movers: BTreeMap<String, Option<String>>,
}

impl Services {
    pub(super) fn note_labels(&mut self, before: &Value, pod: &Value) {
        let [old, new] = [before, pod].map(|pod| &pod["metadata"]["labels"]);
        for service in self.0.values_mut() {
            if selects(&service.selector, before) != selects(&service.selector, pod) {
                let mut changed = service.selector.keys().filter(|&key| old[key] != new[key]);
                let by = changed.find_map(|key| manager(pod, &["metadata", "labels", key]));
                service.note_mover(pod, by);
            }
        }
    }

    pub(super) fn note_selector(&mut self, object: &Value, pods: &Pods) {
        let service = self.0.entry(name(object).into()).or_default();
        let new = object["spec"]["selector"].as_object().cloned().unwrap_or_default();
        let old = std::mem::replace(&mut service.selector, new);
        for pod in pods.objects.values().filter(|_| !old.is_empty()) {
            if selects(&old, pod) != selects(&service.selector, pod) {
                service.note_mover(pod, manager(object, &["spec", "selector"]));
            }
        }
    }

    pub(super) fn note_endpoints(&mut self, object: &Value) {
        let service = self.0.entry(name(object).into()).or_default();
        service.writer = manager(object, &["subsets"]).or(service.writer.take());
    }

    pub(super) fn note_slice(&mut self, slice: &Value, is_deleted: bool) {
        let labels = &slice["metadata"]["labels"];
        let Some(owner) = labels["kubernetes.io/service-name"].as_str() else { return };
        let service = self.0.entry(owner.into()).or_default();
        if !text(&labels["endpointslice.kubernetes.io/managed-by"]).ends_with("-controller.k8s.io")
        {
            service.writer = manager(slice, &["endpoints"]);
        }
        service.slices.remove(name(slice));
        service.slices.extend((!is_deleted).then(|| (name(slice).into(), slice.clone())));
    }

    /// Returns the moves that have not been reported. A Service that never leads to a member has none.
    pub(super) fn moves(&mut self, pods: &Pods, names: &Names) -> Vec<OrchestratorEvent> {
        let mut events = Vec::new();
        for (name, service) in &mut self.0 {
            let ready = service.ready_pods(pods, names);
            let left = service.reported.difference(&ready);
            let changed = Vec::from_iter(ready.difference(&service.reported).chain(left).cloned());
            let mut known = changed.iter().filter_map(|uid| pods.objects.get(uid));
            if changed.is_empty() || known.any(|pod| service.awaits_cause(pod, &ready)) {
                continue;
            }
            let movers =
                Vec::from_iter(changed.iter().filter_map(|uid| service.movers.remove(uid)?));
            let by = if service.selector.is_empty() {
                service.writer.clone()
            } else {
                movers.into_iter().next()
            };
            let members = BTreeSet::from_iter(ready.iter().map(|uid| names[uid].clone()));
            let members = Vec::from_iter(members);
            events.push(Action::Routed { service: name.clone(), members, by }.into());
            service.reported = ready;
        }
        events
    }
}

impl Service {
    /// A pod that loses its label after it has left the Service moves nothing.
    fn note_mover(&mut self, pod: &Value, by: Option<String>) {
        self.movers.remove(uid(pod));
        if selects(&self.selector, pod) != self.reported.contains(uid(pod)) {
            self.movers.insert(uid(pod).into(), by);
        }
    }

    fn ready_pods(&self, pods: &Pods, names: &Names) -> BTreeSet<String> {
        let endpoints = self.slices.values().flat_map(|slice| items(&slice["endpoints"]));
        let mut ready = BTreeSet::new();
        for endpoint in endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false) {
            let has_address = |pod: &&Value| pod["status"]["podIP"] == endpoint["addresses"][0];
            let by_address = || pods.objects.values().find(has_address).map(uid);
            let pod = endpoint["targetRef"]["uid"].as_str().or_else(by_address);
            ready.extend(pod.filter(|&pod| names.contains_key(pod)).map(String::from));
        }
        ready
    }

    /// Returns whether the watch of the slices has overtaken the one that tells why a pod has come or gone.
    fn awaits_cause(&self, pod: &Value, ready: &BTreeSet<String>) -> bool {
        if self.selector.is_empty() {
            false
        } else if ready.contains(uid(pod)) {
            !selects(&self.selector, pod)
        } else {
            selects(&self.selector, pod) && condition(pod, "Ready").is_some() && !is_ending(pod)
        }
    }
}

fn selects(selector: &Map<String, Value>, pod: &Value) -> bool {
    selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value)
}
