//! The starts, ends and labels of the members' pods.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::OrchestratorEvent;
use deposed_history::orchestrator::{Action, KillCause};
use serde_json::Value;

use super::super::objects::default_container;
use super::{Names, condition, items, manager, stamp, text, uid};

/// The number of events about one object after which a kubelet sends only one in five minutes
/// (`defaultSpamBurst` in client-go).
const EVENTS_BURST: u64 = 25;

/// The state of the members' pods.
#[derive(Default)]
pub(super) struct Pods {
    /// The name of the store's container, unless it is the pod's default.
    container: Option<String>,
    /// The data directory of each member that declares one.
    data: BTreeMap<String, String>,
    /// The pods that exist, by uid.
    pub(super) objects: BTreeMap<String, Value>,
    /// The ids of the containers whose start and whose exit have been reported.
    started: BTreeSet<String>,
    exited: BTreeSet<String>,
    /// The number of times that each event of a kubelet has occurred, by the uids of its pod and of itself.
    occurrences: BTreeMap<String, BTreeMap<String, u64>>,
}

impl Pods {
    pub(super) fn new(container: Option<String>, data: BTreeMap<String, String>) -> Self {
        Self { container, data, ..Self::default() }
    }

    pub(super) fn observe(
        &mut self,
        member: &str,
        pod: &Value,
        is_deleted: bool,
    ) -> Vec<OrchestratorEvent> {
        let before = self.objects.remove(uid(pod));
        let mut events = Vec::new();
        if let Some(before) = &before {
            events.extend(label_changes(member, before, pod));
        }
        events.extend(self.starts_and_exits(member, pod));
        if is_ending(pod) && !before.as_ref().is_some_and(is_ending) {
            events.push(self.kill(member, pod));
            let data = self.data.get(member).map(String::as_str);
            if !deposed_nemeses::keeps_data(pod, text(&self.spec(pod)["name"]), data) {
                events.push(Action::Wiped { member: member.into() }.into());
            }
        }
        if is_deleted {
            // Otherwise it has only left the selector.
            events.extend(is_ending(pod).then(|| Action::Deleted { member: member.into() }.into()));
        } else {
            self.objects.insert(uid(pod).into(), pod.clone());
        }
        events
    }

    /// Takes in a `core/v1` event, which is sent again with a higher count whenever it recurs.
    pub(super) fn observe_event(&mut self, event: &Value, names: &Names) -> Vec<OrchestratorEvent> {
        let pod = text(&event["involvedObject"]["uid"]);
        let member = names.get(pod).filter(|_| event["source"]["component"] == "kubelet");
        let Some(member) = member else { return Vec::new() };
        let occurrences = self.occurrences.entry(pod.into()).or_default();
        let total_before: u64 = occurrences.values().sum();
        occurrences.insert(uid(event).into(), event["count"].as_u64().unwrap_or(1));
        let total: u64 = occurrences.values().sum();

        let mut actions = Vec::new();
        if total > total_before
            && let Some(cause) = self.kill_in_place(event)
        {
            let message = Some(text(&event["message"]).into());
            actions.push(Action::Killed { member: member.clone(), cause, message });
        }
        if total_before < EVENTS_BURST && EVENTS_BURST <= total {
            actions.push(Action::Throttled { member: member.clone() });
        }
        actions.into_iter().map(|action| action.stamped(stamp(&event["lastTimestamp"]))).collect()
    }

    /// Returns the occasion if an event tells of a kill of the store's container that leaves its pod alone.
    fn kill_in_place(&self, event: &Value) -> Option<KillCause> {
        let subject = &event["involvedObject"];
        // The event may outlive its pod. The members' pods are alike.
        let pod = self.objects.get(text(&subject["uid"])).or(self.objects.values().next())?;
        let own = format!("spec.containers{{{}}}", text(&self.spec(pod)["name"]));
        if event["reason"] != "Killing" || subject["fieldPath"] != own {
            return None;
        }
        // The kubelet gives its occasion in no other field.
        let message = text(&event["message"]);
        if message.contains("liveness probe") || message.contains("startup probe") {
            Some(KillCause::FailedProbe)
        } else {
            message.contains("definition changed").then_some(KillCause::Deletion)
        }
    }

