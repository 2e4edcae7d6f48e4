//! Kubernetes on a lab's nodes, with its control plane on the last one.
//!
//! A kubelet that is the machine's root sets `kernel.panic` and more for the whole machine. So all daemons and pods of
//! a node run in its [user namespace](crate::node::user_namespace), while sshd and the agent stay outside.

use std::fs;
use std::path::Path;

use deposed_core::Package;
use serde_json::{Value, json};

use super::{Setup, conda_package, run_script};
use crate::error::{Context, LabError};
use crate::network::address::{node_name, node_v4};
use crate::node::init::OrchestratorBoot;
use crate::node::user_namespace::ROOT_ID;
use crate::spec::{DATA_DIR, LabSpec};

const CLIENT_PACKAGE: &str = "kubernetes-client";

/// The server's package brings the kubelet and kube-proxy with it.
pub(super) const CONDA_REQUIREMENTS: &[(&str, &str)] =
    &[("kubernetes-server", "1.34"), (CLIENT_PACKAGE, "1.34"), ("coredns", "1.8")];

/// The name of every lab's context in its kubeconfig.
pub const CONTEXT: &str = "deposed-lab";

/// The number of persistent volumes on each worker. Each serves one claim, once.
const VOLUMES: u8 = 16;

pub(super) fn requirements() -> Vec<Package> {
    vec![
        Package::providing("containerd", "containerd"),
        Package::providing("runc", "runc"),
        Package::providing("/usr/lib/cni/ptp", "containernetworking-plugins"),
        Package::providing("etcd", "etcd-server"),
        Package::providing("openssl", "openssl"),
        Package::providing("curl", "curl"),
    ]
}

/// Writes the credentials, the daemons' settings and the first objects into the `shared` directory.
pub(super) fn prepare(spec: &LabSpec, shared: &Path) -> Result<Setup, LabError> {
    for (name, text) in [
        ("containerd.toml", include_str!("containerd.toml")),
        ("kubelet.yaml", include_str!("kubelet.yaml")),
        ("Corefile", include_str!("Corefile")),
        ("storage.json", &storage(spec.nodes - 1).to_string()),
    ] {
        fs::write(shared.join(name), text).context_at("write", shared.join(name))?;
    }
    let arguments = [node_v4(spec.nodes).to_string(), CONTEXT.into(), ROOT_ID.to_string()];
    run_script("credentials.sh", include_str!("credentials.sh"), shared, &arguments)?;

    let [a, b, c, _] = node_v4(0).octets();
    let script = format!(
        "network={a}.{b}.{c} data={DATA_DIR} volumes={VOLUMES} root_id={ROOT_ID}\n{}",
        include_str!("node.sh")
    );
    let bin = conda_package(spec, CLIENT_PACKAGE)?.join("bin").display().to_string();
    let kubeconfig = shared.join("kubeconfig").display().to_string();
    Ok(Setup {
        boot: OrchestratorBoot { script, has_user_namespace: true, ..OrchestratorBoot::default() },
        access: toml::Table::from_iter([
            ("context".into(), CONTEXT.into()),
            ("kubeconfig".into(), kubeconfig.clone().into()),
            ("program".into(), format!("{bin}/kubectl").into()),
        ]),
        environment: vec![
            ("KUBECONFIG".into(), kubeconfig),
            ("PATH".into(), bin),
            ("NO_PROXY".into(), "*".into()),
        ],
    })
}

/// Returns the default storage class with its volumes, which are directories on the workers' data disks.
fn storage(workers: u8) -> Value {
    let mut items = vec![json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": "standard",
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
        },
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    })];
    for host in (1..=workers).map(node_name) {
        items.extend((1..=VOLUMES).map(|number| volume(&host, number)));
    }
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

fn volume(host: &str, number: u8) -> Value {
    let on_host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [host]});
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": format!("{host}-{number}")},
        "spec": {
            "storageClassName": "standard",
            // Any claim is to fit. The real limit is the data disk.
            "capacity": {"storage": "1Pi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": format!("{DATA_DIR}/volumes/{number}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_host]}]}},
        },
    })
}
