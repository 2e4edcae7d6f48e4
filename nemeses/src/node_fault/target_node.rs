//! One node of an injection: its services, its agent, and the inspections that faults share.

use std::sync::Arc;
use std::time::Duration;

use deposed_agent::deployment::{InspectProcesses, ProcessDetails, ServiceId};
use deposed_agent::disk::{Footprint, Reach};
use deposed_agent::image::Mount;
use deposed_agent::network::ListListeners;
use deposed_agent::{FaultRequest, Observation, Process, Spec};
use deposed_core::{Command, FaultContext, Remote, Service, ServiceAction, Steps};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::Result;
use crate::agents::Agent;
use crate::evidence::{SETTLE_TIME, ensure, eventually, observed};

/// The time from the start of the clients in which a store is expected to write a file.
const FIRST_WRITE_LIMIT: Duration = Duration::from_secs(2);

/// A service with the processes that it had just before the injection.
pub struct TargetService {
    /// The description of the service.
    pub service: Service,
    /// The processes, main process first.
    pub processes: Vec<Process>,
}

/// Returns the undo of a fault that stops services. A store that does not start must not make it fail.
pub(crate) fn start_all_steps(services: &[Service]) -> Steps {
    Steps::for_each(services.iter().map(Service::id), &ServiceAction::TryStart)
}

/// A node that a [`NodeFault`](super::NodeFault) acts on.
pub struct TargetNode {
    /// The name of the node.
    pub name: String,
    /// The cluster and the system.
    pub cx: FaultContext,
    /// The connection to the node.
    pub remote: Arc<dyn Remote>,
    pub(crate) agent: Arc<Agent>,
    /// The affected services in start order.
    pub services: Vec<TargetService>,
    /// The real path of the data directory, which provably belongs to the run once the system is
    /// set up. Empty unless the [`FaultScope`](super::FaultScope) is a directory or a disk.
    pub data: String,
    /// The name of the injection, such as `kill-3`. Empty during [`check`](super::NodeFault::check).
    pub injection: String,
    pub(crate) parameters: Value,
}

impl TargetNode {
    /// Returns one of the parameters that [`NodeFault::draw`](super::NodeFault::draw) chose.
    ///
    /// # Errors
    /// If it is absent or not a `T`, as in a schedule that was edited by hand.
    pub fn parameter<T: DeserializeOwned>(&self, key: &str) -> Result<T> {
        Ok(T::deserialize(&self.parameters[key])?)
    }

    /// Returns the processes that the affected services had just before the injection.
    pub fn processes(&self) -> Vec<Process> {
        self.services.iter().flat_map(|target| target.processes.clone()).collect()
    }

    /// Returns whether none of the affected services was running just before the injection.
    pub fn is_stopped(&self) -> bool {
        self.services.iter().all(|target| target.processes.is_empty())
    }

    /// Returns the data directories of the affected services.
    pub(crate) fn data_directories(&self) -> Vec<std::path::PathBuf> {
        self.services
            .iter()
            .filter_map(|target| target.service.data.as_ref().map(Into::into))
            .collect()
    }

    /// Fails unless the store has a file of its own where a disk fault acts. If the clients have only just
    /// begun, it gets some time to write one.
    pub(super) async fn ensure_footprint(&self, load_began: Option<Instant>) -> Result<()> {
        loop {
            let load_time = load_began.map(|began| began.elapsed());
            let found = self.search_footprint(load_time).await;
            if found.is_ok() || load_time.is_none_or(|time| time >= FIRST_WRITE_LIMIT) {
                return found;
            }
            tokio::time::sleep(FIRST_WRITE_LIMIT / 20).await;
        }
    }

    async fn search_footprint(&self, load_time: Option<Duration>) -> Result<()> {
        let store = self.services.iter().filter(|target| !target.service.auxiliary);
        let others = store.filter_map(|target| target.service.data.as_ref().map(Into::into));
        let footprint = Footprint {
            processes: self.processes(),
            data: self.data.clone().into(),
            others: others.collect(),
            load_time,
        };
        self.agent.observe(FaultRequest::Footprint(footprint)).await.map(drop)
    }

    /// Fails if the store also writes data where no disk fault acts.
    pub(super) async fn ensure_reach(&self) -> Result<()> {
        let all = self.cx.system.services(self.remote.node());
        let data =
            Vec::from_iter(all.iter().filter_map(|service| service.data.as_ref()).map(Into::into));
        let mut logs = Vec::from_iter(all.iter().map(|service| format!("{}/*", service.log_dir)));
        logs.extend(all.iter().flat_map(|service| service.logs.clone()));
        for TargetService { service, processes, .. } in &self.services {
            if service.auxiliary {
                continue;
            }
            let mounts = service.image.iter().flat_map(|image| image.mounts.clone());
            let reach = Reach {
                processes: processes.clone(),
                data: data.clone(),
                logs: logs.clone(),
                image: service.image.as_ref().map(|image| image.dir.clone().into()),
                mounts: mounts
                    .map(|mount| Mount { source: mount.source.into(), target: mount.target.into() })
                    .collect(),
            };
            self.agent.observe(FaultRequest::Reach(reach)).await?;
        }
        Ok(())
    }

