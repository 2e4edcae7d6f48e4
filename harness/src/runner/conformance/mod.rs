//! A check of a system's description and client, for `deposed doctor SYSTEM`.

mod client;
mod controls;
mod faults;
mod load;
mod logs;
mod markers;
mod operator;
mod outage;
mod returns;
mod steps;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use anyhow::anyhow;
use deposed_checkers::Guarantees;
use deposed_core::{
    ClientFactory, Cluster, CustomFault, Instrument, Node, Primary, Remote, StateDetail,
    StateSource, SystemError,
};
use deposed_nemeses::{heal_all, perform_action, release_nodes};
pub use steps::{ConformanceScope, ConformanceStep};
use tokio::time::{Instant, sleep};
pub use watch::watch_client;

use self::controls::Controls;
use self::faults::Absence;
use self::outage::Rehearsal;
use self::steps::Checklist;
use super::deployment::{Deployment, all, connect};
use crate::Failure;
use crate::cluster::claim::{Claim, claimant};
use crate::cluster::inventory::NodeSpec;
use crate::event::Events;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::Test;

/// The result of [`check_conformance`].
#[derive(Debug)]
pub struct Conformance {
    /// The steps, in the order in which they were tried.
    pub checks: Vec<ConformanceCheck>,
    /// If a step failed, the last MiB of each of the store's logs, by node and with secrets redacted.
    pub logs: BTreeMap<String, String>,
    /// The first few distinct lines in them that speak of an error, each after the name of its node.
    pub error_lines: Vec<String>,
}

impl Conformance {
    /// Returns the first step that has failed.
    pub fn failure(&self) -> Option<&ConformanceCheck> {
        self.checks.iter().find(|check| !check.passed)
    }

    /// Collects the steps, with the logs of the store if any has failed.
    async fn of(checks: Vec<ConformanceCheck>, test: &Test, deployment: &Deployment) -> Self {
        let mut logs = BTreeMap::new();
        if checks.iter().any(|check| !check.passed) {
            logs = logs::read(deployment).await;
            logs.values_mut().for_each(|log| *log = test.redactor.text(log));
        }
        let error_lines = logs::error_lines(&logs, &test.plan.system.crash_patterns);
        Self { checks, logs, error_lines }
    }
}

/// The result of one step of [`check_conformance`].
#[derive(Debug)]
pub struct ConformanceCheck {
    /// The lifecycle step or the operation.
    pub step: String,
    /// Whether it behaved as expected.
    pub passed: bool,
    /// The observation or the mismatch, with secrets redacted.
    pub detail: String,
}

impl ConformanceCheck {
    /// Returns the instrument whose control this is, if it is one.
    pub fn instrument(&self) -> Option<Instrument> {
        let control = CONTROLS.iter().find(|(step, _)| step.to_string() == self.step);
        control.map(|&(_, instrument)| instrument)
    }
}

/// The step of each control. The last may destroy the store.
const CONTROLS: [(ConformanceStep, Instrument); 4] = [
    (ConformanceStep::DigestChanges, Instrument::Digest),
    (ConformanceStep::NodeDown, Instrument::Client),
    (ConformanceStep::Failover, Instrument::Primaries),
    (ConformanceStep::Data, Instrument::Data),
];

/// The range of the first marker's number. An attached store may still hold those of an earlier check.
const MARKERS: u32 = 90_000_000;
/// The time that a service gets to stop.
const STOP_TIME: Duration = Duration::from_secs(5);
/// The least time that a store gets for its first election.
const ELECTION_LIMIT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(400);

/// The observation of a step, or the reason why it has failed. `None` if it does not apply.
type Outcome = Option<Result<String, String>>;

/// A system on claimed nodes, and the way to its clients.
struct Subject {
    deployment: Deployment,
    /// Clients that act only while the claim stands.
    clients: Arc<dyn ClientFactory>,
    op_timeout: Duration,
    guarantees: Guarantees,
    declined_faults: BTreeMap<String, String>,
    /// The number of the next marker. The check of the client has 0.
    next_marker: AtomicU32,
}

