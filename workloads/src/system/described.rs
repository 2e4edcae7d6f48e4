//! The [`System`] implementation for a rendered `system.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::files::{ChangeFile, FileChange, InspectPath, PathKind};
use deposed_agent::host::UserExists;
use deposed_checkers::Guarantees;
use deposed_core::plan::{Protection, Timer, VendorStatement};
use deposed_core::{
    Build, Client, ClientError, ClientFactory, Cluster, Command, Configuration, CustomFault,
    MemberNames, Membership, NoAnswer, Node, NodeClock, NodeState, Package, Primaries,
    PrimariesAnswer, Primary, PrimaryReport, ReadRecords, Records, RecordsError, Remote, Service,
    StatusError, StoreBuild, System, SystemError, SystemInfo, Thread, Upgradable, UpgradePlan,
    Upload, excerpt, preflight_services, run_step,
};
use deposed_history::Op;
use tokio::time::timeout;

use super::node_config::{Contents, NodeConfig, NodeFile, PrimaryQuery};
use super::schema::SystemOption;
use super::store_build::{self, image};
use crate::client::{ClientSource, OnNodes};

/// The time limit of each `install.run` and `init.run` command.
const SETUP_TIMEOUT: Duration = Duration::from_secs(300);
const PRIMARIES_TIMEOUT: Duration = Duration::from_millis(1500);

/// The part of a description that is known without a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SystemSummary {
    /// The general properties. Loading adds the failover time and the secrets of a run.
    pub info: SystemInfo,
    /// Whether a resource keeps an audit log, which the description or its client names.
    pub has_audit_log: bool,
    /// The options, by name.
    pub options: BTreeMap<String, SystemOption>,
    /// The system's own faults. Loading adds their scripts.
    pub faults: Vec<CustomFault>,
    /// The way in which nodes leave and join, if it is declared. Loading adds its scripts.
    pub membership: Option<Membership>,
    /// The procedure of `[recover]`, if it is declared. Loading adds its scripts.
    pub recovery_procedure: Option<deposed_core::RecoveryProcedure>,
}

/// A `system.toml` rendered for the nodes of a cluster.
pub struct DescribedSystem {
    pub(super) summary: SystemSummary,
    /// The value of every option, including defaults and secrets.
    pub options: BTreeMap<String, String>,
    /// The guarantees that the system gives with these options.
    pub guarantees: Guarantees,
    /// The vendor's statements that apply to the chosen options.
    pub statements: Vec<VendorStatement>,
    /// The store's protections against anomalies, in the order of the description.
    pub protections: Vec<Protection>,
    /// The timers on which the time of a failover depends, as the chosen options set them.
    pub timers: Vec<Timer>,
    /// Whether a start command runs the program of `[builds]` by name, or refers to `store`.
    pub(super) starts_build: bool,
    /// The file names under `[logs] audit`.
    pub(super) audit_logs: Vec<String>,
    /// The file names under `[logs] rewritten`.
    pub(super) rewritten_logs: Vec<String>,
    pub(super) nodes: Vec<NodeConfig>,
    pub(super) may_install: bool,
    pub(super) store: Option<StoreBuild>,
    /// The images of the services that do not run in the store's, by the service's name.
    pub(super) other_images: BTreeMap<String, StoreBuild>,
    pub(super) upgrade: Option<UpgradePlan>,
    /// The programs that commands take from an image by name.
    pub(super) image_programs: Vec<String>,
    pub(super) records: Option<ReadRecords>,
}

impl DescribedSystem {
    /// Returns the nodes for which it was rendered. For a store in containers, these are its members.
    pub fn nodes(&self) -> Vec<Node> {
        self.nodes.iter().map(|config| config.client.node.clone()).collect()
    }

