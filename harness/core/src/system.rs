//! The system under test: its services, its clients and its lifecycle on a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use deposed_history::Disturbance;
use deposed_history::disturbance::{Disk, Links, Processes};
use futures_util::future::try_join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ServiceAction::Bootstrap;
use crate::service::lifecycle;
use crate::{
    ClientFactory, Cluster, Configuration, Node, NodeState, Primaries, Records, RecoveryProcedure,
    Remote, Service, StatusError, SystemError,
};

/// The failover time of a system that declares none.
pub const DEFAULT_FAILOVER_TIME: Duration = Duration::from_secs(4);

/// Names of operations, such as `read` and `cas`, that a system supports or a workload requires.
pub type OpSet = BTreeSet<String>;

/// A store under test.
///
/// Only the first three methods are required: the lifecycle is derived from the services. A run
/// calls [`preflight`](Self::preflight), [`install`](Self::install), [`setup`](Self::setup)
/// and [`teardown`](Self::teardown) in that order. Methods that
/// take a [`Remote`] may run on all nodes concurrently.
#[async_trait]
pub trait System: Send + Sync {
    /// The properties of the system that are the same on every node.
    fn info(&self) -> &SystemInfo;

    /// The services that run on `node`, in start order.
    fn services(&self, node: &Node) -> Vec<Service>;

    /// The factory for clients that run on the controller.
    fn clients(&self) -> &dyn ClientFactory;

    /// Shorthand for [`SystemInfo::name`].
    fn name(&self) -> &str {
        &self.info().name
    }

    /// Shorthand for [`SystemInfo::supports`].
    fn supports(&self) -> &OpSet {
        &self.info().supports
    }

    /// Whether clients should be assigned to a node. False for an arbiter, for example.
    fn serves_clients(&self, _node: &Node) -> bool {
        true
    }

    /// Whether a node runs the store itself, and not only something that it depends on. The roles
    /// of a scenario go to such nodes. By default, any service that is not auxiliary counts.
    fn is_replica(&self, node: &Node) -> bool {
        self.services(node).iter().any(|service| !service.auxiliary)
    }

    /// Describes what a run installs and deletes on `node`, one step per entry. Its commands and
    /// files are in [`Self::configuration`].
    fn dry_run(&self, node: &Node) -> Vec<String> {
        self.services(node).iter().flat_map(Service::dry_run).collect()
    }

    /// Returns all commands and files that the system brings to `node`, for a dry run and for a bug
    /// report. By default, these are the commands that start the services.
    fn configuration(&self, node: &Node) -> Configuration {
        let start = |service: Service| (format!("services.{}.start", service.name), service.start);
        let commands = self.services(node).into_iter().map(start).collect();
        Configuration { commands, ..Configuration::default() }
    }

    /// Makes every check that can refuse a run, without changing the node. Returns warnings.
    ///
    /// # Errors
    /// [`SystemError::Refused`] if the system cannot run on the node as it is, for example because
    /// a port is taken or a data directory is someone else's.
    async fn preflight(
        &self,
        cluster: &Cluster,
        remote: &dyn Remote,
    ) -> Result<Vec<String>, SystemError> {
        lifecycle::preflight_services(cluster, remote, &self.services(remote.node())).await
    }

    /// Installs the missing [`SystemInfo::packages`] and returns their names. They stay installed.
    ///
    /// # Errors
    /// If a package is missing and cannot be installed on the node.
    async fn install(&self, remote: &dyn Remote) -> Result<Vec<String>, SystemError> {
        crate::Package::install_missing(&self.info().packages, remote).await
    }

    /// Calls [`prepare_nodes`](Self::prepare_nodes), [`start_services`](Self::start_services),
    /// [`initialize`](Self::initialize) and [`all_joined`](Self::all_joined). A run with a fault in the first
    /// start calls those itself, so override them instead.
    ///
    /// # Errors
    /// [`SystemError::NotReady`] if a service exits or is not ready in time, or the error of any
    /// other step. What was set up stays until the teardown.
    async fn setup(&self, cluster: &Cluster) -> Result<(), SystemError> {
        self.prepare_nodes(cluster).await?;
        self.start_services(cluster).await?;
        self.initialize(cluster).await?;
        self.all_joined(cluster).await
    }

    /// Removes the leftovers of earlier runs, creates the directories and calls
    /// [`configure`](Self::configure).
    ///
    /// # Errors
    /// That of the first step that fails.
    async fn prepare_nodes(&self, cluster: &Cluster) -> Result<(), SystemError> {
        let nodes = services_by_node(self, cluster);
        lifecycle::all(nodes.iter().map(|(remote, _)| self.teardown(*remote))).await?;
        lifecycle::all(nodes.iter().map(|(remote, services)| {
            lifecycle::prepare(self.name(), *remote, services, self.configure(*remote))
        }))
        .await
    }

