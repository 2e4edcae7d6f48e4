use deposed_history::orchestrator::KillCause;
use serde_json::json;

use super::*;

/// Observes an object, and returns what it adds. Observing it again must add nothing.
fn observe(actions: &mut Actions, kind: &str, object: &Value) -> Vec<OrchestratorEvent> {
    let mut object = object.clone();
    object["kind"] = kind.into();
    let mut observe = || actions.observe(&object, false, Some(uid(&object).into()));
    let events = observe();
    assert_eq!(observe(), []);
    events
}

fn pod(name: &str, role: &str) -> Value {
    let labels = json!({ "f:metadata": { "f:labels": { "f:role": {} } } });
    let managers = json!([{ "manager": "kubelet" }, { "manager": "op", "fieldsV1": labels }]);
    json!({
        "metadata": { "uid": name, "labels": { "role": role }, "managedFields": managers },
        "spec": { "restartPolicy": "Always", "containers": [{ "name": "db" }, { "name": "side" }] },
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

fn slice(pods: &[&str]) -> Value {
    let endpoints = Vec::from_iter(pods.iter().map(|pod| json!({ "targetRef": { "uid": pod } })));
    json!({ "metadata": { "labels": { "kubernetes.io/service-name": "rw" } }, "endpoints": endpoints })
}

fn routed(members: &[&str], by: Option<&str>) -> OrchestratorEvent {
    let members = members.iter().map(|&member| member.into()).collect();
    Action::Routed { service: "rw".into(), members, by: by.map(String::from) }.into()
}

/// Returns the state in which the Service leads to `a`.
fn serving() -> Actions {
    let mut actions = Actions::default();
    let service =
        json!({ "metadata": { "name": "rw" }, "spec": { "selector": { "role": "primary" } } });
    observe(&mut actions, "Service", &service);
    observe(&mut actions, "Pod", &pod("a", "primary"));
    observe(&mut actions, "Pod", &pod("b", "standby"));
    observe(&mut actions, "EndpointSlice", &slice(&["a", "stranger"]));
    actions
}

#[test]
fn the_manager_of_the_label_has_moved_the_service_whichever_watch_tells_first() {
    let label = ("Pod", pod("b", "primary"));
    let endpoints = ("EndpointSlice", slice(&["a", "b"]));
    for [first, second] in [[&label, &endpoints], [&endpoints, &label]] {
        let actions = &mut serving();
        observe(actions, first.0, &first.1);
        assert_eq!(
            observe(actions, second.0, &second.1).pop(),
            Some(routed(&["a", "b"], Some("op")))
        );

        let mut unready = pod("b", "primary");
        unready["status"] = json!({});
        observe(actions, "Pod", &unready);
        assert_eq!(observe(actions, "EndpointSlice", &slice(&["a"])), [routed(&["a"], None)]);
    }
}

#[test]
fn a_restart_that_is_reported_late_keeps_its_times() {
    let at = |second: u8| format!("1970-01-01T00:00:0{second}Z");
    let ended =
        json!({ "containerID": "1", "exitCode": 3, "startedAt": at(1), "finishedAt": at(2) });
    let mut pod = pod("a", "primary");
    pod["status"]["containerStatuses"] = json!([{
        "name": "db",
        "containerID": "2",
        "lastState": { "terminated": ended },
        "state": { "running": { "startedAt": at(5) } },
    }]);
    let started = Action::Started { member: "a".into(), has_probe: false };
    assert_eq!(
        observe(&mut serving(), "Pod", &pod),
        [
            started.clone().stamped(Some(1000)),
            Action::Exited { member: "a".into(), code: 3 }.stamped(Some(2000)),
            Action::BackingOff { member: "a".into() }.stamped(Some(2000)),
            started.stamped(Some(5000)),
        ]
    );
}

#[test]
fn an_eviction_begins_with_its_grace_period_and_takes_the_data_of_a_pod_without_a_volume() {
    let mut pod = pod("b", "standby");
    pod["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:40Z");
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    pod["status"]["conditions"] = json!([{ "type": "DisruptionTarget", "status": "True" }]);
    let kill = Action::Killed { member: "b".into(), cause: KillCause::Eviction, message: None };
    assert_eq!(
        observe(&mut serving(), "Pod", &pod),
        [kill.stamped(Some(10_000)), Action::Wiped { member: "b".into() }.into()]
    );
}

#[test]
fn each_failed_probe_of_the_store_is_a_kill_until_the_kubelet_falls_silent() {
    let actions = &mut serving();
    let mut killing = |container: &str, count: u64| {
        let event = json!({
            "metadata": { "uid": container },
            "source": { "component": "kubelet" },
            "involvedObject": { "uid": "a", "fieldPath": format!("spec.containers{{{container}}}") },
            "reason": "Killing",
            "message": format!("Container {container} failed liveness probe, will be restarted"),
            "count": count,
        });
        observe(actions, "Event", &event).pop().map(|event| event.action)
    };
    for count in [1, 2] {
        assert!(matches!(
            killing("db", count),
            Some(Action::Killed { cause: KillCause::FailedProbe, .. })
        ));
    }
    assert_eq!(killing("side", 1), None);
    assert_eq!(killing("side", 23), Some(Action::Throttled { member: "a".into() }));
}