    /// Returns the packages that a machine lacks. Fails if there are some, and none may be installed.
    async fn packages_to_install(&self, remote: &dyn Remote) -> Result<String, SystemError> {
        let missing = Package::missing(&self.info().packages, remote).await?.join(" ");
        if !self.may_install && !missing.is_empty() {
            let reason = format!(
                "packages are missing: run `apt-get install {missing}`, or omit --no-install"
            );
            return Err(SystemError::refused(remote, reason));
        }
        Ok(missing)
    }

    /// Copies a build of the store to a node.
    async fn deploy(
        &self,
        build: &StoreBuild,
        state: &NodeState,
        remote: &dyn Remote,
    ) -> Result<(), SystemError> {
        if build.image.is_none() {
            return store_build::deploy(build, remote).await;
        }
        let services = &self.config(remote.node())?.services_and_jobs();
        image::deploy(build, &self.image_programs, services, state, remote).await
    }

    /// Fails if the selected build was not started, since the run would then test another one under
    /// its name. A wrapper that executes a program elsewhere leaves no trace in the process, so a
    /// start command that names the build is believed.
    async fn ensure_build_runs(&self, cluster: &Cluster) -> Result<(), SystemError> {
        let Some(build) = self.store.as_ref().filter(|_| !self.starts_build) else { return Ok(()) };
        for remote in cluster.remotes() {
            for service in Service::servers(&self.config(remote.node())?.services) {
                if !service.processes_using(&**remote, &build.node_dir).await?.is_empty() {
                    return Ok(());
                }
            }
        }
        Err(SystemError::Unsupported(format!(
            "no process of {} uses the build from {}: its start command must find the program \
             through PATH or `store.bin`",
            self.name(),
            build.origin
        )))
    }

    /// Runs the steps of `[init]` that precede a stage, or else those that follow all.
    async fn run_init(&self, cluster: &Cluster, stage: Option<usize>) -> Result<(), SystemError> {
        let mut due = BTreeMap::new();
        for remote in cluster.remotes() {
            let steps = self.config(remote.node())?.init.iter();
            for step in steps.filter(|step| step.before_stage == stage) {
                due.insert(step.position, (remote, &step.job.start));
            }
        }
        for (position, (remote, script)) in due {
            // After a fault in the first start, the stages are gone through again.
            let done =
                NodeState::new(self.name(), remote.node()).path(&format!("initialized/{position}"));
            if remote.ask(InspectPath { path: done.clone().into() }).await? == PathKind::Absent {
                run_step(&**remote, "init.run", Command::new(script).deadline(SETUP_TIMEOUT))
                    .await?;
                remote.ask(ChangeFile { path: done.into(), change: FileChange::Create }).await?;
            }
        }
        Ok(())
    }

    pub(super) fn config(&self, node: &Node) -> Result<&NodeConfig, SystemError> {
        self.nodes.iter().find(|config| config.client.node.name == node.name).ok_or_else(|| {
            SystemError::Unsupported(format!("{} was not loaded for {}", self.name(), node.name))
        })
    }
}

/// Looks up a node by its name or address, or a member by those of its present container.
fn node_of<'a>(word: &str, cluster: &'a Cluster) -> Option<&'a Node> {
    let member = MemberNames::of(cluster).find(word);
    let word = member.as_deref().unwrap_or(word);
    cluster.nodes().find(|node| *node.name == *word || node.addr.to_string() == word)
}

/// Parses a line `NODE [EPOCH] [group=NAME]`. Other words are ignored, so that the output of a
/// store's own tools needs little filtering.
fn primaries_in(line: &str, cluster: &Cluster) -> Vec<Primary> {
    let (groups, words): (Vec<&str>, Vec<&str>) =
        line.split_whitespace().partition(|word| word.starts_with("group="));
    let group = groups.first().and_then(|word| word.strip_prefix("group="));
    // A node that could not look its group up would otherwise found a group of its own.
    if group == Some("") {
        return Vec::new();
    }
    let epoch = words.get(1).and_then(|word| word.parse().ok());
    let mentioned = Vec::from_iter(words.iter().filter_map(|word| node_of(word, cluster)));
    let named = cluster.nodes().filter(|node| mentioned.contains(node));
    named.map(|node| Primary { node: node.clone(), epoch, group: group.map(Into::into) }).collect()
}

