//! One store under its orchestrator, from `up` to `down`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_agent::brought_up::BroughtUp;
use deposed_core::plan::ClusterPlan;
use deposed_core::{
    Cluster, Consent, Containers, Node, Orchestrator, OrchestratorAccess, OrchestratorError,
    Placement, Placements, Remote, ServicePort, System,
};
use deposed_history::OrchestratorEvent;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::backend::Backend;
use super::ownership::OwnStore;
use super::remote::{ContainerRemote, MemberRemote, host_of};
use super::tracker::Tracker;
use super::{access_of, backend_for, ownership, relay, remove_leftover};
use crate::cluster::claim::{Claim, ClaimCheck};
use crate::cluster::inventory::NodeSpec;
use crate::redact::Redactor;

/// The time for which the members of an attached store are awaited. They should be running already.
const ATTACH_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the nodes that a system runs on: the claimed ones, or else its members on those hosts. Such a
/// cluster serves for one setup.
pub(crate) fn cluster_for(
    system: &Arc<dyn System>,
    plan: &ClusterPlan,
    inventory: &[NodeSpec],
    claim: &Claim,
    redactor: &Redactor,
) -> Result<Cluster, OrchestratorError> {
    let hosts = claim.cluster().clone();
    let Some(containers) = system.info().containers.clone() else { return Ok(hosts) };
    let access = access_of(inventory)?.clone();
    let names = plan.nodes.iter().map(|node| node.name.to_string()).collect();
    let mut tracker = Tracker::new(names, hosts.nodes().cloned().collect());
    for node in &plan.nodes {
        let data = system.services(node).into_iter().find_map(|service| service.data);
        tracker.data.extend(data.map(|data| (node.name.to_string(), data)));
    }
    let tracker = Arc::new(tracker);
    let may_power_off = access.allow.contains(&Consent::Hosts);
    let members = Vec::from_iter(plan.nodes.iter().cloned().map(|node| {
        MemberRemote::new(node, hosts.clone(), tracker.clone(), system.clone(), may_power_off)
    }));
    let cluster = Cluster::new(members.iter().map(|one| Arc::new(one.clone()) as _).collect());
    let has_secret = containers.down.as_ref().is_some_and(|down| redactor.text(down) != *down);
    Ok(cluster.with_orchestrator(Arc::new(Store {
        backend: backend_for(&containers, &access, &hosts)?,
        system: Arc::clone(system),
        claim: claim.check(),
        leaves_note: !has_secret && !plan.is_embedded(),
        brought_up: OnceLock::new(),
        tasks: Mutex::default(),
        containers,
        access,
        hosts,
        members,
        tracker,
    })))
}

struct Store {
    containers: Containers,
    access: OrchestratorAccess,
    system: Arc<dyn System>,
    backend: Arc<dyn Backend>,
    hosts: Cluster,
    claim: ClaimCheck,
    members: Vec<MemberRemote>,
    tracker: Arc<Tracker>,
    /// Whether `down` is written to the controller's disk, for `deposed heal`.
    leaves_note: bool,
    /// Its record, from just before `up` runs.
    brought_up: OnceLock<OwnStore>,
    /// The watches and the relays.
    tasks: Mutex<JoinSet<Infallible>>,
}

