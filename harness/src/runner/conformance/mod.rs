//! A trial of a system's description and client without load, for `deposed doctor SYSTEM`.

mod returns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use deposed_core::{
    ClientFactory, Cluster, CustomFault, Primaries, Primary, StateDetail, StateProbe, System,
    SystemError,
};
use deposed_nemeses::perform_action;
use deposed_workloads::client::exercise;
use tokio::time::{Instant, sleep};

use super::clients::StartedClients;
use super::deployment::{Deployment, all, connect, on_each};
use crate::Failure;
use crate::cluster::claim::{Claim, claimant};
use crate::cluster::inventory::NodeSpec;
use crate::event::Events;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::Test;
use deposed_agent::files::ReadFile;
use deposed_agent::watch::FileQuery;

/// The result of [`check_conformance`].
#[derive(Debug)]
pub struct Conformance {
    /// The steps, in the order in which they were tried.
    pub checks: Vec<ConformanceCheck>,
    /// If a step failed, the last MiB of each of the store's logs, by node and with secrets redacted.
    pub logs: BTreeMap<String, String>,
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

/// The steps that [`check_conformance`] tries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConformanceScope {
    /// The setup, and the operations of the client.
    Client,
    /// Also the probes, the administrative operations, and the ways in which a node returns.
    Everything,
}

/// The least time that a store gets for its first election.
const ELECTION_LIMIT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(400);

type Steps = Vec<(String, Result<String, String>)>;

/// Sets the system up, tries the steps of `scope`, and tears it down.
///
/// # Errors
/// If the nodes cannot be reached, are in use, or fail the preflight.
pub async fn check_conformance(
    test: &Test,
    scope: ConformanceScope,
    nodes: &[NodeSpec],
    events: &Events,
    interrupt: &Interrupt,
) -> Result<Conformance, Failure> {
    test.exposure_warning(nodes).into_iter().for_each(|warning| events.warn(warning));
    events.working("connecting to the nodes");
    let cluster = connect(nodes, events).await?;
    let claimant = claimant(format!("`deposed doctor` for {}", test.plan.system.name), None);
    let claim = Claim::take(&cluster, claimant, false).await;
    let claim = claim.map_err(|reason| Failure::infrastructure(anyhow!("{reason}")))?;
    let cluster = claim.cluster().clone();
    let deployment = Deployment { cluster: cluster.clone(), system: Arc::clone(&test.system) };
    let trial = async {
        let preflight = on_each(&cluster, |remote| test.system.preflight(&cluster, remote)).await;
        all(preflight.into_values())?.concat().into_iter().for_each(|warning| events.warn(warning));
        let tried = async {
            let mut steps = try_clients(&deployment, test.plan.limits.op_timeout, events).await;
            let is_set_up = steps[0].1.is_ok();
            if is_set_up && scope == ConformanceScope::Everything {
                steps.extend(try_declarations(&deployment, events).await);
                let may_wipe = test.plan.system.guarantees.damage;
                steps.extend(returns::try_all(&deployment, may_wipe, events).await);
            }
            steps
        };
        let steps = interrupt.unless(InterruptLevel::Stop, tried).await;
        let mut logs = BTreeMap::new();
        if steps.iter().flatten().any(|(_, result)| result.is_err()) {
            logs = read_logs(&deployment).await;
        }
        let mut steps = steps.unwrap_or_else(|| vec![("trial".into(), Err("interrupted".into()))]);
        events.working("tearing down");
        let teardown =
            all(on_each(&cluster, |remote| test.system.teardown(remote)).await.into_values());
        steps.push(("teardown".into(), teardown.map(|_| String::new()).map_err(|e| e.to_string())));
        Ok::<_, Failure>((steps, logs))
    };
    let steps = tokio::select! {
        steps = trial => steps,
        () = claim.lost() => Err(Failure::infrastructure(anyhow!("somebody else has claimed the nodes"))),
    };
    claim.release().await;
    let (steps, logs) = steps.map_err(|error| {
        Failure::infrastructure(anyhow!(test.redactor.text(&error.to_string())))
    })?;
    let checks = steps.into_iter().map(|(step, result)| {
        let (Ok(detail) | Err(detail)) = &result;
        ConformanceCheck { step, passed: result.is_ok(), detail: test.redactor.text(detail) }
    });
    let logs = logs.into_iter().map(|(node, log)| (node, test.redactor.text(&log)));
    Ok(Conformance { checks: checks.collect(), logs: logs.collect() })
}

/// Returns the ends of all logs of each node, each under a line with its path.
async fn read_logs(Deployment { cluster, system }: &Deployment) -> BTreeMap<String, String> {
    on_each(cluster, |remote| async move {
        let services = system.services(remote.node());
        let paths =
            services.iter().flat_map(|one| one.logs.iter().cloned().chain([one.log_file()]));
        let files =
            remote.ask(FileQuery { patterns: paths.collect(), ..FileQuery::default() }).await;
        let mut text = String::new();
        for path in BTreeSet::from_iter(files.map(|report| report.matches).unwrap_or_default()) {
            let end = remote
                .ask(ReadFile { path: path.clone().into(), offset: None, length: 1 << 20 })
                .await;
            let end = end.map_or_else(
                |error| error.to_string(),
                |end| String::from_utf8_lossy(&end.0).into(),
            );
            text += &format!("==> {path} <==\n{end}\n");
        }
        text.trim_end().to_owned()
    })
    .await
}