/// Looks up the node of a report that the status query of `asked` has made.
fn primary_of(report: PrimaryReport, asked: &Node, cluster: &Cluster) -> Result<Primary, NoAnswer> {
    let PrimaryReport { node, epoch, group } = report;
    let word = node.as_deref().unwrap_or(&asked.name);
    match node_of(word, cluster) {
        Some(node) => Ok(Primary { node: node.clone(), epoch, group }),
        // The store may still name a container that has been replaced.
        None if cluster.orchestrator().is_some() => Err(NoAnswer::Silent),
        None => Err(NoAnswer::Broken(format!(
            "the client reports the primary `{word}`, which is not the name or address of a node"
        ))),
    }
}

#[async_trait]
impl System for DescribedSystem {
    fn info(&self) -> &SystemInfo {
        &self.summary.info
    }

    fn services(&self, node: &Node) -> Vec<Service> {
        self.config(node).map(|config| config.services.clone()).unwrap_or_default()
    }

    fn clients(&self) -> &dyn ClientFactory {
        self
    }

    fn serves_clients(&self, node: &Node) -> bool {
        self.config(node).is_ok_and(|config| config.serves_clients)
    }

    fn is_replica(&self, node: &Node) -> bool {
        self.config(node).is_ok_and(|config| config.is_replica)
    }

    fn dry_run(&self, node: &Node) -> Vec<String> {
        let Ok(config) = self.config(node) else { return Vec::new() };
        let installs = self.may_install && self.info().containers.is_none();
        let packages = self.info().packages.iter().filter(|_| installs);
        let mut steps: Vec<String> = packages
            .map(|package| {
                format!("install {} if it is missing, and leave it installed", package.name)
            })
            .collect();
        let services = config.services_and_jobs();
        let others = services.iter().filter_map(|one| self.other_images.get(&one.name));
        steps.extend(self.store.iter().chain(others).map(|store| {
            let from = store.dir.display();
            let to = &store.node_dir;
            format!("copy {from} to {to} unless it is there; the copy is deleted after a week without use")
        }));
        steps.extend(config.services.iter().flat_map(Service::dry_run));
        steps
    }

    fn configuration(&self, node: &Node) -> Configuration {
        let Ok(config) = self.config(node) else { return Configuration::default() };
        let mut files = BTreeMap::new();
        let mut uploads = Vec::new();
        for NodeFile { path, contents, mode, .. } in &config.files {
            match contents {
                Contents::Text(text) => drop(files.insert(path.clone(), text.clone())),
                Contents::Upload(from) => {
                    uploads.push(Upload { from: from.clone(), to: path.clone(), mode: *mode });
                }
            }
        }
        let client = match &config.client.source {
            ClientSource::Program { argv, .. } => argv.clone(),
            ClientSource::BuiltIn { .. } => Vec::new(),
        };
        Configuration { files, uploads, commands: config.commands.clone(), client }
    }

    async fn preflight(
        &self,
        cluster: &Cluster,
        remote: &dyn Remote,
    ) -> Result<Vec<String>, SystemError> {
        let config = self.config(remote.node())?;
        if let Some(names) = &config.client.member_names {
            names.follow(cluster);
            return preflight_services(cluster, remote, &config.services).await;
        }
        let refuse = |reason| Err(SystemError::refused(remote, reason));
        for NodeFile { path, contents, .. } in &config.files {
            if let Contents::Upload(from) = contents
                && !from.is_file()
            {
                return refuse(format!("cannot upload {}: no such file", from.display()));
            }
            let found = remote.ask(InspectPath { path: path.into() }).await?;
            if !matches!(found, PathKind::Absent | PathKind::File { .. }) {
                return refuse(format!("cannot write {path}: it exists and is not a regular file"));
            }
        }
        let missing = self.packages_to_install(remote).await?;
        // An installation step may yet create the user.
        if missing.is_empty() && config.install.is_empty() {
            for user in config.services.iter().filter_map(|service| service.user.as_ref()) {
                if !remote.ask(UserExists { user: user.clone() }).await? {
                    return refuse(format!(
                        "there is no user `{user}`: create it in `install.run`"
                    ));
                }
            }
        }
        preflight_services(cluster, remote, &config.services).await
    }