    /// Starts, stage by stage, the services that have never been started, and waits until all are
    /// up. A [sequential](Service::sequential) one must also join before the next node starts.
    ///
    /// # Errors
    /// [`SystemError::NotReady`] if a service exits or is not ready in time.
    async fn start_services(&self, cluster: &Cluster) -> Result<(), SystemError> {
        let nodes = services_by_node(self, cluster);
        let mut stage = None;
        for batch in lifecycle::start_order(&nodes) {
            if let Some((_, service)) = batch.first()
                && stage.replace(service.stage) != Some(service.stage)
            {
                self.prepare_stage(cluster, service.stage).await?;
            }
            let starts = batch.iter().map(|(remote, service)| service.control(*remote, Bootstrap));
            lifecycle::all(starts).await?;
            // The first to fail has exited, and the others may be waiting for it.
            let waits = batch.iter().map(|(remote, service)| self.service_ready(*remote, service));
            try_join_all(Vec::from_iter(waits)).await?;
            for (remote, service) in &batch {
                if service.sequential {
                    self.service_joined(*remote, service).await?;
                }
            }
        }
        Ok(())
    }

    /// Writes programs and configuration before the first start. Files written with
    /// [`NodeState::write_file`] are removed or restored at teardown.
    ///
    /// # Errors
    /// If a file cannot be written or a command fails. The setup then stops.
    async fn configure(&self, _remote: &dyn Remote) -> Result<(), SystemError> {
        Ok(())
    }

    /// Runs when the services of all lower [stages](Service::stage) are ready, for example to
    /// register the cluster with its coordinator. After a fault in the first start, it is called again.
    ///
    /// # Errors
    /// If the step fails. The setup then stops.
    async fn prepare_stage(&self, _cluster: &Cluster, _stage: usize) -> Result<(), SystemError> {
        Ok(())
    }

    /// Runs once after the whole cluster is up, for example to create a table.
    ///
    /// # Errors
    /// If the store rejects the initialization. The setup then stops.
    async fn initialize(&self, _cluster: &Cluster) -> Result<(), SystemError> {
        Ok(())
    }

    /// Checks once whether a node serves clients, for services with [`crate::Readiness::Client`].
    /// By default, a client must be able to connect.
    ///
    /// # Errors
    /// The reason why it does not. The check is repeated, and the last reason is shown to the user.
    async fn check_ready(&self, node: &Node) -> Result<(), StatusError> {
        let mut client = self.clients().connect(node, 0).await.map_err(StatusError::failed)?;
        client.close().await;
        Ok(())
    }

    /// Waits until one service is up.
    ///
    /// # Errors
    /// [`SystemError::NotReady`] as soon as it has died, or after
    /// [`Service::ready_timeout`].
    async fn service_ready(
        &self,
        remote: &dyn Remote,
        service: &Service,
    ) -> Result<(), SystemError> {
        service.wait_ready(remote, || self.check_ready(remote.node())).await
    }

    /// Waits until a service that is up passes its check [`Service::joined`], if it has one.
    ///
    /// # Errors
    /// [`SystemError::NotReady`] as soon as it has died, or after the time of that check.
    async fn service_joined(
        &self,
        remote: &dyn Remote,
        service: &Service,
    ) -> Result<(), SystemError> {
        let Some((check, limit)) = &service.joined else { return Ok(()) };
        let timed_out = "it is up, but has not joined";
        service.wait_for(check, *limit, timed_out, remote, || self.check_ready(remote.node())).await
    }

    /// Waits until all services of a node, which are up, have joined.
    ///
    /// # Errors
    /// The first of [`Self::service_joined`].
    async fn joined(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let services = self.services(remote.node());
        let waits = services.iter().map(|service| self.service_joined(remote, service));
        try_join_all(Vec::from_iter(waits)).await.map(drop)
    }

    /// Waits until all nodes, which are up, have joined.
    ///
    /// # Errors
    /// The first of [`Self::service_joined`].
    async fn all_joined(&self, cluster: &Cluster) -> Result<(), SystemError> {
        let waits = cluster.remotes().iter().map(|remote| self.joined(&**remote));
        try_join_all(Vec::from_iter(waits)).await.map(drop)
    }

    /// Waits until a node is ready: all its services are up and have joined.
    ///
    /// # Errors
    /// The first of [`Self::service_ready`] and [`Self::service_joined`].
    async fn ready(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        for service in self.services(remote.node()) {
            self.service_ready(remote, &service).await?;
        }
        self.joined(remote).await
    }

