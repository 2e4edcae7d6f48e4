//! Operations on the system under test across all nodes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use anyhow::anyhow;
use deposed_agent::host::{DescribeHost, FindPackages, HostFacts};
use deposed_core::plan::{Environment, Host};
use deposed_core::{
    Build, Client, ClientError, ClientFactory, Cluster, Node, NodeState, Package, Remote, Service,
    System, SystemError, Thread,
};
use futures_util::future::join_all;

use crate::Failure;
use crate::cluster::claim::Claim;
use crate::cluster::containers::cluster_for;
use crate::cluster::inventory::{HostKeyPolicy, NodeSpec};
use crate::cluster::ssh::SshRemote;
use crate::event::Events;
use crate::plan::Test;

/// Connects to all nodes concurrently, and warns about host keys that were not strictly checked.
///
/// # Errors
/// If any node cannot be reached or refuses the login, with a line for each such node.
pub async fn connect(nodes: &[NodeSpec], events: &Events) -> Result<Cluster, Failure> {
    let remotes = all(join_all(nodes.iter().map(SshRemote::connect)).await)?;
    for (spec, remote) in nodes.iter().zip(&remotes) {
        let policy = match spec.ssh.host_keys {
            HostKeyPolicy::Strict => continue,
            HostKeyPolicy::AcceptNew => "accepted if new (--host-keys accept-new)",
            HostKeyPolicy::Off => "not checked (--host-keys off)",
        };
        if let Some(key) = remote.fingerprint() {
            events.warn(format!("the host key of {} was {policy}: {key}", spec.node.name));
        }
    }
    Ok(Cluster::new(remotes.into_iter().map(|remote| Arc::new(remote) as _).collect()))
}

/// Returns all values, or one error that lists every failure.
pub(super) fn all<T>(
    results: impl IntoIterator<Item = Result<T, impl Display>>,
) -> Result<Vec<T>, Failure> {
    let mut errors = Vec::new();
    let values = results
        .into_iter()
        .filter_map(|result| result.map_err(|e| errors.push(e.to_string())).ok())
        .collect();
    if errors.is_empty() {
        Ok(values)
    } else {
        Err(Failure::infrastructure(anyhow!(errors.join("\n"))))
    }
}

/// Runs a step on all nodes concurrently and returns its results by node name.
pub(super) async fn on_each<'a, F: Future>(
    cluster: &'a Cluster,
    step: impl Fn(&'a dyn Remote) -> F,
) -> BTreeMap<String, F::Output> {
    let steps: Vec<F> = cluster.remotes().iter().map(|remote| step(&**remote)).collect();
    let results = join_all(steps).await;
    cluster.nodes().map(|node| node.name.to_string()).zip(results).collect()
}

/// A system and the cluster that it runs on.
#[derive(Clone)]
pub(super) struct Deployment {
    pub(super) cluster: Cluster,
    pub(super) system: Arc<dyn System>,
}

impl Deployment {
    /// Places a test's system on the claimed machines of an inventory. Nothing is done there yet.
    pub(super) fn new(test: &Test, inventory: &[NodeSpec], claim: &Claim) -> Result<Self, Failure> {
        let system = Arc::clone(&test.system);
        let cluster = cluster_for(&system, &test.plan.cluster, inventory, claim, &test.redactor);
        Ok(Self { cluster: cluster.map_err(Failure::usage)?, system })
    }

    /// Checks that the system can be set up, and passes its warnings on.
    pub(super) async fn preflight(&self, events: &Events) -> Result<(), Failure> {
        let Some(orchestrator) = self.cluster.orchestrator() else {
            return self.check_nodes(events).await;
        };
        let warnings = orchestrator.preflight().await.map_err(Failure::infrastructure)?;
        warnings.into_iter().for_each(|warning| events.warn(warning));
        Ok(())
    }

    pub(super) async fn check_nodes(&self, events: &Events) -> Result<(), Failure> {
        let Self { cluster, system } = self;
        let checks = on_each(cluster, |remote| system.preflight(cluster, remote)).await;
        all(checks.into_values())?.concat().into_iter().for_each(|warning| events.warn(warning));
        Ok(())
    }

    /// The services of all nodes.
    pub(super) fn services(&self) -> impl Iterator<Item = Service> {
        self.cluster.nodes().flat_map(|node| self.system.services(node))
    }

    /// Brings a store in containers up, or attaches to it. Its nodes cannot be reached before that.
    pub(super) async fn bring_up(&self, events: &Events) -> Result<(), Failure> {
        let Some(orchestrator) = self.cluster.orchestrator() else { return Ok(()) };
        self.unregister_members().await?;
        self.install(events).await?;
        orchestrator.bring_up().await.map_err(Failure::infrastructure)?;
        self.check_nodes(events).await
    }

