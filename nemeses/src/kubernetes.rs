//! The objects that faults read from the API server of Kubernetes.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use deposed_agent::member::ContainerId;
use deposed_agent::network::Network;
use deposed_core::{
    FaultError, OperatorSelector, Orchestrator, OrchestratorError, OrchestratorKind, ServicePort,
    data_mounts,
};
use serde_json::Value;

use crate::Result;

/// The time limit of one call of kubectl.
pub(crate) const COMMAND_TIME: Duration = Duration::from_secs(20);

pub(crate) fn is_kubernetes(orchestrator: &dyn Orchestrator) -> bool {
    orchestrator.containers().orchestrator == OrchestratorKind::Kubernetes
}

/// Converts the failure of a command, such as one that the user's role does not permit.
pub(crate) fn failure(error: &OrchestratorError) -> FaultError {
    FaultError::Unsupported(error.to_string())
}

/// Runs kubectl in the store's namespace, and returns its output.
pub(crate) async fn kubectl(orchestrator: &dyn Orchestrator, args: &[&str]) -> Result<String> {
    orchestrator.command(args, COMMAND_TIME).await.map_err(|error| failure(&error))
}

/// Returns the object or list that `kubectl get` finds, or null.
pub(crate) async fn get(orchestrator: &dyn Orchestrator, args: &[&str]) -> Result<Value> {
    let args = [&["get", "--ignore-not-found", "--output=json"], args].concat();
    let text = kubectl(orchestrator, &args).await?;
    if text.trim().is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(&text)
        .map_err(|error| FaultError::Unsupported(format!("kubectl printed no JSON: {error}")))
}

/// Fails unless the user's role permits a request, such as `["delete", "pods"]`.
pub(crate) async fn ensure_permitted(
    orchestrator: &dyn Orchestrator,
    request: &[&str],
) -> Result<()> {
    let answer = kubectl(orchestrator, &[&["auth", "can-i"], request].concat()).await;
    answer.map(drop).map_err(|error| {
        FaultError::Unsupported(format!("it needs the right to {}: {error}", request.join(" ")))
    })
}

/// Returns the items of an array. A field that is absent has none.
pub(crate) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

fn parse_all<T: std::str::FromStr>(array: &Value) -> Vec<T> {
    items(array).iter().filter_map(|text| text.as_str()?.parse().ok()).collect()
}

fn port_number(number: &Value) -> Option<u16> {
    number.as_u64()?.try_into().ok()
}

fn with_ports(addresses: &[IpAddr], ports: &Value) -> BTreeSet<SocketAddr> {
    let numbers = items(ports).iter().filter_map(|port| port_number(&port["port"]));
    numbers.flat_map(|port| addresses.iter().map(move |&ip| (ip, port).into())).collect()
}

fn addresses_of_service(service: &Value) -> BTreeSet<SocketAddr> {
    with_ports(&parse_all(&service["spec"]["clusterIPs"]), &service["spec"]["ports"])
}

fn addresses_of_slice(slice: &Value) -> BTreeSet<SocketAddr> {
    let endpoints = items(&slice["endpoints"]).iter();
    let addresses = Vec::from_iter(endpoints.flat_map(|one| parse_all(&one["addresses"])));
    with_ports(&addresses, &slice["ports"])
}

/// Returns the addresses of the Services that lead to one of the `members`.
pub(crate) async fn services_of(
    orchestrator: &dyn Orchestrator,
    members: &BTreeSet<IpAddr>,
) -> Result<BTreeSet<SocketAddr>> {
    let list = get(orchestrator, &["services,endpointslices"]).await?;
    let objects = items(&list["items"]);
    let mut addresses = BTreeSet::new();
    for slice in objects {
        if addresses_of_slice(slice).iter().any(|endpoint| members.contains(&endpoint.ip())) {
            let name = &slice["metadata"]["labels"]["kubernetes.io/service-name"];
            let services = objects.iter().filter(|object| object["metadata"]["name"] == *name);
            addresses.extend(services.flat_map(addresses_of_service));
        }
    }
    Ok(addresses)
}

/// The addresses of the API server.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApiServer {
    /// Those at which its instances listen.
    pub(crate) endpoints: BTreeSet<SocketAddr>,
    /// Those, the ones of its Service, and the one in the context, which may be a load balancer's.
    pub(crate) addresses: BTreeSet<SocketAddr>,
}

