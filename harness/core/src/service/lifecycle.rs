//! The steps behind the default lifecycle of a [`crate::System`].

use std::collections::BTreeMap;

use deposed_agent::deployment::{
    CheckPrerequisites, Directory, DirectoryKind, Prerequisites, RecordChange,
};
use futures_util::future::join_all;

use super::control::Service;
use super::error::SystemError;
use super::node_state::NodeState;
use crate::{Cluster, Remote};

/// Checks, without changing the node, that the services' directories can be taken over, their ports
/// are free and their units are active. Returns warnings.
///
/// # Errors
/// [`SystemError::Refused`] with all problems that were found, or [`SystemError::Remote`] if the
/// node is unreachable.
pub async fn preflight_services(
    cluster: &Cluster,
    remote: &dyn Remote,
    services: &[Service],
) -> Result<Vec<String>, SystemError> {
    let Some(first) = services.first() else { return Ok(Vec::new()) };
    let others = cluster.nodes().map(|node| node.addr).filter(|&addr| addr != remote.node().addr);
    let started = Vec::from_iter(services.iter().filter(|service| !service.is_attached()));
    let check = CheckPrerequisites {
        deployment: first.state.id.clone(),
        allows_data_loss: first.allow_data_loss,
        directories: directories(services),
        units: services.iter().filter_map(|service| service.unit.clone()).collect(),
        starts_services: !started.is_empty(),
        ports: started.iter().flat_map(|service| service.ports.clone()).collect(),
        other_addresses: others.collect(),
    };
    let Prerequisites { problems, warnings } = remote.ask(check).await?;
    if !problems.is_empty() {
        return Err(SystemError::refused(remote, problems.join("\n    ")));
    }
    Ok(warnings)
}

/// Takes over the directories of a node's services, awaits `configure` and registers the services.
pub(crate) async fn prepare(
    system: &str,
    remote: &dyn Remote,
    services: &[Service],
    configure: impl Future<Output = Result<(), SystemError>>,
) -> Result<(), SystemError> {
    let state = NodeState::new(system, remote.node());
    state.change(remote, RecordChange::TakeDirectories(directories(services))).await?;
    configure.await?;
    for service in services {
        service.register(remote).await?;
    }
    state.change(remote, RecordChange::Sync).await
}

/// Groups the services of all nodes into batches that start together.
pub(crate) fn start_order<'a>(
    nodes: &'a [(&'a dyn Remote, Vec<Service>)],
) -> Vec<Vec<(&'a dyn Remote, &'a Service)>> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for (index, (remote, services)) in nodes.iter().enumerate() {
        for service in services {
            let position = (service.stage, service.sequential.then_some(index));
            batches.entry(position).or_default().push((*remote, service));
        }
    }
    batches.into_values().collect()
}

/// Runs steps concurrently and returns the first error. No step is cancelled, so that none is
/// still changing a node when teardown begins.
pub(crate) fn all<F: Future<Output = Result<(), SystemError>>, I: Iterator<Item = F>>(
    steps: I,
) -> impl Future<Output = Result<(), SystemError>> + use<F, I> {
    let results = join_all(steps);
    async { results.await.into_iter().collect() }
}

/// Lists the directories that the setup empties, parents first.
fn directories(services: &[Service]) -> Vec<Directory> {
    let mut directories = BTreeMap::new();
    let directory =
        |path: &String, kind, is_handed_over| Directory { path: path.into(), kind, is_handed_over };
    for service in services {
        let logs = &service.log_dir;
        directories.entry(logs).or_insert(directory(logs, DirectoryKind::Log, false));
        if let (Some(data), false) = (&service.data, service.is_attached()) {
            directories.insert(data, directory(data, DirectoryKind::Data, service.allow_data_loss));
        }
    }
    directories.into_values().collect()
}