fn election_limit(system: &dyn System) -> Duration {
    system.info().failover_time.map_or(ELECTION_LIMIT, |time| ELECTION_LIMIT.max(time * 2))
}

/// Asks every replica for its state until it answers, and returns the positions.
async fn try_state(
    probe: &dyn StateProbe,
    Deployment { cluster, system }: &Deployment,
) -> Result<String, String> {
    let (deadline, mut positions) = (Instant::now() + election_limit(&**system), Vec::new());
    for remote in cluster.remotes().iter().filter(|remote| probe.covers(&***remote)) {
        for detail in [StateDetail::Position, StateDetail::Digest] {
            let position = loop {
                match probe.try_state(&**remote, detail).await {
                    Ok((position, _)) => break position,
                    Err(error) if Instant::now() >= deadline => return Err(error),
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            };
            if detail == StateDetail::Position {
                positions.push(format!("{} is at {position}", remote.node().name));
            }
        }
    }
    Ok(positions.join(", "))
}

/// Performs an administrative operation on one node, and waits for the store to be ready again.
async fn try_operation(operation: &CustomFault, deployment: &Deployment) -> Result<String, String> {
    let Deployment { cluster, system } = deployment;
    let mut targets = Vec::from_iter(cluster.remotes());
    targets.retain(|remote| operation.scripts.contains_key(&*remote.node().name));
    if let (Some(deposed_core::Target::Primaries), Some(discovery)) =
        (&operation.target, system.primaries())
    {
        // An earlier operation may have moved the leadership.
        let found = await_election(discovery, cluster, election_limit(&**system)).await;
        let found = found.map_err(|error| error.to_string())?;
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

/// Asks for the primaries until there is one, and returns the last answer.
async fn await_election(
    discovery: &dyn Primaries,
    cluster: &Cluster,
    limit: Duration,
) -> Result<Vec<Primary>, SystemError> {
    let deadline = Instant::now() + limit;
    loop {
        let answer = discovery.primaries(cluster).await;
        if answer.as_ref().is_ok_and(|found| !found.is_empty()) || Instant::now() >= deadline {
            return answer;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Tries the setup first, and then the client.
async fn try_clients(deployment: &Deployment, op_timeout: Duration, events: &Events) -> Steps {
    let Deployment { cluster, system } = deployment;
    events.working(format!("starting {}", system.name()));
    if let Err(error) = deployment.setup(events).await {
        return vec![("setup".into(), Err(error.to_string()))];
    }
    let mut steps: Steps = vec![("setup".into(), Ok("all services are ready".into()))];
    let mut targets = deployment.client_nodes();
    if let Some(remote) = cluster.remote(&targets[0].name)
        && let Some(version) = system.version(&**remote).await.transpose()
    {
        steps.push(("version".into(), version.map_err(|error| error.to_string())));
    }
    if let Some(discovery) = system.primaries() {
        let limit = election_limit(&**system);
        events.working("waiting for a primary");
        let found = await_election(discovery, cluster, limit).await;
        let primaries = found.clone().unwrap_or_default();
        let names = primaries
            .iter()
            .map(|primary| primary.node.name.to_string())
            .reduce(|list, name| list + " " + &name);
        let none = format!("no node reported a primary within {limit:?}: check [primaries]");
        let found = found.map_err(|error| error.to_string()).and(names.ok_or(none));
        steps.push(("primaries".into(), found));
        // Some stores accept writes only on the primary.
        targets.sort_by_key(|node| primaries.iter().all(|primary| primary.node != *node));
    }
    events.working("trying the client");
    let started =
        StartedClients::start(Arc::new(deployment.clone()), &targets, targets.len()).await;
    let client = match started {
        Ok(clients) => {
            let slow_start = clients.slow_start(&**system, &targets[0]);
            slow_start.into_iter().for_each(|warning| events.warn(warning));
            clients.connect(&targets[0], 0).await.map_err(|error| error.to_string())
        }
        Err(error) => Err(error),
    };
    match client {
        Err(error) => steps.push(("client".into(), Err(error))),
        Ok(mut client) => {
            steps.push((
                "client".into(),
                Ok(format!("starts for every node; operations go to {}", targets[0].name)),
            ));
            let results = exercise(&mut *client, system.supports(), op_timeout).await;
            client.close().await;
            let untried = system
                .supports()
                .iter()
                .filter(|op| results.iter().all(|(name, _)| *name != op.as_str()));
            let reason = "not tried: it is not in the client protocol, or builds on an operation that `supports` lacks";
            steps.extend(untried.map(|op| (op.clone(), Err(reason.to_owned()))));
            steps.extend(results.into_iter().map(|(op, result)| {
                (op.to_owned(), result.map(|()| String::new()).map_err(|e| e.to_string()))
            }));
        }
    }
    steps
}

/// Tries `[state]` and the administrative operations.
async fn try_declarations(deployment: &Deployment, events: &Events) -> Steps {
    let (system, mut steps) = (&deployment.system, Steps::new());
    if let Some(probe) = system.state_probe() {
        events.working("trying [state]");
        steps.push(("state".into(), try_state(probe, deployment).await));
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
            steps.push((fault.name.clone(), try_operation(fault, deployment).await));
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
    steps
}