    /// Installs missing packages, starts the system with empty data and waits until it is ready. A store in
    /// containers must have been [brought up](Self::bring_up).
    pub(super) async fn setup(&self, events: &Events) -> Result<(), Failure> {
        let Self { cluster, system } = self;
        if cluster.orchestrator().is_none() {
            self.install(events).await?;
            return system.setup(cluster).await.map_err(Failure::infrastructure);
        }
        system.start_services(cluster).await.map_err(Failure::infrastructure)?;
        system.initialize(cluster).await.map_err(Failure::infrastructure)?;
        system.all_joined(cluster).await.map_err(Failure::infrastructure)
    }

    /// Undoes the setup, however far it has come.
    pub(super) async fn tear_down(&self) -> Result<(), Failure> {
        let Self { cluster, system } = self;
        let Some(orchestrator) = cluster.orchestrator() else {
            return all(on_each(cluster, |remote| system.teardown(remote)).await.into_values())
                .map(drop);
        };
        let taken_down = orchestrator.take_down().await.map_err(Failure::infrastructure);
        all([taken_down, self.unregister_members().await]).map(drop)
    }

    /// Removes the members' records from every host, since they may have been on any.
    async fn unregister_members(&self) -> Result<(), Failure> {
        let Self { cluster, system } = self;
        let results = on_each(cluster.machines(), |host| async move {
            for member in cluster.remotes() {
                NodeState::new(system.name(), member.node()).teardown(host).await?;
            }
            Ok::<_, SystemError>(())
        });
        all(results.await.into_values()).map(drop)
    }

    /// Installs the packages that the nodes lack.
    pub(super) async fn install(&self, events: &Events) -> Result<(), Failure> {
        let install = |remote| async move {
            let missing = Package::missing(&self.system.info().packages, remote).await?.join(", ");
            if !missing.is_empty() {
                events.working(format!("installing {missing} on {}", remote.node().name));
            }
            self.system.install(remote).await
        };
        let installed = on_each(self.cluster.machines(), install).await;
        for (node, packages) in &installed {
            if let Ok(packages @ [_, ..]) = packages.as_deref() {
                events.warn(format!("installed {} on {node}", packages.join(", ")));
            }
        }
        all(installed.into_values()).map(drop)
    }

    /// Waits until every service is running and ready, and returns the nodes where one is not.
    pub(super) async fn await_recovery(&self) -> BTreeMap<String, SystemError> {
        let results = on_each(&self.cluster, |remote| async move {
            self.system.ready(remote).await?;
            // A readiness check can pass without the service, for example through a proxy.
            for service in self.system.services(remote.node()) {
                if service.processes(remote).await?.is_empty() {
                    let node = remote.node().name.to_string();
                    return Err(SystemError::NotReady {
                        service: service.name,
                        node,
                        reason: "it has no process".into(),
                    });
                }
            }
            Ok(())
        });
        results.await.into_iter().filter_map(|(node, result)| Some((node, result.err()?))).collect()
    }

    /// The nodes that clients connect to.
    pub(super) fn client_nodes(&self) -> Vec<Node> {
        self.cluster.nodes().filter(|node| self.system.serves_clients(node)).cloned().collect()
    }

    /// Collects software versions for the report. Anything unavailable is left empty.
    pub(super) async fn environment(&self) -> Environment {
        let names =
            Vec::from_iter(self.system.info().packages.iter().map(|package| package.name.clone()));
        let describe = async |remote: &dyn Remote| {
            let HostFacts { kernel, os, .. } = remote.ask(DescribeHost).await.ok()?;
            Some(Host {
                kernel,
                os,
                packages: remote.ask(FindPackages { names: names.clone() }).await.ok()?,
            })
        };
        let hosts = on_each(self.cluster.machines(), describe).await;
        let nodes =
            hosts.into_iter().map(|(node, host)| (node, host.unwrap_or_default())).collect();
        let versions = on_each(&self.cluster, |remote| self.system.version(remote)).await;
        let new_versions = on_each(&self.cluster, |remote| async move {
            self.system.upgradable()?.build_version(remote, Build::New).await.ok()?
        });
        let upgrade_version = new_versions.await.into_values().flatten().next();
        let system_version = versions.into_values().find_map(|version| version.ok()?);
        Environment { system_version, upgrade_version, nodes }
    }
}

/// The system's clients on the controller.
#[async_trait::async_trait]
impl ClientFactory for Deployment {
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError> {
        self.system.clients().connect(node, process).await
    }

    async fn connect_isolated(
        &self,
        node: &Node,
        process: u32,
        thread: Thread,
    ) -> Result<Box<dyn Client>, ClientError> {
        self.system.clients().connect_isolated(node, process, thread).await
    }
}