impl ApiServer {
    pub(crate) async fn find(orchestrator: &dyn Orchestrator) -> Result<Self> {
        let names = ["--namespace=default", "service/kubernetes", "endpointslice/kubernetes"];
        let list = get(orchestrator, &names).await?;
        let objects = items(&list["items"]);
        let endpoints = BTreeSet::from_iter(objects.iter().flat_map(addresses_of_slice));
        if endpoints.is_empty() {
            return Err(FaultError::Unsupported(
                "the Service default/kubernetes has no endpoint, so the API server's address is unknown".into(),
            ));
        }
        let mut addresses = endpoints.clone();
        addresses.extend(objects.iter().flat_map(addresses_of_service));
        let view =
            ["config", "view", "--minify", "--output=jsonpath={.clusters[0].cluster.server}"];
        addresses.extend(resolve(kubectl(orchestrator, &view).await?.trim()).await);
        Ok(Self { endpoints, addresses })
    }

    pub(crate) fn ips(&self) -> BTreeSet<IpAddr> {
        self.addresses.iter().map(SocketAddr::ip).collect()
    }

    pub(crate) fn ports(&self) -> BTreeSet<ServicePort> {
        self.addresses.iter().map(|address| ServicePort::Tcp(address.port())).collect()
    }
}

/// Returns the addresses of an HTTPS URL that mean the same on other machines.
async fn resolve(url: &str) -> Vec<SocketAddr> {
    let authority = url.split('/').nth(2).unwrap_or_default();
    for name in [authority.to_owned(), format!("{authority}:443")] {
        if let Ok(found) = tokio::net::lookup_host(name).await {
            return found
                .filter(|one| !one.ip().is_loopback() && !one.ip().is_unspecified())
                .collect();
        }
    }
    Vec::new()
}

/// Returns each of the cluster's nodes by its name in Kubernetes, with its addresses and the networks of its pods.
pub(crate) async fn node_networks(
    orchestrator: &dyn Orchestrator,
) -> Result<Vec<(String, Vec<Network>)>> {
    let mut all = Vec::new();
    for node in items(&get(orchestrator, &["nodes"]).await?["items"]) {
        let mut networks: Vec<Network> = parse_all(&node["spec"]["podCIDRs"]);
        let addresses = items(&node["status"]["addresses"]).iter();
        networks
            .extend(addresses.filter_map(|one| one["address"].as_str()?.parse::<Network>().ok()));
        all.push((node["metadata"]["name"].as_str().unwrap_or_default().to_owned(), networks));
    }
    Ok(all)
}

/// Returns the names in Kubernetes of the nodes on which an operator runs. The inventory need not have them.
pub(crate) async fn operator_nodes(
    orchestrator: &dyn Orchestrator,
    operator: &OperatorSelector,
) -> Result<BTreeSet<String>> {
    let namespace = format!("--namespace={}", operator.namespace);
    let selector = format!("--selector={}", operator.selector);
    let list = get(orchestrator, &["pods", &namespace, &selector]).await?;
    let running = items(&list["items"]).iter().filter(|pod| is_at_work(pod));
    Ok(running.filter_map(|pod| pod["spec"]["nodeName"].as_str()).map(String::from).collect())
}

/// Returns whether all containers of a pod run. Its phase is also `Running` while they crash, or are being removed.
fn is_at_work(pod: &Value) -> bool {
    let mut containers = items(&pod["status"]["containerStatuses"]).iter();
    pod["status"]["phase"] == "Running"
        && pod["metadata"]["deletionTimestamp"].is_null()
        && containers.all(|container| container["state"]["running"].is_object())
}

/// Returns the name by which Kubernetes knows a host of the inventory.
pub(crate) fn node_name(orchestrator: &dyn Orchestrator, host: &str) -> Result<String> {
    let unknown = || FaultError::Unsupported(format!("{host} is no node of Kubernetes"));
    orchestrator.name_of_host(host).ok_or_else(unknown)
}

/// Returns whether the successor of a pod, given as an API object, finds the directory `data` of one of its containers.
pub fn keeps_data(pod: &Value, container: &str, data: Option<&str>) -> bool {
    let (name, uid) = Default::default();
    Pod { name, uid, container: container.into(), object: pod.clone() }.keeps(data)
}

/// The pod of a member.
#[derive(Debug, Clone)]
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The name of the store's container in it.
    container: String,
    object: Value,
}

impl Pod {
    /// Reads the present pod of a member.
    pub(crate) async fn of(orchestrator: &dyn Orchestrator, member: &str) -> Result<Self> {
        let container = orchestrator.placement(member).map(|placement| placement.container);
        if let Some(ContainerId::Pod { name, uid, container, .. }) = container {
            let object = get(orchestrator, &["pod", &name]).await?;
            if object["metadata"]["uid"] == *uid {
                return Ok(Self { name, uid, container, object });
            }
        }
        Err(FaultError::NoTarget(format!("{member} has no pod")))
    }

    /// Returns the object that creates it again, as `KIND/NAME`.
    pub(crate) fn owner(&self) -> Option<String> {
        owner_of(&self.object)
    }