    pub(crate) fn service_ids(&self) -> Vec<ServiceId> {
        self.services.iter().map(|target| target.service.id()).collect()
    }

    /// Returns the same action for each of the services.
    pub(crate) fn steps(&self, action: &ServiceAction) -> Steps {
        Steps::for_each(self.service_ids(), action)
    }

    /// Returns the steps that keep systemd or an orchestrator from restarting the services, if either would.
    pub(crate) fn suppress_restart_steps(&self) -> Option<Steps> {
        let has_manager = self.services.iter().any(|target| target.service.is_attached());
        has_manager.then(|| self.steps(&ServiceAction::SuppressRestart))
    }

    /// Starts the services. One that does not start is a finding for the executor to record, and no error.
    pub(crate) async fn start(&self) -> Result<()> {
        Ok(self.remote.ask(self.steps(&ServiceAction::TryStart)).await?)
    }

    pub(crate) async fn kill(&self) -> Result<()> {
        Ok(self.remote.ask(self.steps(&ServiceAction::Kill)).await?)
    }

    /// Runs a shell script as root, for a fault of your own, and returns its trimmed output. The script must be idempotent,
    /// because it is repeated if the connection is lost.
    ///
    /// # Errors
    /// If the node is unreachable, or the script fails or takes more than 15 seconds.
    pub async fn sh(&self, script: impl AsRef<str>) -> Result<String> {
        let command = Command::new(script.as_ref()).deadline(Duration::from_secs(15));
        Ok(self.remote.run(command.idempotent()).await?)
    }

    pub(crate) async fn apply(&self, spec: Spec) -> Result<()> {
        self.agent.apply(&self.injection, spec).await
    }

    /// Returns the agent's own observation of the fault.
    pub(crate) async fn observe(&self) -> Result<Observation> {
        self.agent.verify(&self.injection).await
    }

    pub(crate) async fn undo(&self) -> Result<Observation> {
        self.agent.undo(&self.injection).await
    }

    /// Pairs each running service with an injection name, for faults applied service by service.
    pub(crate) fn running_services(&self) -> Vec<(String, &TargetService)> {
        let running = self.services.iter().filter(|target| !target.processes.is_empty());
        (1..).zip(running).map(|(i, target)| (format!("{}-{i}", self.injection), target)).collect()
    }

    /// Like [`Self::observe`], for a fault applied service by service.
    pub(crate) async fn observe_services(&self) -> Result<Observation> {
        let mut observations = Vec::new();
        for (name, target) in self.running_services() {
            observations.push((&*target.service.name, self.agent.verify(&name).await?));
        }
        Ok(merge(observations))
    }

    /// Like [`Self::undo`], for a fault applied service by service.
    pub(crate) async fn undo_services(&self) -> Result<Observation> {
        let mut observations = Vec::new();
        for (name, target) in self.running_services() {
            observations.push((&*target.service.name, self.agent.undo(&name).await?));
        }
        Ok(merge(observations))
    }

    /// Reads what the services' current processes are doing.
    pub(crate) async fn inspect_processes(&self) -> Result<Vec<ProcessDetails>> {
        Ok(self.remote.ask(InspectProcesses::OfServices(self.service_ids())).await?)
    }

    /// Returns the pids of those for which `is_selected` holds.
    pub(crate) async fn pids_where(
        &self,
        is_selected: fn(&ProcessDetails) -> bool,
    ) -> Result<Vec<u32>> {
        Ok(self
            .inspect_processes()
            .await?
            .into_iter()
            .filter(is_selected)
            .map(|process| process.pid)
            .collect())
    }

    /// Fails if a port of the services is served by a process outside `pids`. That reveals a store
    /// that runs outside the tracked process set, for example under a container runtime.
    pub(crate) async fn ensure_ports_belong_to(&self, pids: &[u32]) -> Result<()> {
        let ports = self.services.iter().flat_map(|target| target.service.ports.clone());
        for listener in self.remote.ask(ListListeners { ports: Some(ports.collect()) }).await? {
            let port = listener.port;
            ensure!(
                listener.pids.iter().any(|pid| pids.contains(pid)),
                "port {port} is still served by a process outside the service (pids {:?})",
                listener.pids
            );
        }
        Ok(())
    }

    /// Fails unless the services have no processes and their ports are closed.
    pub(crate) async fn ensure_down(&self) -> Result<()> {
        eventually(SETTLE_TIME, || async {
            let processes = self.pids_where(|_| true);
            let (alive, ports) = tokio::join!(processes, self.ensure_ports_belong_to(&[]));
            let alive = alive?;
            ensure!(alive.is_empty(), "pids {alive:?} are still alive");
            ports
        })
        .await
    }
}

fn merge(observations: Vec<(&str, Observation)>) -> Observation {
    let summaries: Vec<_> = observations
        .iter()
        .map(|(service, found)| format!("{service}: {}", found.summary))
        .collect();
    let figures = observations.into_iter().map(|(service, found)| (service, found.figures));
    observed(summaries.join(", "), figures.collect())
}
