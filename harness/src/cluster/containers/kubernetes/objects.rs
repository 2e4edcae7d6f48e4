//! Reading the objects of the Kubernetes API.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use deposed_agent::member::ContainerId;
use serde_json::Value;

use super::super::backend::{HostSighting, Sighting};

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

fn addresses(list: &Value, key: &str) -> Vec<IpAddr> {
    items(list).iter().filter_map(|entry| text(&entry[key]).parse().ok()).collect()
}

pub(super) fn host(node: &Value) -> HostSighting {
    let addresses = addresses(&node["status"]["addresses"], "address");
    HostSighting { name: text(&node["metadata"]["name"]).into(), addresses }
}

pub(super) fn container_names(pod: &Value) -> Vec<&str> {
    items(&pod["spec"]["containers"]).iter().map(|one| text(&one["name"])).collect()
}

pub(super) fn default_container(pod: &Value) -> Option<&str> {
    pod["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"].as_str()
}

/// Fails unless it is clear which of a pod's containers is the store. Faults would otherwise hit a sidecar.
pub(super) fn check_container(pod: &Value, named: Option<&str>) -> Result<(), String> {
    let names = container_names(pod);
    if named.or(default_container(pod)).map_or(names.len() == 1, |name| names.contains(&name)) {
        return Ok(());
    }
    let (pod, names) = (text(&pod["metadata"]["name"]), names.join(", "));
    Err(format!("the pod {pod} has the containers {names}; set `container` to the store's"))
}

/// Fails for a pod that a kill could end for good.
pub(super) fn check_restarts(pod: &Value) -> Result<(), String> {
    if pod["spec"]["restartPolicy"] == "Always" {
        return Ok(());
    }
    let pod = text(&pod["metadata"]["name"]);
    Err(format!(
        "the pod {pod} would not return from a kill; give it `restartPolicy: Always`, or narrow `selector`"
    ))
}

/// Describes the named container of a pod, or else the one that `kubectl exec` would take.
pub(super) fn sighting(pod: &Value, named: Option<&str>) -> Sighting {
    let (metadata, status) = (&pod["metadata"], &pod["status"]);
    let first = container_names(pod).first().copied();
    let container = named.or(default_container(pod)).or(first).unwrap_or_default();
    let is_over = matches!(text(&status["phase"]), "Succeeded" | "Failed");
    let sandbox = find(&status["conditions"], "type", "PodReadyToStartContainers");
    let has_network = !is_over && sandbox["status"] != "False";
    let addresses = if has_network { addresses(&status["podIPs"], "ip") } else { Vec::new() };
    // Until its kubelet has taken the pod, its host could not be matched by address.
    let host = text(&status["hostIP"]).parse().ok().map(|address| HostSighting {
        name: text(&pod["spec"]["nodeName"]).into(),
        addresses: vec![address],
    });
    let static_uid = metadata["annotations"]["kubernetes.io/config.hash"].as_str();
    Sighting {
        name: text(&metadata["name"]).into(),
        container: ContainerId::Pod {
            namespace: text(&metadata["namespace"]).into(),
            name: text(&metadata["name"]).into(),
            uid: static_uid.unwrap_or(uid(pod)).into(),
            container: container.into(),
        },
        host,
        network: addresses.first().map(|ip| format!("{ip} {}", sandbox["lastTransitionTime"])),
        addresses,
        uses_host_network: pod["spec"]["hostNetwork"] == true,
        is_running: find(&status["containerStatuses"], "name", container)["state"]["running"]
            .is_object(),
        is_leaving: is_over || metadata["deletionTimestamp"].is_string(),
    }
}

fn find<'a>(list: &'a Value, key: &str, value: &str) -> &'a Value {
    items(list).iter().find(|entry| entry[key] == value).unwrap_or(&Value::Null)
}

/// Names, by uid, the topmost controllers of some objects. Those outlast the replacement of pods.
pub(super) fn roots(objects: &[Value]) -> BTreeMap<String, String> {
    let mut roots = BTreeMap::new();
    for object in objects {
        let owners = items(&object["metadata"]["ownerReferences"]);
        let (kind, root) = match owners.iter().find(|owner| owner["controller"] == true) {
            Some(owner) if objects.iter().any(|other| owner["uid"] == uid(other)) => continue,
            Some(owner) => (&owner["kind"], owner),
            None => (&object["kind"], &object["metadata"]),
        };
        let name = format!("{}/{}", text(kind).to_lowercase(), text(&root["name"]));
        roots.insert(text(&root["uid"]).into(), name);
    }
    roots
}

/// Lists the names of the volume claims that some pods, or the templates of their controllers, mount.
pub(super) fn mounted_claims(objects: &[Value]) -> Vec<&str> {
    let specs =
        objects.iter().flat_map(|object| [&object["spec"], &object["spec"]["template"]["spec"]]);
    let volumes = specs.flat_map(|spec| items(&spec["volumes"]));
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str()).collect()
}

/// Returns a Service's address for each TCP port of the `pods` that it leads to. `None` if it is headless.
pub(super) fn service_addresses(
    service: &Value,
    pods: &[Value],
) -> Option<BTreeMap<u16, SocketAddr>> {
    let ip = text(&service["spec"]["clusterIP"]).parse().ok()?;
    let number = |value: &Value| u16::try_from(value.as_u64()?).ok();
    let named = |name: &str| {
        let mut containers = pods.iter().flat_map(|pod| items(&pod["spec"]["containers"]));
        containers.find_map(|one| number(&find(&one["ports"], "name", name)["containerPort"]))
    };
    let address = |port: &Value| {
        let target = number(&port["targetPort"]).or_else(|| named(text(&port["targetPort"])))?;
        Some((target, SocketAddr::new(ip, number(&port["port"])?)))
    };
    let ports = items(&service["spec"]["ports"]).iter();
    Some(ports.filter(|port| port["protocol"] == "TCP").filter_map(address).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_are_known_by_their_topmost_controllers() {
        let object = |kind, uid, owner: Option<(&str, &str)>| {
            let owner = owner.map(|(kind, uid)| {
                [json!({"controller": true, "kind": kind, "uid": uid, "name": uid})]
            });
            json!({"kind": kind, "metadata": {"uid": uid, "name": uid, "ownerReferences": owner}})
        };
        let roots = roots(&[
            object("Pod", "a", Some(("ReplicaSet", "b"))),
            object("ReplicaSet", "b", Some(("Deployment", "c"))),
            object("PersistentVolumeClaim", "d", None),
        ]);
        assert_eq!(Vec::from_iter(roots.values()), ["deployment/c", "persistentvolumeclaim/d"]);
    }

    #[test]
    fn ports_and_containers_are_found_by_name() {
        let store = json!({"name": "pg", "ports": [{"name": "sql", "containerPort": 5432}]});
        let pod = json!({"spec": {"containers": [{"name": "proxy"}, store]}});
        let is_clear =
            [None, Some("db"), Some("pg")].map(|name| check_container(&pod, name).is_ok());
        assert_eq!(is_clear, [false, false, true]);
        let ports = json!([{"protocol": "TCP", "port": 80, "targetPort": "sql"}]);
        let service = json!({"spec": {"clusterIP": "10.0.0.1", "ports": ports}});
        assert_eq!(service_addresses(&service, &[pod]).unwrap()[&5432].to_string(), "10.0.0.1:80");
    }
}
