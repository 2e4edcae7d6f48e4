//! A look at a running namespace or project, for `deposed new`.
//!
//! It only lists objects, and keeps only their names, selectors, ports and mount points. So it copies no secret.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::{OrchestratorAccess, OrchestratorError, OrchestratorKind};
use serde_json::Value;

use super::engine::{self, Container};
use super::kubernetes::objects::{items, text};
use super::tool::Tool;

/// The parts of the keys of labels that change with a failover, an update or a replacement.
const UNSTABLE_LABELS: [&str; 12] = [
    "role",
    "primary",
    "master",
    "leader",
    "active",
    "hash",
    "revision",
    "version",
    "generation",
    "chart",
    "pod-name",
    "pod-index",
];

/// Some like containers, which may be the members of a store.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The names of the pods or Compose services.
    pub(crate) names: BTreeSet<String>,
    /// Whether a replacement gets another name, as in a Deployment.
    pub(crate) has_random_names: bool,
    pub(crate) selector: String,
    /// The store's container, if a pod has several.
    pub(crate) container: Option<String>,
    pub(crate) ports: BTreeSet<u16>,
    /// The paths in the container at which it has volumes.
    pub(crate) volumes: Vec<String>,
    /// The Services with an address of their own that may lead to them.
    pub(crate) services: Vec<String>,
}

/// Returns the candidates in a namespace or project, the likeliest first. All that a `selector` matches is one.
pub(crate) async fn survey(
    kind: OrchestratorKind,
    access: &OrchestratorAccess,
    namespace: &str,
    selector: &str,
) -> Result<Vec<Candidate>, OrchestratorError> {
    let mut candidates = if kind == OrchestratorKind::Kubernetes {
        let kubectl = Tool::new("kubectl", access, None)
            .arg(format!("--context={}", access.context))
            .arg(format!("--namespace={namespace}"));
        let pods: Value =
            kubectl.json(&["get", "pods", "--output=json", "--selector", selector]).await?;
        let services: Value = kubectl.json(&["get", "services", "--output=json"]).await?;
        in_namespace(items(&pods["items"]), items(&services["items"]), selector)
    } else {
        let tool = engine::pinned_tool(kind, access, None)?;
        in_project(&engine::list(&tool, namespace).await?, selector)
    };
    candidates.sort_by_key(|one| (one.volumes.is_empty(), std::cmp::Reverse(one.names.len())));
    Ok(candidates)
}

/// Groups containers by their images.
fn in_project(project: &[Container], selector: &str) -> Vec<Candidate> {
    let mut groups = BTreeMap::<&str, Candidate>::new();
    for one in project.iter().filter(|one| one.is_running() && one.matches(selector)) {
        let group = groups.entry(if selector.is_empty() { one.image() } else { "" }).or_default();
        group.selector = selector.into();
        group.names.insert(one.name());
        group.ports.extend(one.tcp_ports());
        if group.volumes.is_empty() {
            group.volumes = one.volume_paths();
        }
    }
    groups.into_values().collect()
}

/// Groups pods by their owners.
fn in_namespace(pods: &[Value], services: &[Value], selector: &str) -> Vec<Candidate> {
    let mut groups = BTreeMap::<&str, Vec<&Value>>::new();
    for pod in pods.iter().filter(|pod| pod["status"]["phase"] == "Running") {
        let owner = text(&pod["metadata"]["ownerReferences"][0]["uid"]);
        groups.entry(if selector.is_empty() { owner } else { "" }).or_default().push(pod);
    }
    groups.values().map(|pods| of_pods(pods, services, selector)).collect()
}

