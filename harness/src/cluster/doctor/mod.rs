//! `deposed doctor`: checks whether a cluster is ready for a run, and suggests fixes.
//!
//! The agent and the faults are checked by the same code that a run calls, so the two
//! cannot disagree. The only lasting change to a node is the installation of the agent.

mod diagnosis;
mod faults;
mod host;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use deposed_core::{Cluster, FaultContext, Node, Remote, ServicePort, System};
use deposed_nemeses::{Nemeses, release_nodes};
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub use diagnosis::{Diagnosis, Severity, render};

use super::claim::{self, Claim};
use super::inventory::{ClockOwner, NodeSpec};
use super::ssh::SshRemote;

/// Examines all nodes and returns the diagnoses, ordered by node. Faults and client ports are
/// checked for `system`.
pub async fn examine(
    nodes: &[NodeSpec],
    system: Arc<dyn System>,
    nemeses: &Nemeses,
) -> Vec<Diagnosis> {
    let mut diagnoses = Vec::new();
    let mut remotes = Vec::<Arc<dyn Remote>>::new();
    for (spec, remote) in nodes.iter().zip(join_all(nodes.iter().map(SshRemote::connect)).await) {
        let diagnosis = |message| Diagnosis::ok(&spec.node, "reach", message);
        match remote {
            Ok(remote) => {
                let key = remote.fingerprint().map_or_else(String::new, |key| format!(", {key}"));
                diagnoses.push(diagnosis(format!("{}{key}", spec.route())));
                remotes.push(Arc::new(remote));
            }
            Err(error) => diagnoses.push(diagnosis(error.to_string()).fail("")),
        }
    }
    let claimant = claim::claimant("`deposed doctor`".into(), None);
    diagnoses.extend(
        join_all(remotes.iter().map(|remote| host::check(&**remote, &claimant))).await.concat(),
    );
    let is_clean =
        diagnoses.iter().all(|one| one.check != host::LEFTOVERS || one.state != Severity::Fail);
    let own_clocks = nodes.iter().filter(|spec| spec.clock == ClockOwner::Own);
    let own_clocks = own_clocks.map(|spec| spec.node.name.to_string()).collect();
    let cx = FaultContext {
        cluster: Cluster::new(remotes),
        system,
        own_clocks,
        has_clients_on_nodes: false,
    };

    let clients = join_all(cx.cluster.nodes().map(|node| client_ports(node, &*cx.system)));
    diagnoses.extend(clients.await.into_iter().flatten());
    // Trying the faults changes the nodes. The claims of others have been reported above.
    if is_clean && let Ok(claim) = Claim::take(&cx.cluster, claimant, false).await {
        let cx = FaultContext { cluster: claim.cluster().clone(), ..cx };
        diagnoses.extend(faults::check(&cx, nemeses).await);
        release_nodes(&cx.cluster).await;
        claim.release().await;
    }
    diagnoses
        .sort_by_key(|diagnosis| nodes.iter().position(|spec| spec.node.name == diagnosis.node));
    diagnoses
}

/// Checks that the controller can reach at least one of the system's TCP ports on a node.
async fn client_ports(node: &Node, system: &dyn System) -> Option<Diagnosis> {
    let declared = system.services(node).into_iter().flat_map(|service| service.ports);
    let tcp = declared.filter(|port| matches!(port, ServicePort::Tcp(_)));
    let ports: Vec<u16> = tcp.map(ServicePort::number).collect();
    if ports.is_empty() || !system.serves_clients(node) {
        return None;
    }
    let addr = node.client_addr();
    let attempts =
        ports.iter().map(|port| timeout(Duration::from_secs(3), TcpStream::connect((addr, *port))));
    // Before a store is deployed, a refused connection shows that the path is open.
    let reachable = join_all(attempts).await.into_iter().flatten().any(|result| {
        result
            .err()
            .is_none_or(|e| e.kind() == ErrorKind::ConnectionRefused && !system.info().attached)
    });
    let diagnosis = |verb| {
        Diagnosis::ok(node, "clients", format!("this machine {verb} {addr} on ports {ports:?}"))
    };
    Some(match reachable {
        true => diagnosis("can reach"),
        false => {
            diagnosis("cannot reach").warn("run with --clients on-nodes, or set `client_addr`")
        }
    })
}