    /// Returns the time from its deletion to SIGKILL.
    pub(crate) fn grace(&self) -> Duration {
        Duration::from_secs(
            self.object["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30),
        )
    }

    /// Returns whether its successor finds the files in the container's directory `data`. If that is not known,
    /// any persistent volume counts.
    pub(crate) fn keeps(&self, data: Option<&str>) -> bool {
        let spec = &self.object["spec"];
        let own = items(&spec["containers"]).iter().find(|one| one["name"] == *self.container);
        let mounts = items(&own.unwrap_or(&Value::Null)["volumeMounts"]);
        let stays_on_host = spec["nodeSelector"].get("kubernetes.io/hostname").is_some();
        let is_persistent = |mount: &Value| {
            let volume = items(&spec["volumes"]).iter().find(|one| one["name"] == mount["name"]);
            let is_of_kind = |kind| volume.is_some_and(|volume| volume.get(kind).is_some());
            mount["readOnly"] != true
                && (is_of_kind("persistentVolumeClaim") || stays_on_host && is_of_kind("hostPath"))
        };
        let mounts = data_mounts(mounts, |one| one["mountPath"].as_str().unwrap_or_default(), data);
        mounts.into_iter().any(is_persistent)
    }

    /// Returns the ports that the kubelet probes by one of some `methods`, such as `httpGet`.
    pub(crate) fn probed_ports(&self, methods: &[&str]) -> BTreeSet<ServicePort> {
        let mut ports = BTreeSet::new();
        for container in items(&self.object["spec"]["containers"]) {
            let probes =
                ["livenessProbe", "readinessProbe", "startupProbe"].map(|key| &container[key]);
            for port in probes
                .iter()
                .flat_map(|probe| methods.iter().filter_map(|key| probe[key].get("port")))
            {
                let named = items(&container["ports"]).iter().find(|one| one["name"] == *port);
                let number = named.map_or(port, |named| &named["containerPort"]);
                ports.extend(port_number(number).map(ServicePort::Tcp));
            }
        }
        ports
    }
}

/// Returns the controller of an object, as `KIND/NAME`.
pub(crate) fn owner_of(object: &Value) -> Option<String> {
    let owners = items(&object["metadata"]["ownerReferences"]);
    let owner = owners.iter().find(|owner| owner["controller"] == true)?;
    Some(format!("{}/{}", owner["kind"].as_str()?, owner["name"].as_str()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(spec: &Value) -> Pod {
        Pod {
            name: "a".into(),
            uid: "1".into(),
            container: "store".into(),
            object: json!({ "spec": spec }),
        }
    }

    #[test]
    fn an_operator_that_keeps_crashing_or_is_being_removed_is_not_at_work() {
        let status = |state: &str| json!({ "phase": "Running", "containerStatuses": [{ "state": { state: {} } }] });
        assert!(is_at_work(&json!({ "status": status("running") })));
        assert!(!is_at_work(&json!({ "status": status("waiting") })));
        let metadata = json!({ "deletionTimestamp": "2027-01-01T00:00:00Z" });
        assert!(!is_at_work(&json!({ "status": status("running"), "metadata": metadata })));
    }

    #[test]
    fn data_outlasts_a_pod_only_if_its_volume_does() {
        let mut spec = json!({
            "containers": [{ "name": "store", "volumeMounts": [
                { "name": "claim", "mountPath": "/data" },
                { "name": "empty", "mountPath": "/data/cache" },
                { "name": "host", "mountPath": "/host" },
            ] }],
            "volumes": [
                { "name": "claim", "persistentVolumeClaim": {} },
                { "name": "empty", "emptyDir": {} },
                { "name": "host", "hostPath": {} },
            ],
        });
        let kept = ["/data/db", "/data/cache/db", "/database", "/host", "/"]
            .map(|data| pod(&spec).keeps(Some(data)));
        assert_eq!(kept, [true, false, false, false, true]);
        spec["nodeSelector"] = json!({ "kubernetes.io/hostname": "n1" });
        assert!(pod(&spec).keeps(Some("/host")));
        assert!(!pod(&json!({ "containers": [{ "name": "store" }] })).keeps(None));
    }

    #[test]
    fn a_probe_may_name_its_port() {
        let pod = pod(&json!({ "containers": [{
            "ports": [{ "containerPort": 1 }, { "name": "status", "containerPort": 8008 }],
            "livenessProbe": { "httpGet": { "port": "status" } },
            "readinessProbe": { "tcpSocket": { "port": 5432 } },
        }] }));
        assert_eq!(pod.probed_ports(&["httpGet"]), [ServicePort::Tcp(8008)].into());
        assert_eq!(pod.probed_ports(&["tcpSocket", "grpc"]), [ServicePort::Tcp(5432)].into());
    }
}
