//! One node of an injection: its services, its agent, and the inspections that faults share.

use std::collections::BTreeMap;
use std::sync::Arc;

use deposed_agent::disk::{Footprint, Reach};
use deposed_agent::image::Mount;
use deposed_agent::{Observation, Process, Spec};
use deposed_core::{FaultContext, Remote, Service, quote};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Result;
use crate::agents::Agent;
use crate::evidence::{SETTLE_TIME, ensure, eventually, observed, sh};
use crate::network::sockets;

/// A service with the processes that it had just before the injection.
pub struct TargetService {
    /// The description of the service.
    pub service: Service,
    /// The processes, main process first.
    pub processes: Vec<Process>,
}

impl TargetService {
    pub(super) async fn inspect(service: Service, remote: &dyn Remote) -> Result<Self> {
        let found = service.processes(remote).await?;
        let processes = found.iter().map(|p| Process { pid: p.pid, start_ticks: p.start_ticks });
        Ok(Self { service, processes: processes.collect() })
    }

    /// Returns a start script that always succeeds. A store that does not start is a finding for
    /// the executor to record, and must not make the agent's undo fail.
    pub(crate) fn start_script(&self) -> String {
        format!("({}) || true", self.service.start_script())
    }
}

/// Returns the undo of a fault that stops services. A store that does not start must not make it fail.
pub(crate) fn start_all_script(services: &[Service]) -> String {
    let start = |service: &Service| format!("({}) || true", service.start_script());
    Vec::from_iter(services.iter().map(start)).join("\n")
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

    pub(crate) fn start_script(&self) -> String {
        self.services.iter().map(|target| target.start_script() + "\n").collect()
    }

    /// Returns the data directories of the affected services.
    pub(crate) fn data_directories(&self) -> Vec<std::path::PathBuf> {
        self.services
            .iter()
            .filter_map(|target| target.service.data.as_ref().map(Into::into))
            .collect()
    }

    /// Fails unless the store has a file of its own where a disk fault acts.
    pub(super) async fn ensure_footprint(&self) -> Result<()> {
        let store = self.services.iter().filter(|target| !target.service.auxiliary);
        let others = store.filter_map(|target| target.service.data.as_ref().map(Into::into));
        let footprint = Footprint {
            processes: self.processes(),
            data: self.data.clone().into(),
            others: others.collect(),
        };
        self.agent.ensure_footprint(footprint).await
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
            self.agent.ensure_reach(reach).await?;
        }
        Ok(())
    }

    /// Joins one script per service into a script that succeeds if they all do.
    pub(crate) fn script(&self, script: fn(&Service) -> String) -> String {
        let scripts = self.services.iter().map(|target| format!("({})", script(&target.service)));
        scripts.collect::<Vec<_>>().join(" && ")
    }

    /// Returns the script that keeps systemd from restarting the services, if any is a unit.
    pub(crate) fn suppress_restart_script(&self) -> Option<String> {
        let scripts =
            self.services.iter().filter_map(|target| target.service.suppress_restart_script());
        scripts.reduce(|a, b| format!("({a}) && ({b})"))
    }

    /// Runs a shell script as root and returns its trimmed output. The script must be idempotent,
    /// because it is repeated if the connection is lost.
    ///
    /// # Errors
    /// If the node is unreachable, or the script fails or takes more than 15 seconds.
    pub async fn sh(&self, script: impl AsRef<str>) -> Result<String> {
        sh(&*self.remote, script).await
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

    /// Lists the services' current processes and returns, by pid, the lines of `/proc/PID/FILES`
    /// that match `pattern`. Processes without a match, such as those that just exited, are omitted.
    pub(crate) async fn grep_processes(
        &self,
        files: &str,
        pattern: &str,
    ) -> Result<BTreeMap<u32, Vec<String>>> {
        let (list, pattern) = (self.script(Service::list_script), quote(pattern));
        let script = format!(
            r#"list=$( {list} ) || exit 1
            grep -HsE {pattern} /dev/null $(echo "$list" | sed -n 's|^\([0-9]*\) .*|/proc/\1/{files}|p'); true"#
        );
        let mut matches = BTreeMap::<u32, Vec<String>>::new();
        for (path, line) in self.sh(script).await?.lines().filter_map(|line| line.split_once(':')) {
            if let Some(pid) = path.split('/').nth(2).and_then(|pid| pid.parse().ok()) {
                matches.entry(pid).or_default().push(line.to_owned());
            }
        }
        Ok(matches)
    }

    /// Fails if a port of the services is served by a process outside `pids`. That reveals a store
    /// that runs outside the tracked process set, for example under a container runtime.
    pub(crate) async fn ensure_ports_belong_to(&self, pids: &[u32]) -> Result<()> {
        for listener in sockets::listeners(&*self.remote).await? {
            let port = listener.port;
            let declared = self.services.iter().any(|target| target.service.ports.contains(&port));
            ensure!(
                !declared || listener.pids.iter().any(|pid| pids.contains(pid)),
                "port {port} is still served by a process outside the service (pids {:?})",
                listener.pids
            );
        }
        Ok(())
    }

    /// Fails unless the services have no processes and their ports are closed.
    pub(crate) async fn ensure_down(&self) -> Result<()> {
        eventually(SETTLE_TIME, || async {
            let processes = self.grep_processes("status", "^State:");
            let (alive, ports) = tokio::join!(processes, self.ensure_ports_belong_to(&[]));
            let alive = alive?;
            ensure!(alive.is_empty(), "pids {:?} are still alive", alive.keys());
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