    async fn install(&self, remote: &dyn Remote) -> Result<Vec<String>, SystemError> {
        // The hosts of a store in containers have had no preflight.
        if self.info().containers.is_some() {
            self.packages_to_install(remote).await?;
        }
        Package::install_missing(&self.info().packages, remote).await
    }

    async fn configure(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let config = self.config(remote.node())?;
        let state = NodeState::new(self.name(), remote.node());
        if let Some(hosts) = &config.hosts {
            state.name_hosts(remote, hosts.clone()).await?;
        }
        let mut deployed = BTreeSet::new();
        for store in [Build::Old, Build::New].into_iter().filter_map(|build| self.build(build)) {
            self.deploy(store, &state, remote).await?;
            deployed.insert(&store.node_dir);
        }
        let services = config.services_and_jobs();
        for service in &services {
            if let Some(other) = self.other_images.get(&service.name)
                && deployed.insert(&other.node_dir)
            {
                image::deploy(other, &[], &services, &state, remote).await?;
            }
        }
        for file in &config.files {
            file.write(&state, remote).await?;
        }
        for script in &config.install {
            run_step(remote, "install.run", Command::new(script).deadline(SETUP_TIMEOUT)).await?;
        }
        for file in &config.files {
            file.set_owner(remote).await?;
        }
        if let Some((path, script)) = &config.fault_commands {
            remote.upload(script.as_bytes(), path, 0o600).await?;
        }
        Ok(())
    }

    async fn initialize(&self, cluster: &Cluster) -> Result<(), SystemError> {
        self.ensure_build_runs(cluster).await?;
        self.run_init(cluster, None).await
    }

    async fn prepare_stage(&self, cluster: &Cluster, stage: usize) -> Result<(), SystemError> {
        self.run_init(cluster, Some(stage)).await
    }

    async fn check_ready(&self, node: &Node) -> Result<(), StatusError> {
        let config = self.config(node).map_err(StatusError::failed)?;
        config
            .status_query()
            .ok_or_else(|| StatusError::failed("the client has no status query"))?
            .ready()
            .await
    }

    async fn service_ready(
        &self,
        remote: &dyn Remote,
        service: &Service,
    ) -> Result<(), SystemError> {
        let _starting = self.config(remote.node())?.starting.begin();
        service.wait_ready(remote, || self.check_ready(remote.node())).await
    }

    async fn version(&self, remote: &dyn Remote) -> Result<Option<String>, SystemError> {
        self.build_version(remote, Build::Old).await
    }

    fn upgradable(&self) -> Option<&dyn Upgradable> {
        self.upgrade.is_some().then_some(self)
    }

    fn primaries(&self) -> Option<&dyn Primaries> {
        self.nodes.iter().any(|config| config.primaries.is_some()).then_some(self)
    }

    fn state_source(&self) -> Option<&dyn deposed_core::StateSource> {
        self.nodes.iter().any(|config| config.state.is_some()).then_some(self)
    }

    fn recovery_procedure(&self) -> Option<&deposed_core::RecoveryProcedure> {
        self.summary.recovery_procedure.as_ref()
    }

    fn membership(&self) -> Option<&Membership> {
        self.summary.membership.as_ref()
    }

    fn custom_faults(&self) -> &[CustomFault] {
        &self.summary.faults
    }

    fn records(&self) -> Option<&dyn Records> {
        self.summary.has_audit_log.then_some(self)
    }