fn of_pods(pods: &[&Value], services: &[Value], selector: &str) -> Candidate {
    let first = pods[0];
    let containers = items(&first["spec"]["containers"]);
    let with_data = containers.iter().find(|container| !data_paths(first, container).is_empty());
    let container = with_data.unwrap_or(&first["spec"]["containers"][0]);
    let tcp = items(&container["ports"]).iter().filter(|port| port["protocol"] == "TCP");
    // A Service without a selector gets its endpoints from somebody else, such as the store.
    let may_lead_there = |service: &&Value| {
        let selects =
            |pod: &&Value| entries(&service["spec"]["selector"]).all(|label| has_label(pod, label));
        let is_api_server = service["metadata"]["name"] == "kubernetes";
        !is_api_server
            && !matches!(text(&service["spec"]["clusterIP"]), "" | "None")
            && pods.iter().any(selects)
    };
    let owner = text(&first["metadata"]["ownerReferences"][0]["kind"]);
    Candidate {
        names: pods.iter().copied().map(name).collect(),
        has_random_names: matches!(owner, "ReplicaSet" | "DaemonSet"),
        selector: if selector.is_empty() { common_labels(pods) } else { selector.into() },
        container: (containers.len() > 1).then(|| text(&container["name"]).into()),
        ports: tcp.filter_map(|port| port["containerPort"].as_u64()?.try_into().ok()).collect(),
        volumes: data_paths(first, container),
        services: services.iter().filter(may_lead_there).map(name).collect(),
    }
}

/// Returns the lasting labels that all pods have, as a selector.
fn common_labels(pods: &[&Value]) -> String {
    let mut terms = Vec::new();
    for (key, value) in entries(&pods[0]["metadata"]["labels"]) {
        let is_unstable = UNSTABLE_LABELS.iter().any(|part| key.to_lowercase().contains(part));
        if !is_unstable && pods.iter().all(|pod| has_label(pod, (key, value))) {
            terms.push(format!("{key}={}", text(value)));
        }
    }
    terms.join(",")
}

/// Lists the paths at which a container mounts persistent volumes.
fn data_paths(pod: &Value, container: &Value) -> Vec<String> {
    let is_persistent = |mount: &&Value| {
        let mut volumes = items(&pod["spec"]["volumes"]).iter();
        volumes.any(|volume| {
            volume["name"] == mount["name"] && volume["persistentVolumeClaim"].is_object()
        })
    };
    let mounts = items(&container["volumeMounts"]).iter().filter(is_persistent);
    mounts.map(|mount| text(&mount["mountPath"]).into()).collect()
}

fn has_label(pod: &Value, (key, value): (&String, &Value)) -> bool {
    pod["metadata"]["labels"][key] == *value
}

fn name(object: &Value) -> String {
    text(&object["metadata"]["name"]).into()
}

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_pods_of_one_owner_are_selected_by_their_lasting_labels() {
        let pod = |name: &str, app: &str| {
            let labels = json!({ "app": app, "instance": name, "role": "replica", "controller-revision-hash": "1" });
            let store = json!({
                "name": "store",
                "ports": [{ "containerPort": 5432, "protocol": "TCP" }],
                "volumeMounts": [{ "name": "keys", "mountPath": "/keys" }, { "name": "data", "mountPath": "/data" }],
            });
            let volumes = json!([{ "name": "data", "persistentVolumeClaim": {} }, { "name": "keys", "secret": {} }]);
            json!({
                "metadata": { "name": name, "labels": labels, "ownerReferences": [{ "uid": app }] },
                "spec": { "containers": [{ "name": "proxy" }, store], "volumes": volumes },
                "status": { "phase": "Running" },
            })
        };
        let services = [("rw", "db", "10.0.0.1"), ("peers", "db", "None"), ("web", "web", "10.0.0.2")].map(
            |(name, app, ip)| json!({ "metadata": { "name": name }, "spec": { "clusterIP": ip, "selector": { "app": app } } }),
        );
        let expected = Candidate {
            names: ["db-0".into(), "db-1".into()].into(),
            has_random_names: false,
            selector: "app=db".into(),
            container: Some("store".into()),
            ports: [5432].into(),
            volumes: vec!["/data".into()],
            services: vec!["rw".into()],
        };
        let pods = [pod("db-0", "db"), pod("web", "web"), pod("db-1", "db")];
        assert_eq!(in_namespace(&pods, &services, "")[0], expected);
    }
}