impl Subject {
    fn new(test: &Test, cluster: Cluster, claim: &Claim) -> Self {
        let deployment = Deployment { cluster, system: Arc::clone(&test.system) };
        let clients = claim.guard(Arc::new(deployment.clone()));
        Self {
            deployment,
            clients,
            op_timeout: test.plan.limits.op_timeout,
            guarantees: test.plan.system.guarantees.clone(),
            declined_faults: test.plan.system.declined_faults.clone(),
            next_marker: AtomicU32::new(1 + chrono::Utc::now().timestamp_subsec_nanos() % MARKERS),
        }
    }

    fn replicas(&self) -> Vec<Node> {
        let Deployment { cluster, system } = &self.deployment;
        cluster.nodes().filter(|node| system.is_replica(node)).cloned().collect()
    }

    /// Asks for the primaries until there is one, and returns the last answer. A store without leaders has none.
    async fn await_election(&self) -> Result<Vec<Primary>, String> {
        let Deployment { cluster, system } = &self.deployment;
        let Some(discovery) = system.primaries() else { return Ok(Vec::new()) };
        let deadline = Instant::now() + self.election_limit();
        loop {
            let answer = discovery.primaries(cluster).await;
            if answer.as_ref().is_ok_and(|found| !found.is_empty()) || Instant::now() >= deadline {
                return answer.map_err(|error| error.to_string());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn leaders(&self) -> Vec<Primary> {
        self.await_election().await.unwrap_or_default()
    }

    fn election_limit(&self) -> Duration {
        let failover_time = self.deployment.system.info().failover_time;
        ELECTION_LIMIT.max(failover_time.unwrap_or_default() * 2)
    }

    /// Stops the services of a node gracefully.
    async fn stop(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        for service in self.deployment.system.services(remote.node()).iter().rev() {
            service.terminate(remote, STOP_TIME).await?;
        }
        Ok(())
    }

    fn declines(&self, kind: &str) -> bool {
        self.declined_faults.contains_key(kind)
    }

    fn tolerates_crashes(&self, count: usize) -> bool {
        count <= self.guarantees.tolerates_crashes.among(self.replicas().len())
    }

    /// Returns the harshest fault that may take `count` replicas away at once.
    fn absence(&self, count: usize) -> Option<Absence> {
        if self.tolerates_crashes(count) && !self.declines(Absence::Kill.kind()) {
            return Some(Absence::Kill);
        }
        (!self.declines(Absence::Pause.kind())).then_some(Absence::Pause)
    }
}

/// Sets the system up, tries the steps of `scope`, and tears it down. Each step goes to `show` as it ends.
///
/// # Errors
/// If the nodes cannot be reached, are in use, or fail the preflight.
pub async fn check_conformance(
    test: &Test,
    scope: ConformanceScope,
    nodes: &[NodeSpec],
    events: &Events,
    interrupt: &Interrupt,
    show: &(dyn Fn(&ConformanceCheck) + Sync),
) -> Result<Conformance, Failure> {
    with_claim(test, nodes, events, async |claim| {
        let deployment = Deployment::new(test, nodes, claim)?;
        let subject = Subject::new(test, deployment.cluster.clone(), claim);
        deployment.preflight(events).await?;
        let mut list = Checklist::new(test, scope, show);
        let check = try_steps(test, &subject, &mut list, events);
        if interrupt.unless(InterruptLevel::Stop, check).await.is_none() {
            list.add("check", Err("interrupted".into()));
        }
        if let Some(orchestrator) = deployment.cluster.orchestrator()
            && let Some(stray) = orchestrator.stray_member().borrow().as_ref()
        {
            list.add("hosts", Err(stray.to_string()));
        }
        let mut conformance = Conformance::of(list.take(), test, &deployment).await;
        list.add("teardown", tear_down(&deployment, events).await.map(|()| String::new()));
        conformance.checks.extend(list.take());
        Ok(conformance)
    })
    .await
}

/// Connects to the nodes, and works on them for as long as they are claimed.
async fn with_claim<T>(
    test: &Test,
    nodes: &[NodeSpec],
    events: &Events,
    work: impl AsyncFnOnce(&Claim) -> Result<T, Failure>,
) -> Result<T, Failure> {
    test.exposure_warning(nodes).into_iter().for_each(|warning| events.warn(warning));
    events.working("connecting to the nodes");
    let cluster = connect(nodes, events).await?;
    let claimant = claimant(format!("`deposed doctor` for {}", test.plan.system.name), None);
    let claim = Claim::take(&cluster, claimant, false).await;
    let claim = claim.map_err(|reason| Failure::infrastructure(anyhow!("{reason}")))?;
    let result = tokio::select! {
        result = work(&claim) => result,
        () = claim.lost() => Err(Failure::infrastructure(anyhow!("somebody else has claimed the nodes"))),
    };
    claim.release().await;
    result.map_err(|error| Failure::infrastructure(anyhow!(test.redactor.text(&error.to_string()))))
}

async fn tear_down(
    deployment @ Deployment { cluster, .. }: &Deployment,
    events: &Events,
) -> Result<(), String> {
    events.working("tearing down");
    // A step that was interrupted may have left its fault.
    let healed = all(heal_all(cluster).await.into_values());
    let removed = deployment.tear_down().await;
    release_nodes(cluster).await;
    healed.and(removed).map_err(|error| error.to_string())
}

async fn try_steps(test: &Test, subject: &Subject, list: &mut Checklist<'_>, events: &Events) {
    let began = Instant::now();
    if !try_setup(&subject.deployment, list, events).await {
        return;
    }
    let system = &test.plan.system;
    let controls = Controls {
        subject,
        setup_time: began.elapsed(),
        may_inject: !test.system.info().attached || list.scope.disturbs_attached(),
        promises_failover: system.guarantees.progress || system.failover_time.is_some(),
        events,
    };
    if list.wants(ConformanceStep::Client) {
        try_queries_and_client(subject, 0, list, events).await;
    }
    let has_client = !list.has_failed();
    try_declarations(subject, list, events).await;
    // Nothing that a fault shows would matter before the client works.
    if has_client {
        try_faults(test, &controls, list).await;
    }
    list.fail_if_nothing_applied();
}

/// Tries the steps that disturb the store, until one leaves it broken.
async fn try_faults(test: &Test, controls: &Controls<'_>, list: &mut Checklist<'_>) {
    let Controls { subject, events, may_inject, .. } = *controls;
    if !may_inject {
        events.warn(
            "doctor stops no service of a store that may be in use, unless you pass --inject",
        );
    }
    let mut rehearsal = Rehearsal::prepare(test, controls, list).await;
    if !returns::try_all(subject, list, events).await {
        return;
    }
    let [harmless @ .., (last_step, last_instrument)] = CONTROLS;
    for (step, instrument) in harmless {
        list.attempt(step, controls.run(instrument)).await;
    }
    if let Some(rehearsal) = &mut rehearsal
        && !rehearsal.try_outages(list).await
    {
        return;
    }
    // These go beyond what the store tolerates. So they come last, and demand nothing of it.
    list.attempt(last_step, controls.run(last_instrument)).await;
    // A new setup would remove the logs that explain a failure.
    if let Some(rehearsal) = rehearsal.filter(|_| !list.has_failed()) {
        let is_destroyed = list.wants(last_step);
        list.attempt(ConformanceStep::Recover, rehearsal.try_unused_procedure(is_destroyed)).await;
    }
}

/// Repeats an attempt until it succeeds, or returns its last error after `limit`.
async fn insist<T, E>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let deadline = Instant::now() + limit;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Asks every replica for its state until it answers, and returns the positions.
async fn try_state(source: &dyn StateSource, subject: &Subject) -> Result<String, String> {
    let cluster = &subject.deployment.cluster;
    let deadline = Instant::now() + subject.election_limit();
    let mut positions = Vec::new();
    for remote in cluster.remotes().iter().filter(|remote| source.covers(&***remote)) {
        for detail in [StateDetail::Position, StateDetail::Digest] {
            let left = deadline.saturating_duration_since(Instant::now());
            let (position, _) =
                insist(left, async || source.try_state(&**remote, detail).await).await?;
            if detail == StateDetail::Position {
                positions.push(format!("{} is at {position}", remote.node().name));
            }
        }
    }
    Ok(positions.join(", "))
}

/// Performs an administrative operation on one node, and waits for the store to be ready again.
async fn try_operation(operation: &CustomFault, subject: &Subject) -> Result<String, String> {
    let deployment @ Deployment { cluster, system } = &subject.deployment;
    let mut targets = Vec::from_iter(cluster.remotes());
    targets.retain(|remote| operation.scripts.contains_key(&*remote.node().name));
    if operation.target == Some(deposed_core::Target::Primaries) && system.primaries().is_some() {
        // An earlier operation may have moved the leadership.
        let found = subject.await_election().await?;
        targets.retain(|remote| found.iter().any(|primary| primary.node == *remote.node()));
    }
    let target = targets.first().ok_or("no node that it applies to is a primary")?;
    let evidence =
        perform_action(operation, &***target).await.map_err(|error| error.to_string())?;
    match deployment.await_recovery().await.into_values().next() {
        Some(error) => Err(format!("afterwards, {error}")),
        None => Ok(format!("on {}: {evidence}", target.node().name)),
    }
}

/// Returns whether the store is set up.
async fn try_setup(deployment: &Deployment, list: &mut Checklist<'_>, events: &Events) -> bool {
    events.working(format!("starting {}", deployment.system.name()));
    let setup = async {
        deployment.bring_up(events).await?;
        deployment.setup(events).await
    };
    let result = setup.await.map_err(|error| error.to_string());
    list.add("setup", result.map(|()| "all services are ready".into()))
}

/// Tries `version` and `[primaries]`, and then the client. `round` counts the earlier tries on this store.
async fn try_queries_and_client(
    subject: &Subject,
    round: u16,
    list: &mut Checklist<'_>,
    events: &Events,
) {
    let deployment = &subject.deployment;
    let Deployment { cluster, system } = deployment;
    if let Some(remote) = cluster.remote(&deployment.client_nodes()[0].name)
        && let Some(version) = system.version(&**remote).await.transpose()
    {
        list.add("version", version.map_err(|error| error.to_string()));
    }
    let mut leaders = Vec::new();
    if system.primaries().is_some() {
        let limit = subject.election_limit();
        events.working("waiting for a primary");
        let found = subject.await_election().await;
        leaders = found.clone().unwrap_or_default();
        let names = Vec::from_iter(leaders.iter().map(|primary| &*primary.node.name)).join(" ");
        let result = match found {
            Ok(_) if names.is_empty() => {
                Err(format!("no node reported a primary within {limit:?}: check [primaries]"))
            }
            found => found.map(|_| names),
        };
        list.add("primaries", result);
    }
    let nodes = leaders_first(deployment.client_nodes(), &leaders);
    client::try_client(subject, &nodes, round, list, events).await;
}

/// Moves the leaders to the front, since some stores accept writes only there.
fn leaders_first(mut nodes: Vec<Node>, leaders: &[Primary]) -> Vec<Node> {
    nodes.sort_by_key(|node| leaders.iter().all(|leader| leader.node != *node));
    nodes
}

/// Tries `[state]` and the administrative operations.
async fn try_declarations(subject: &Subject, list: &mut Checklist<'_>, events: &Events) {
    let system = &subject.deployment.system;
    if let Some(source) = system.state_source()
        && list.wants(ConformanceStep::State)
    {
        events.working("trying [state]");
        list.add("state", try_state(source, subject).await);
    }
    if !list.wants(ConformanceStep::Operations) {
        return;
    }
    let mut faults = Vec::from_iter(system.custom_faults());
    faults.retain(|fault| !fault.scripts.is_empty());
    // A deletion needs what a load has added.
    faults.sort_by_key(|fault| fault.operation);
    let mut untried = Vec::new();
    for fault in faults {
        // A store that deposed only attaches to may be in use.
        if fault.operation.is_some() && fault.is_instantaneous() && !system.info().attached {
            events.working(format!("trying the operation {}", fault.name));
            list.add(&fault.name, try_operation(fault, subject).await);
        } else {
            untried.push(&*fault.name);
        }
    }
    if !untried.is_empty() {
        events.warn(format!(
            "doctor does not try the store's own faults; use `run --faults {}`",
            untried.join(",")
        ));
    }
}
