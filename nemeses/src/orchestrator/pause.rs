//! The faults `pause-api` and `pause-operator`, with the evidence of `pause`: every process is stopped, and had no
//! context switch.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_agent::deployment::{InspectProcesses, ListMemberProcesses};
use deposed_agent::network::ListListeners;
use deposed_agent::{Process, Spec, Stop};
use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks, Remote,
    ServicePort, Steps,
};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use crate::agents::Agents;
use crate::evidence::{SETTLE_TIME, ensure, eventually};
use crate::kind::FaultArgs;
use crate::kubernetes::{ApiServer, kubectl};
use crate::network::latency::{Manager, api_instances};
use crate::{Result, members};

pub(super) fn build(manager: Manager, args: &FaultArgs<'_>) -> Box<dyn NemesisHooks> {
    let agents = args.shared.agents.clone();
    Box::new(ManagerPause { manager, agents, api: ApiServer::default(), instances: Vec::new() })
}

struct ManagerPause {
    manager: Manager,
    agents: Agents,
    api: ApiServer,
    instances: Vec<Instance>,
}

struct Instance {
    remote: Arc<dyn Remote>,
    processes: Vec<Process>,
    /// The context switches of each pid when all were first found stopped.
    switches: Option<BTreeMap<u32, u64>>,
}

impl Instance {
    /// Returns the context switches of each pid. Fails unless the first process is there, and all are stopped.
    async fn switches_at_rest(&self) -> Result<BTreeMap<u32, u64>> {
        let pids = self.processes.iter().map(|process| process.pid).collect();
        let mut switches = BTreeMap::new();
        for process in self.remote.ask(InspectProcesses::WithPids(pids)).await? {
            ensure!(
                process.threads.iter().all(|thread| thread.is_stopped),
                "pid {} is not stopped",
                process.pid
            );
            switches
                .insert(process.pid, process.threads.iter().map(|thread| thread.switches).sum());
        }
        let main = self.processes[0].pid;
        ensure!(switches.contains_key(&main), "pid {main} has ended, and may have a successor");
        Ok(switches)
    }
}

impl ManagerPause {
    async fn find(&self, cx: &FaultContext) -> Result<Vec<Instance>> {
        let mut instances = Vec::new();
        if self.manager == Manager::Operator {
            for (remote, _) in members::operators(cx).await? {
                let processes = remote.ask(ListMemberProcesses).await?;
                instances.push(Instance { remote, processes, switches: None });
            }
        } else {
            for (remote, port) in api_instances(cx, &self.api).await? {
                let processes = listening_on(&*remote, port).await?;
                instances.push(Instance { remote, processes, switches: None });
            }
        }
        if let Some(missing) = instances.iter().find(|instance| instance.processes.is_empty()) {
            let place = &missing.remote.node().name;
            return Err(FaultError::Unsupported(format!(
                "{} has no process on {place}",
                self.manager.title()
            )));
        }
        Ok(instances)
    }
}

async fn listening_on(host: &dyn Remote, port: u16) -> Result<Vec<Process>> {
    let listeners = host.ask(ListListeners { ports: Some(vec![ServicePort::Tcp(port)]) }).await?;
    // An init that has passed the socket on keeps it open.
    let pids =
        listeners.into_iter().flat_map(|listener| listener.pids).filter(|&pid| pid != 1).collect();
    let details = host.ask(InspectProcesses::WithPids(pids)).await?;
    Ok(details.iter().map(|one| Process { pid: one.pid, start_ticks: one.start_ticks }).collect())
}

#[async_trait]
impl Nemesis for ManagerPause {
    fn choose(&self, view: &ClusterView, _: &mut ChaCha8Rng) -> Result<Choice> {
        Ok(members::choose_all(view))
    }

    /// The agent journals the undo of what it applies.
    fn undo_steps(&self, _: &Choice) -> Vec<(String, Steps)> {
        Vec::new()
    }

    async fn inject(&mut self, cx: &FaultContext, _: &Choice, name: &str) -> Result<()> {
        self.instances.clear();
        self.agents = self.agents.apart();
        self.instances =
            self.find(cx).await.map_err(|error| FaultError::NoTarget(error.to_string()))?;
        for Instance { remote, processes, .. } in &self.instances {
            let stop = Stop { processes: processes.clone(), services: Vec::new() };
            self.agents.on(remote).await?.apply(name, Spec::Stop(stop)).await?;
        }
        Ok(())
    }

    async fn verify(&mut self, _: &FaultContext, _: &Choice, _: &str) -> Result<Evidence> {
        let manager = self.manager.title();
        let mut figures = json!({});
        for instance in &mut self.instances {
            let now = eventually(SETTLE_TIME, || instance.switches_at_rest()).await?;
            figures[&*instance.remote.node().name] = json!({ "pids": Vec::from_iter(now.keys()) });
            let first = instance.switches.get_or_insert_with(|| now.clone());
            ensure!(
                now.iter().all(|(pid, count)| first.get(pid) == Some(count)),
                "{manager} ran during the pause"
            );
        }
        Ok(Evidence {
            effect: Effect::Proven,
            summary: format!("{manager} is stopped (state T)"),
            figures,
        })
    }

    async fn heal(&mut self, cx: &FaultContext, _: &Choice, name: &str) -> Result<Evidence> {
        for instance in &self.instances {
            self.agents.on(&instance.remote).await?.undo(name).await?;
        }
        if self.manager == Manager::Operator || self.instances.is_empty() {
            return Ok(Evidence::new(
                Effect::Proven,
                format!("no process of {} is stopped", self.manager.title()),
            ));
        }
        kubectl(&**members::orchestrator(cx)?, &["get", "--raw=/readyz"]).await?;
        Ok(Evidence::new(Effect::Proven, "the API server answers, and is ready"))
    }
}

#[async_trait]
impl NemesisHooks for ManagerPause {
    async fn baseline(&mut self, cx: &FaultContext) -> Result<()> {
        if self.manager == Manager::ApiServer {
            self.api = ApiServer::find(&**members::orchestrator(cx)?).await?;
        }
        self.find(cx).await.map(drop)
    }
}
