//! Moving the clocks of a node's services and clients, without touching those of its machine.
//!
//! Each service gets a [`Timekeeper`] for its first such fault, and the clients on the node share one. A
//! fault that leaves the monotonic clock behind or ahead leaves the timekeeper too, until its processes
//! are gone or the run is over.

use deposed_agent::clock::{
    CLIENTS_TIMEKEEPER, Clock, ClockChange, Timekeeper, service_timekeeper,
};
use deposed_agent::deployment::InspectProcesses;
use deposed_agent::session::CLIENT_MARKER;
use deposed_agent::{Observation, Process, Spec};
use serde::Deserialize;

use super::{TargetNode, TargetService};
use crate::Result;
use crate::evidence::{SETTLE_TIME, ensure, eventually};

impl TargetService {
    fn timekeeper(&self) -> String {
        service_timekeeper(&self.service.name)
    }
}

impl TargetNode {
    async fn has_timekeeper(&self, target: &TargetService) -> bool {
        let Ok(observation) = self.agent.verify(&target.timekeeper()).await else { return false };
        let kept =
            Vec::<Process>::deserialize(&observation.figures["processes"]).unwrap_or_default();
        target.processes.first().is_some_and(|main| kept.contains(main))
    }

    /// Returns whether a timekeeper traces one of the services, so that no other fault can.
    pub(super) async fn has_own_clocks(&self) -> bool {
        for target in &self.services {
            if self.has_timekeeper(target).await {
                return true;
            }
        }
        false
    }

    /// Returns the name of the injection for the node's clients, unless the fault spares them because
    /// they run elsewhere or it names some services only.
    fn clients_injection(&self) -> Option<String> {
        let is_whole_node =
            self.services.len() == self.cx.system.services(self.remote.node()).len();
        let has_clients =
            self.cx.has_clients_on_nodes && self.cx.system.serves_clients(self.remote.node());
        (is_whole_node && has_clients).then(|| format!("{}-clients", self.injection))
    }

    /// Gives the running services and the clients clocks of their own, unless they have them already.
    pub(crate) async fn take_over_clocks(&self) -> Result<()> {
        for (_, target) in self.running_services() {
            if !self.has_timekeeper(target).await {
                let name = target.timekeeper();
                let processes = target.processes.clone();
                let timekeeper = Timekeeper { name, processes, marker: None };
                self.agent.apply(&target.timekeeper(), Spec::Timekeeper(timekeeper)).await?;
            }
        }
        if self.clients_injection().is_some()
            && self.agent.verify(CLIENTS_TIMEKEEPER).await.is_err()
        {
            let name = CLIENTS_TIMEKEEPER.into();
            let marker = Some(CLIENT_MARKER.into());
            let timekeeper = Timekeeper { name, processes: Vec::new(), marker };
            self.agent.apply(CLIENTS_TIMEKEEPER, Spec::Timekeeper(timekeeper)).await?;
        }
        Ok(())
    }

    /// Returns each injection that changes clocks, with the name of its timekeeper.
    fn clock_injections(&self) -> Vec<(String, String)> {
        let services = self.running_services().into_iter();
        let mut all = Vec::from_iter(services.map(|(name, target)| (name, target.timekeeper())));
        all.extend(self.clients_injection().map(|name| (name, CLIENTS_TIMEKEEPER.into())));
        all
    }

    /// Changes the clocks that have been [taken over](Self::take_over_clocks).
    pub(crate) async fn change_clocks(&self, change: &ClockChange) -> Result<()> {
        for (name, timekeeper) in self.clock_injections() {
            let clock = Clock { timekeeper, change: change.clone() };
            self.agent.apply(&name, Spec::Clock(clock)).await?;
        }
        Ok(())
    }

    /// Checks that every process maps a clock page, and then asks the timekeepers.
    pub(crate) async fn observe_clocks(&self) -> Result<Observation> {
        // A process that starts a new program has no page for a moment, which any of the steps may meet.
        let mut observation = eventually(SETTLE_TIME, || async {
            let unpatched = self.pids_where(|process| process.sees_true_time).await?;
            ensure!(unpatched.is_empty(), "pid {} sees the true time", unpatched[0]);
            for (_, target) in self.running_services() {
                self.agent.verify(&target.timekeeper()).await?;
            }
            self.observe_services().await
        })
        .await?;
        if let Some(name) = self.clients_injection() {
            eventually(SETTLE_TIME, || self.ensure_clients_are_patched()).await?;
            // Between two clients, there may be no process to report on.
            if let Ok(clients) = self.agent.verify(&name).await {
                observation.summary += &format!(", clients: {}", clients.summary);
            }
        }
        Ok(observation)
    }

    async fn ensure_clients_are_patched(&self) -> Result<()> {
        for client in self.remote.ask(InspectProcesses::OfClients).await? {
            ensure!(
                !client.sees_true_time,
                "the client with pid {} sees the true time",
                client.pid
            );
        }
        Ok(())
    }

    /// Ends the change, and gives the kernel's clocks back wherever nobody would notice that.
    pub(crate) async fn heal_clocks(&self) -> Result<Observation> {
        let observation = self.undo_services().await?;
        for (_, target) in self.running_services() {
            if observation.figures[&target.service.name]["needs_timekeeper"] == false {
                self.agent.undo(&target.timekeeper()).await?;
            }
        }
        if let Some(name) = self.clients_injection()
            && self.agent.undo(&name).await?.figures["needs_timekeeper"] == false
        {
            self.agent.undo(CLIENTS_TIMEKEEPER).await?;
        }
        Ok(observation)
    }
}
