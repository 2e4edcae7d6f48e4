//! Nodes that are containers: where they are at the moment, and which faults their cluster's owner allows.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use deposed_agent::network::ListInterfaces;
use deposed_core::{
    Choice, ClusterView, Consent, FaultContext, FaultError, Orchestrator, Placement, Remote, Target,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::{ControlPlane, Links, Processes};
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use serde_json::json;

use crate::Result;
use crate::kubernetes::{ApiServer, is_kubernetes};

/// The programs that carry an agent's channel without Kubernetes.
const DIRECT_PROGRAMS: [&str; 6] = ["docker", "podman", "nsenter", "lxc", "incus", "ssh"];

pub(crate) fn orchestrator(cx: &FaultContext) -> Result<&Arc<dyn Orchestrator>> {
    cx.cluster
        .orchestrator()
        .ok_or_else(|| FaultError::Unsupported("the store has no orchestrator".into()))
}

/// Returns the same context with the hosts as its nodes.
pub(crate) fn on_hosts(cx: &FaultContext) -> Result<FaultContext> {
    Ok(FaultContext { cluster: orchestrator(cx)?.hosts().clone(), ..cx.clone() })
}

/// Returns the place of a node that is a container.
pub(crate) fn placement(cx: &FaultContext, node: &str) -> Option<Placement> {
    cx.cluster.orchestrator()?.placement(node)
}

/// Returns the address at which the other nodes reach one at the moment.
pub(crate) fn address(cx: &FaultContext, node: &str) -> Result<IpAddr> {
    let Some(placement) = placement(cx, node) else { return Ok(cx.remote(node)?.node().addr) };
    let no_network = || FaultError::NoTarget(format!("{node} has no network at the moment"));
    placement.addresses.first().copied().ok_or_else(no_network)
}

/// Returns the members on some hosts, sorted by name.
pub(crate) fn members_on(orchestrator: &dyn Orchestrator, hosts: &[String]) -> Vec<String> {
    let mut placements = orchestrator.placements().borrow().clone();
    placements.retain(|_, placement| hosts.contains(&placement.host));
    placements.into_keys().collect()
}

/// Returns the hosts of some members, each once.
pub(crate) fn hosts_of(orchestrator: &dyn Orchestrator, members: &[String]) -> Vec<String> {
    let hosts = members.iter().filter_map(|member| Some(orchestrator.placement(member)?.host));
    Vec::from_iter(BTreeSet::from_iter(hosts))
}

/// Chooses the nodes of a target, or of one that is drawn.
pub(crate) fn choose_nodes(
    target: Option<&Target>,
    view: &ClusterView,
    rng: &mut ChaCha8Rng,
) -> Result<Choice> {
    let target = target.cloned().unwrap_or_else(|| Target::draw(view, rng));
    let nodes = target.select(view, rng);
    if nodes.is_empty() {
        return Err(FaultError::NoTarget(format!("no available node matches `{target}`")));
    }
    Ok(Choice { nodes, parameters: json!({}) })
}

/// Chooses every member, whatever other faults it has.
pub(crate) fn choose_all(view: &ClusterView) -> Choice {
    let mut nodes = view.nodes.clone();
    nodes.sort();
    Choice { nodes, parameters: json!({}) }
}

/// Widens a choice to the hosts of its members, and so to all members on those.
pub(crate) fn with_whole_hosts(orchestrator: &dyn Orchestrator, choice: &Choice) -> Choice {
    let hosts = hosts_of(orchestrator, &choice.nodes);
    Choice { nodes: members_on(orchestrator, &hosts), parameters: json!({ "hosts": hosts }) }
}

/// Returns the hosts of a choice of [`with_whole_hosts`].
pub(crate) fn chosen_hosts(choice: &Choice) -> Vec<String> {
    Vec::deserialize(&choice.parameters["hosts"]).unwrap_or_default()
}

/// Returns the containers of the store's operator. There is at least one.
pub(crate) async fn operators(cx: &FaultContext) -> Result<Vec<(Arc<dyn Remote>, Placement)>> {
    let found = orchestrator(cx)?.operators().await;
    match found.map_err(|error| FaultError::Unsupported(error.to_string()))? {
        none if none.is_empty() => Err(FaultError::Unsupported(
            "no running container matches `containers.operator`".into(),
        )),
        operators => Ok(operators),
    }
}

pub(crate) fn ensure_consent(orchestrator: &dyn Orchestrator, consent: Consent) -> Result<()> {
    if orchestrator.allows(consent) {
        return Ok(());
    }
    let subject = match consent {
        Consent::Hosts => "a whole host, with everything on it",
        Consent::HostNetwork => "containers that share their host's network",
        Consent::Operator => "the operator, which may manage other stores too",
        Consent::ControlPlane => "the control plane, which the whole cluster needs",
    };
    Err(FaultError::Unsupported(format!(
        "it affects {subject}; to consent, add \"{consent}\" to `allow` under [orchestrator] in cluster.toml"
    )))
}

/// Refuses a fault that reaches beyond the members without consent, or that may cut deposed off from an agent.
pub(crate) async fn ensure_allowed(cx: &FaultContext, effect: Disturbance) -> Result<()> {
    let Some(orchestrator) = cx.cluster.orchestrator().map(Arc::as_ref) else { return Ok(()) };
    let consent = match effect.control_plane {
        ControlPlane::Intact | ControlPlane::CutOff => {
            return ensure_allowed_on_members(orchestrator, &cx.node_names(), effect).await;
        }
        ControlPlane::OperatorPaused | ControlPlane::OperatorSlow => {
            return ensure_consent(orchestrator, Consent::Operator);
        }
        ControlPlane::HostCutOff => Consent::Hosts,
        ControlPlane::ApiServerPaused | ControlPlane::ApiServerSlow => Consent::ControlPlane,
    };
    ensure_consent(orchestrator, consent)?;
    ensure_direct_channels(orchestrator)
}

async fn ensure_allowed_on_members(
    orchestrator: &dyn Orchestrator,
    members: &[String],
    effect: Disturbance,
) -> Result<()> {
    let has_host_network =
        orchestrator.placements().borrow().values().any(|one| one.uses_host_network);
    if has_host_network {
        ensure_consent(orchestrator, Consent::HostNetwork)?;
    }
    let hosts = hosts_of(orchestrator, members);
    if effect.processes == Processes::PoweredOff {
        if hosts.len() < members.len() {
            return Err(FaultError::Unsupported(
                "members share a host, so none can lose power alone".into(),
            ));
        }
    } else if !has_host_network || effect.links == Links::Intact {
        return Ok(());
    }
    // The power or the links of these members are those of their hosts.
    ensure_consent(orchestrator, Consent::Hosts)?;
    if !orchestrator.allows(Consent::ControlPlane)
        && is_kubernetes(orchestrator)
        && has_api_server(orchestrator, &ApiServer::find(orchestrator).await?, &hosts).await?
    {
        return ensure_consent(orchestrator, Consent::ControlPlane);
    }
    ensure_direct_channels(orchestrator)
}

pub(crate) async fn has_api_server(
    orchestrator: &dyn Orchestrator,
    api: &ApiServer,
    hosts: &[String],
) -> Result<bool> {
    for host in hosts.iter().filter_map(|host| orchestrator.hosts().remote(host)) {
        let interfaces = host.ask(ListInterfaces).await?;
        if interfaces
            .iter()
            .flat_map(|one| &one.addresses)
            .any(|ip| api.endpoints.iter().any(|endpoint| endpoint.ip() == *ip))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Fails if the way to some agent may lead through the API server, as with `kubectl exec`.
pub(crate) fn ensure_direct_channels(orchestrator: &dyn Orchestrator) -> Result<()> {
    for host in orchestrator.hosts().remotes() {
        if host.channel_command().is_some_and(|command| !is_direct(command)) {
            return Err(FaultError::Unsupported(format!(
                "it could cut deposed's own channel, since the `command` of {} may go through the API server; \
                 reach that host by SSH, or with one of {}",
                host.node().name,
                DIRECT_PROGRAMS.join(", ")
            )));
        }
    }
    Ok(())
}

fn is_direct(command: &str) -> bool {
    let mut programs = command.split_whitespace().filter_map(|word| word.rsplit('/').next());
    let first = programs.find(|word| *word != "sudo");
    first.is_some_and(|program| DIRECT_PROGRAMS.contains(&program)) && !command.contains("kubectl")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_whose_way_is_unknown_may_need_the_api_server() {
        for command in ["docker exec -i kind-worker", "sudo /usr/bin/podman exec -i n1"] {
            assert!(is_direct(command), "{command}");
        }
        for command in
            ["kubectl exec -i shell --", "./enter n1", "ssh gate kubectl exec -i shell --"]
        {
            assert!(!is_direct(command), "{command}");
        }
    }
}