    /// The version of the store on a node, after setup.
    ///
    /// # Errors
    /// If the command that prints the version fails. A system without one returns `None`.
    async fn version(&self, _remote: &dyn Remote) -> Result<Option<String>, SystemError> {
        Ok(None)
    }

    /// Undoes the setup of this or an earlier run; see [`NodeState::teardown`]. Idempotent.
    ///
    /// # Errors
    /// If the node is unreachable, or a service or file cannot be removed.
    async fn teardown(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        NodeState::new(self.name(), remote.node()).teardown(remote).await
    }

    /// Leader discovery, which enables the fault target `primaries` and the count of failovers.
    fn primaries(&self) -> Option<&dyn Primaries> {
        None
    }

    /// The source of the replicas' positions and digests.
    fn state_source(&self) -> Option<&dyn crate::StateSource> {
        None
    }

    /// The switch between two builds of the store, which enables the `upgrade` fault.
    fn upgradable(&self) -> Option<&dyn crate::Upgradable> {
        None
    }

    /// The way in which nodes leave and join, which enables the `remove-member` fault.
    fn membership(&self) -> Option<&crate::Membership> {
        None
    }

    /// Returns the operator's procedure for a store that does not recover by itself, if its manual has one.
    fn recovery_procedure(&self) -> Option<&RecoveryProcedure> {
        None
    }

    /// Faults specific to this system.
    fn custom_faults(&self) -> &[CustomFault] {
        &[]
    }

    /// The parser for server-side records, which add events to the history.
    fn records(&self) -> Option<&dyn Records> {
        None
    }

    /// Prepares the nodes to run clients, and returns the factory for those clients.
    ///
    /// # Errors
    /// [`SystemError::Unsupported`] if the clients cannot run there, which is the default, or the
    /// error from installing them.
    async fn clients_on_nodes(
        &self,
        _cluster: &Cluster,
    ) -> Result<Box<dyn ClientFactory>, SystemError> {
        Err(SystemError::Unsupported(format!(
            "the clients of {} cannot run on nodes; use --clients on-controller",
            self.name()
        )))
    }
}

fn services_by_node<'a>(
    system: &(impl System + ?Sized),
    cluster: &'a Cluster,
) -> Vec<(&'a dyn Remote, Vec<Service>)> {
    cluster.remotes().iter().map(|remote| (&**remote, system.services(remote.node()))).collect()
}

/// The properties of a [`System`] that are the same on every node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SystemInfo {
    /// The name in plans, reports and paths on the nodes.
    pub name: String,
    /// A one-line description.
    pub about: String,
    /// The operations that the clients implement.
    pub supports: OpSet,
    /// The packages that every node needs.
    pub packages: Vec<crate::Package>,
    /// The package that the machine of the clients needs, if they are a bundled program.
    pub client_package: Option<crate::Package>,
    /// Whether the clients leave their driver's own retries and failover on.
    pub has_client_retries: bool,
    /// Whether even a single write may leave a lock behind when its client's host is cut off.
    pub writes_may_strand_locks: bool,
    /// The kinds of fault that the store's manual rules out, each with the reason.
    pub declined_faults: BTreeMap<String, String>,
    /// The user's files that are copied to the nodes, which may be the store itself.
    pub uploads: BTreeSet<PathBuf>,
    /// Files and directories that the client program needs, relative to the description.
    pub client_files: Vec<PathBuf>,
    /// Regular expressions that identify a crash in the logs.
    pub crash_patterns: Vec<String>,
    /// Regular expressions that announce a stop on purpose, as when a supervisor demotes a primary.
    pub shutdown_patterns: Vec<String>,
    /// Whether the store fences its peers with deposed's power switch.
    pub uses_power_switch: bool,
    /// The settings of a run without flags.
    pub defaults: RunDefaults,
    /// The size of the smallest cluster that the store supports, if it is declared.
    pub min_nodes: Option<usize>,
    /// The size of a lab node's data disk in GiB, if it is declared.
    pub lab_disk_gib: Option<NonZeroU16>,
    /// The time limit of an operation, if it is declared. It replaces that of any plan.
    pub op_timeout: Option<Duration>,
    /// Option values, by name, that make rare work such as snapshots happen in a short run.
    pub stress: BTreeMap<String, String>,
    /// Values, by option, that select other common ways to use the store than its defaults.
    pub alternatives: BTreeMap<String, Vec<String>>,
    /// The time the store normally needs to replace a failed leader, or to do without a failed node.
    pub failover_time: Option<Duration>,
    /// The longest other time that the store measures, such as the lease of a lock.
    pub longest_timer: Option<Duration>,
    /// The number of writes after which a replica that has missed them needs a snapshot.
    pub snapshot_after: Option<usize>,
    /// Values, such as passwords, that must not appear in any output. None is empty.
    pub secrets: Vec<String>,
    /// Whether anyone who can reach the store's ports can use it.
    pub unauthenticated: bool,
    /// Whether the store is already deployed, so that deposed only attaches to it.
    pub attached: bool,
    /// The containers of a store that an orchestrator runs. Loading a description renders their templates.
    pub containers: Option<crate::Containers>,
    /// Whether the user has allowed the destruction of data that deposed did not create.
    pub allow_data_loss: bool,
}