impl Store {
    fn tasks(&self) -> MutexGuard<'_, JoinSet<Infallible>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ensure_claimed(&self) -> Result<(), OrchestratorError> {
        let confirmed = self.claim.ensure_confirmed().await;
        confirmed.map_err(|reason| OrchestratorError::new("command the orchestrator", reason))
    }

    /// Lists the addresses of a member's relays.
    fn relay_addresses(&self, member: &Node) -> BTreeSet<SocketAddr> {
        let mut addresses = BTreeSet::new();
        for port in self.system.services(member).into_iter().flat_map(|service| service.ports) {
            if let ServicePort::Tcp(port) = port {
                addresses.extend(
                    [member.addr, member.client_addr()].map(|ip| SocketAddr::new(ip, port)),
                );
            }
        }
        addresses
    }

    /// Fails unless clients can reach only the relays. They would otherwise write to whatever has their port.
    fn check_ports(&self) -> Result<(), OrchestratorError> {
        for address in self.members.iter().flat_map(|member| self.relay_addresses(member.node())) {
            std::net::TcpListener::bind(address).map_err(|error| {
                let advice = "no program on the controller may have that port on all addresses, and a port \
                              below 1024 needs root";
                OrchestratorError::new(format!("relay clients from {address}"), format!("{error}; {advice}"))
            })?;
        }
        // The ports of deposed's own clients are known, and were checked with the description.
        let has_program =
            |member: &MemberRemote| !self.system.configuration(member.node()).client.is_empty();
        if self.system.info().client_package.is_none() && self.members.iter().any(has_program) {
            relay::ensure_no_other_server(&self.access.unrelated_ports)?;
        }
        Ok(())
    }

    /// `service` has the Service's address for each port of the members.
    fn start_relays(&self, member: &Node, service: &BTreeMap<u16, SocketAddr>) {
        for address in self.relay_addresses(member) {
            let (tracker, hosts, name) =
                (self.tracker.clone(), self.hosts.clone(), member.name.clone());
            let is_direct = address.ip() == member.addr;
            let of_service = service.get(&address.port()).copied();
            self.tasks().spawn(relay::serve(address, move || {
                let placement = tracker.placement(&name)?;
                let own =
                    placement.addresses.first().map(|&ip| SocketAddr::new(ip, address.port()));
                let server = if is_direct { own } else { of_service };
                Some((host_of(&placement, &hosts).clone(), server?))
            }));
        }
    }

    async fn run_up(&self, up: &str) -> Result<(), OrchestratorError> {
        // Installing packages may have taken minutes.
        ownership::ensure_vacant(&self.containers, &*self.backend).await?;
        let neighbours = self.backend.neighbours().await?;
        let store = BroughtUp {
            id: rand::random(),
            system: self.system.name().into(),
            namespace: self.containers.namespace.clone(),
            selector: self.containers.selector.clone(),
            objects: BTreeSet::new(),
        };
        ownership::record(&store, &self.hosts).await?;
        if self.leaves_note
            && let Err(error) = ownership::write_note(&store, &self.containers)
        {
            tracing::warn!("`deposed heal` will not know how to take the store down: {error}");
        }
        let store = OwnStore { record: store, neighbours };
        self.brought_up.get_or_init(|| store.clone());
        let (backend, hosts) = (self.backend.clone(), self.hosts.clone());
        self.tasks().spawn(keep_record(store, backend, hosts, self.placements()));
        self.script("containers.up", up, self.containers.timeout).await.map(drop)
    }

    async fn record_objects(&self) -> Result<(), OrchestratorError> {
        let Some(store) = self.brought_up.get() else { return Ok(()) };
        store.add(self.backend.objects().await?, &self.hosts).await
    }

    /// Fails if the selector has never matched. If it is wrong, `up` may have met a store of the user's.
    fn ensure_created(&self, objects: &BTreeMap<String, String>) -> Result<(), OrchestratorError> {
        if !objects.is_empty() || !self.tracker.placements.borrow().is_empty() {
            return Ok(());
        }
        let reason = "the selector has matched nothing since `up`, so whatever is there may not be deposed's; \
                      remove yourself what `up` has created";
        Err(OrchestratorError::new("`containers.down` was not run", reason))
    }

    /// Returns whether the description names an operator that does not run. Every fault on a host would seem to take it out.
    async fn lacks_operator(&self) -> Result<bool, OrchestratorError> {
        let is_running = self.backend.operators().await?.iter().any(|one| one.is_running);
        Ok(self.containers.operator.is_some() && !is_running)
    }

    /// Waits until exactly the members and their operator run and their Service exists, and returns its addresses.
    async fn await_members(&self) -> Result<BTreeMap<u16, SocketAddr>, OrchestratorError> {
        let limit =
            if self.containers.up.is_some() { self.containers.timeout } else { ATTACH_TIME };
        let deadline = Instant::now() + limit;
        loop {
            self.tracker.stray.borrow().clone().map_or(Ok(()), Err)?;
            let problem = match self.tracker.mismatch() {
                Some(mismatch) => format!("{mismatch}; check `selector` and `members`"),
                None if self.lacks_operator().await? => {
                    "their operator is not running; check the `selector` and `namespace` of `operator`".into()
                }
                None => match self.backend.service_addresses().await? {
                    Some(addresses) => return Ok(addresses),
                    None => "their Service does not exist; check `service`".into(),
                },
            };
            if Instant::now() >= deadline {
                // This has the better error if the watch has failed.
                self.backend.members().await?;
                let attempted =
                    format!("wait {limit:?} for the members in {}", self.containers.namespace);
                return Err(OrchestratorError::new(
                    attempted,
                    problem + &self.backend.diagnose().await,
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Records a store's objects again whenever a member has got another container.
async fn keep_record(
    store: OwnStore,
    backend: Arc<dyn Backend>,
    hosts: Cluster,
    mut placements: watch::Receiver<Placements>,
) -> Infallible {
    const PAUSE: Duration = Duration::from_secs(2);
    let containers =
        |all: &Placements| Vec::from_iter(all.values().map(|one| one.container.clone()));
    let mut recorded = Vec::new();
    loop {
        let _ = placements.wait_for(|now| containers(now) != recorded).await;
        let present = containers(&placements.borrow());
        if let Ok(objects) = backend.objects().await
            && store.add(objects, &hosts).await.is_ok()
        {
            recorded = present;
        }
        sleep(PAUSE).await;
    }
}

#[async_trait]
impl Orchestrator for Store {
    async fn preflight(&self) -> Result<Vec<String>, OrchestratorError> {
        let Self { containers, hosts, .. } = self;
        self.check_ports()?;
        if containers.orchestrator == deposed_core::OrchestratorKind::Kubernetes {
            super::remove_cordons(&self.access, hosts).await?;
        }
        if containers.up.is_none() {
            return self.backend.members().await.map(|_| Vec::new());
        }
        let mut stores = ownership::list_brought_up(hosts).await?;
        stores.retain(|store| store.system == self.system.name());
        let mut warnings = Vec::new();
        for store in stores {
            let is_here =
                store.namespace == containers.namespace && store.selector == containers.selector;
            let known = is_here.then(|| containers.clone());
            warnings.extend(remove_leftover(&store, known, &self.access, hosts).await?);
        }
        ownership::ensure_vacant(containers, &*self.backend).await?;
        Ok(warnings)
    }

    async fn bring_up(&self) -> Result<(), OrchestratorError> {
        let (backend, tracker) = (self.backend.clone(), self.tracker.clone());
        self.tasks().spawn(async move { backend.watch(&tracker).await });
        if let Some(up) = &self.containers.up {
            self.run_up(up).await?;
        }
        let service = self.await_members().await?;
        // This refuses containers that cannot be members.
        self.backend.members().await?;
        self.members.iter().for_each(|member| self.start_relays(member.node(), &service));
        self.record_objects().await
    }

    async fn take_down(&self) -> Result<(), OrchestratorError> {
        let mut tasks = std::mem::take(&mut *self.tasks());
        tasks.shutdown().await;
        let Some(store) = self.brought_up.get() else { return Ok(()) };
        let objects = self.backend.objects().await?;
        if let Err(doubt) = self.ensure_created(&objects).and(store.ensure_new(&objects)) {
            return ownership::forget(&store.record, &self.hosts).await.and(Err(doubt));
        }
        // For the next command, in case `down` fails. A host that is lost must not keep the store up.
        let _ = store.add(objects, &self.hosts).await;
        self.ensure_claimed().await?;
        if let Some(risk) = self.backend.risk_of_down().await? {
            ownership::forget(&store.record, &self.hosts).await?;
            return Err(OrchestratorError::new("`containers.down` was not run", risk));
        }
        ownership::take_down(&store.record, &self.containers, &*self.backend, &self.hosts).await
    }

    fn stray_member(&self) -> watch::Receiver<Option<OrchestratorError>> {
        self.tracker.stray.subscribe()
    }

    fn containers(&self) -> &Containers {
        &self.containers
    }

    fn hosts(&self) -> &Cluster {
        &self.hosts
    }

    fn name_of_host(&self, host: &str) -> Option<String> {
        self.tracker.name_of_host(host)
    }

    fn allows(&self, consent: Consent) -> bool {
        self.access.allow.contains(&consent)
    }

    fn placements(&self) -> watch::Receiver<Placements> {
        self.tracker.placements.subscribe()
    }

    fn events(&self) -> mpsc::UnboundedReceiver<(Instant, OrchestratorEvent)> {
        self.tracker.events()
    }

    fn pin(&self, member: &str) -> Option<Arc<dyn Remote>> {
        let remote = self.members.iter().find(|one| *one.node().name == *member)?;
        Some(Arc::new(remote.pin()?))
    }

    async fn operators(&self) -> Result<Vec<(Arc<dyn Remote>, Placement)>, OrchestratorError> {
        let mut operators = Vec::new();
        for sighting in self.backend.operators().await?.iter().filter(|one| one.is_running) {
            let placement = self.tracker.place(sighting)?;
            let of_host = host_of(&placement, &self.hosts).node().addr;
            let addr = placement.addresses.first().copied().unwrap_or(of_host);
            let node = Node::new(format!("operator.{}", operators.len() + 1), addr);
            let remote: Arc<dyn Remote> =
                Arc::new(ContainerRemote::new(node, &placement, &self.hosts));
            operators.push((remote, placement));
        }
        Ok(operators)
    }

    async fn command(&self, args: &[&str], within: Duration) -> Result<String, OrchestratorError> {
        self.ensure_claimed().await?;
        self.backend.tool().run(args, within).await
    }

    fn command_line(&self, args: &[&str]) -> std::process::Command {
        self.backend.tool().call(args).into_std()
    }

    async fn script(
        &self,
        key: &str,
        script: &str,
        within: Duration,
    ) -> Result<String, OrchestratorError> {
        self.ensure_claimed().await?;
        self.backend.script(key, script, within).await
    }
}