    async fn clients_on_nodes(
        &self,
        cluster: &Cluster,
    ) -> Result<Box<dyn ClientFactory>, SystemError> {
        let serving = self
            .nodes
            .iter()
            .filter(|config| config.serves_clients || config.status_query().is_some());
        let specs = serving.map(|config| config.client.clone()).collect();
        let clients = OnNodes::install(specs, cluster).await?;
        for config in &self.nodes {
            if let Some(status_query) = clients.status_query(&config.client.node) {
                config.node_status_query.get_or_init(|| status_query);
            }
        }
        Ok(Box::new(clients))
    }
}

#[async_trait]
impl Primaries for DescribedSystem {
    async fn ask(&self, cluster: &Cluster, remote: &dyn Remote) -> PrimariesAnswer {
        let config = self.config(remote.node()).map_err(|e| NoAnswer::Broken(e.to_string()))?;
        let query = async {
            match (&config.primaries, config.status_query()) {
                (Some(PrimaryQuery::Command(script)), _) => {
                    if !config.starting.is_over().await {
                        return Err(NoAnswer::Silent);
                    }
                    let command = Command::new(script).deadline(PRIMARIES_TIMEOUT);
                    let output = remote.exec(command).await.map_err(|_| NoAnswer::Silent)?;
                    let text = output.text();
                    match output.status {
                        0 => Ok(text.lines().flat_map(|l| primaries_in(l, cluster)).collect()),
                        // The shell could not find or execute a program.
                        126 | 127 => Err(NoAnswer::Broken(format!(
                            "the command of [primaries] cannot run: {}; fix `primaries.run`, or \
                             install what it needs",
                            excerpt(String::from_utf8_lossy(&output.stderr).trim(), 200)
                        ))),
                        _ => Ok(Vec::new()),
                    }
                }
                (Some(PrimaryQuery::Client), Some(status_query)) => {
                    let reports = status_query.primaries().await.map_err(|error| match error {
                        StatusError::Failed(_) | StatusError::NotReady(_) => NoAnswer::Silent,
                        StatusError::Broken(reason) => NoAnswer::Broken(reason),
                    })?;
                    reports.into_iter().map(|one| primary_of(one, remote.node(), cluster)).collect()
                }
                _ => Ok(Vec::new()),
            }
        };
        timeout(PRIMARIES_TIMEOUT, query).await.unwrap_or(Err(NoAnswer::Silent))
    }
}

impl Records for DescribedSystem {
    fn read(
        &self,
        file_name: &str,
        text: &str,
        clock: &NodeClock,
    ) -> Result<Vec<Op>, RecordsError> {
        if self.audit_logs.iter().any(|name| name == file_name) {
            return super::audit_log::read(file_name, text, clock);
        }
        self.records.map_or(Ok(Vec::new()), |read| read(file_name, text, clock))
    }

    fn is_state(&self, file_name: &str) -> bool {
        self.rewritten_logs.iter().any(|name| name == file_name)
    }
}

#[async_trait]
impl ClientFactory for DescribedSystem {
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let config = self.config(node).map_err(|error| ClientError::Definite(error.to_string()))?;
        config.endpoint.connect(process).await
    }

    async fn connect_isolated(
        &self,
        node: &Node,
        process: u32,
        thread: Thread,
    ) -> Result<Box<dyn Client>, ClientError> {
        let config = self.config(node).map_err(|error| ClientError::Definite(error.to_string()))?;
        config.endpoint.connect_isolated(process, thread).await
    }
}

#[cfg(test)]
mod tests {
    use crate::system::node_config::Starting;

    #[tokio::test]
    async fn a_node_is_starting_until_each_of_its_services_is_ready() {
        let starting = Starting::default();
        assert!(starting.is_over().await);
        let first = starting.begin();
        let second = starting.begin();
        drop(first);
        assert!(!starting.is_over().await);
        drop(second);
        assert!(starting.is_over().await);
    }
}