    fn spec<'a>(&self, pod: &'a Value) -> &'a Value {
        let named = self.container.as_deref().or(default_container(pod));
        let is_own = |spec: &&Value| named.is_none_or(|own| spec["name"] == own);
        items(&pod["spec"]["containers"]).iter().find(is_own).unwrap_or(&Value::Null)
    }

    fn status<'a>(&self, pod: &'a Value) -> &'a Value {
        let mut statuses = items(&pod["status"]["containerStatuses"]).iter();
        statuses.find(|status| status["name"] == self.spec(pod)["name"]).unwrap_or(&Value::Null)
    }

    /// A status tells of the present container and of the one before it.
    fn starts_and_exits(&mut self, member: &str, pod: &Value) -> Vec<OrchestratorEvent> {
        let (spec, status) = (self.spec(pod), self.status(pod));
        let has_probe = spec.get("livenessProbe").or(spec.get("startupProbe")).is_some();
        let started = Action::Started { member: member.into(), has_probe };
        let mut events = Vec::new();
        for ended in [&status["lastState"]["terminated"], &status["state"]["terminated"]] {
            let Some(id) = ended["containerID"].as_str() else { continue };
            if self.started.insert(id.into()) {
                events.push(started.clone().stamped(stamp(&ended["startedAt"])));
            }
            if !self.exited.insert(id.into()) {
                continue;
            }
            let code = ended["exitCode"].as_i64().unwrap_or_default() as u8;
            let ended_ms = stamp(&ended["finishedAt"]);
            // The runtime makes up a code for a container that it has lost, as in a reboot, or could not start.
            if !matches!(
                text(&ended["reason"]),
                "Unknown" | "ContainerStatusUnknown" | "StartError"
            ) {
                events.push(Action::Exited { member: member.into(), code }.stamped(ended_ms));
            }
            let policy = &pod["spec"]["restartPolicy"];
            if !is_ending(pod) && (policy == "Always" || policy == "OnFailure" && code != 0) {
                events.push(Action::BackingOff { member: member.into() }.stamped(ended_ms));
            }
        }
        if let Some(running) = status["state"].get("running")
            && self.started.insert(text(&status["containerID"]).into())
        {
            events.push(started.stamped(stamp(&running["startedAt"])));
        }
        events
    }

    fn kill(&self, member: &str, pod: &Value) -> OrchestratorEvent {
        let disruption = condition(pod, "DisruptionTarget");
        let eviction = disruption.or(is_evicted_by_kubelet(pod).then_some(&pod["status"]));
        let cause = if eviction.is_some() { KillCause::Eviction } else { KillCause::Deletion };
        let message = eviction.and_then(|eviction| eviction["message"].as_str()).map(String::from);
        // The timestamp of a deletion is the end of its grace period. A kubelet reports only afterwards.
        let grace_ms = 1000 * pod["metadata"]["deletionGracePeriodSeconds"].as_i64().unwrap_or(0);
        let asked_ms = stamp(&pod["metadata"]["deletionTimestamp"]).map(|end_ms| end_ms - grace_ms);
        let ended_ms = stamp(&self.status(pod)["state"]["terminated"]["finishedAt"]);
        let stamp_ms = asked_ms.or(ended_ms.filter(|_| is_evicted_by_kubelet(pod)));
        Action::Killed { member: member.into(), cause, message }.stamped(stamp_ms)
    }
}

pub(super) fn is_ending(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string() || is_evicted_by_kubelet(pod)
}

fn is_evicted_by_kubelet(pod: &Value) -> bool {
    let disruption = condition(pod, "DisruptionTarget");
    pod["status"]["reason"] == "Evicted"
        || disruption.is_some_and(|disruption| disruption["reason"] == "TerminationByKubelet")
}

fn label_changes(member: &str, before: &Value, pod: &Value) -> Vec<OrchestratorEvent> {
    let [old, new] = [before, pod].map(|pod| &pod["metadata"]["labels"]);
    let keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys);
    let change = |label: &String| Action::Labelled {
        member: member.into(),
        label: label.clone(),
        value: new[label].as_str().map(String::from),
        by: manager(pod, &["metadata", "labels", label]),
    };
    let changed = BTreeSet::from_iter(keys.filter(|&label| old[label] != new[label]));
    changed.into_iter().map(|label| change(label).into()).collect()
}