impl SystemInfo {
    /// Describes a system by its name and the operations of its clients.
    pub fn new(name: &str, supports: &[&str]) -> Self {
        let supports = supports.iter().map(|&op| op.to_owned()).collect();
        Self { name: name.to_owned(), supports, ..Self::default() }
    }
}

/// A system's defaults for flags of `deposed run`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RunDefaults {
    /// The default of `--workload`.
    pub workload: Option<String>,
    /// The default of `--faults`, one fault per entry. Empty means no preference.
    #[schemars(with = "Vec<String>")]
    pub faults: Vec<crate::FaultSpec>,
    /// The default of `--lab-nodes`.
    pub nodes: Option<usize>,
}

/// The text of a `system.toml`, from which the system can be rebuilt on any machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SystemSource {
    /// The file name in error messages.
    pub label: String,
    /// The contents of the file.
    pub text: String,
    /// The directory that uploads and client programs are relative to. Bundled systems have none.
    pub dir: Option<PathBuf>,
}

/// A fault that a system defines by shell commands, such as a compaction or a switchover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CustomFault {
    /// The name for `--faults`.
    pub name: String,
    /// A one-line description.
    pub about: String,
    /// The default target, such as `one` or `primaries`.
    pub target: Option<crate::Target>,
    /// The kind of administrative operation that this is, if it is one.
    pub operation: Option<Operation>,
    /// Its effect on the target, if that is the effect of a built-in fault.
    pub effect: Option<DeclaredEffect>,
    /// Whether the target is out of service until the fault is healed, in some other way.
    pub disruptive: bool,
    /// Whether the fault can destroy data, and so needs consent on an attached system.
    pub destructive: bool,
    /// The time limit of each script.
    pub timeout: Duration,
    /// The scripts for each node that can be a target, by node name.
    pub scripts: BTreeMap<String, FaultScripts>,
}

/// The effect on its target that a fault of a description declares. It is then treated like the
/// built-in faults with that effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeclaredEffect {
    /// The store's processes stand still.
    Pause,
    /// The store's processes end.
    Crash,
    /// They end, and their unsynced writes are lost.
    PowerLoss,
    /// The node cannot reach any peer.
    Partition,
    /// Its links lose or delay packets.
    SlowNetwork,
    /// Its syncs take long.
    SlowDisk,
    /// Its file operations fail.
    DiskError,
}

impl From<DeclaredEffect> for Disturbance {
    fn from(effect: DeclaredEffect) -> Self {
        match effect {
            DeclaredEffect::Pause => Processes::Paused.into(),
            DeclaredEffect::Crash => Processes::Stopped.into(),
            DeclaredEffect::PowerLoss => Disk::LosesUnsynced.into(),
            DeclaredEffect::Partition => Links::CutOff.into(),
            DeclaredEffect::SlowNetwork => Links::Degraded.into(),
            DeclaredEffect::SlowDisk => Disk::Slow.into(),
            DeclaredEffect::DiskError => Disk::Failing.into(),
        }
    }
}

/// A kind of administrative operation: a command from the store's manual that a healthy cluster
/// must survive. None may change the data of the workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// Adds data in bulk.
    Load,
    /// Deletes what a `Load` added.
    Delete,
    /// Anything else, such as a compaction, a switchover or a change of configuration.
    Maintenance,
}

impl CustomFault {
    /// Returns whether the fault is a single action, with nothing to hold and nothing to heal.
    pub fn is_instantaneous(&self) -> bool {
        self.scripts.values().all(|scripts| scripts.heal.is_none())
    }
}

/// The scripts of a [`CustomFault`] for one node. They run there as root and contain no secrets.
/// Exit status 0 means success, and the standard output of a verification is its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultScripts {
    /// Injects the fault.
    pub inject: String,
    /// Succeeds if the fault has taken effect.
    pub verify: String,
    /// Heals the fault. Idempotent, and safe after an incomplete injection.
    pub heal: Option<String>,
    /// Succeeds if the fault is healed.
    pub verify_healed: Option<String>,
}
