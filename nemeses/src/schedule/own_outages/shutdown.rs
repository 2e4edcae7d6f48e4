//! Starting a service again that has exited on purpose, as a service manager does.

use std::sync::Arc;

use deposed_core::{Effect, Evidence};
use deposed_history::FaultAction;
use deposed_history::disturbance::Processes;
use tokio::time::sleep;

use super::{Context, Outage, OwnOutages, POLL_INTERVAL, RESTART_DELAY};
use crate::Result;
use crate::footprint::Footprint;
use crate::schedule::executor::repair;
use crate::schedule::fault::Fault;

impl OwnOutages {
    /// Deals with the announced exits on one node, for ever.
    pub(super) async fn restart_after_exits(self: &Arc<Self>, node: &str, context: &Context<'_>) {
        let mut exits = self.run.exits.0.subscribe();
        let nodes = [node.to_owned()];
        let stop = Footprint {
            effect: Processes::Stopped.into(),
            names_services: false,
            traces: false,
            has_trigger: false,
        };
        while exits.wait_for(|nodes| nodes.contains(node)).await.is_ok() {
            // A fault that holds the node may be the cause, and starts its services itself.
            while self.run.locks.available(stop, &nodes).is_empty() {
                sleep(POLL_INTERVAL).await;
            }
            // If the node is unreachable, the check at the end of the run says so.
            if let Ok(Some((fault, summary))) = self.shutdown_on(node).await {
                let outage = self.begin(node, node, context);
                if !self.run.locks.try_lock(outage.index, stop, &nodes) {
                    continue;
                }
                context.tasks.lock().await.spawn(outage.restart(fault, summary));
            }
            self.run.exits.0.send_modify(|nodes| _ = nodes.remove(node));
        }
    }

    /// Returns the fault and the summary that record a shutdown, if a service of the node is down
    /// and is to be started again.
    async fn shutdown_on(&self, node: &str) -> Result<Option<(Fault, String)>> {
        if self.run.locks.is_given_up(node)
            || self.run.shared.removed.nodes().iter().any(|n| n == node)
        {
            return Ok(None);
        }
        let remote = &**self.run.cx.remote(node)?;
        let services = self.run.cx.system.services(remote.node());
        let mut down = Vec::new();
        // systemd restarts a unit, or not, as it is configured to.
        for service in services.iter().filter(|service| service.unit.is_none()) {
            if !service.is_alive(remote).await? {
                down.push(service.name.as_str());
            }
        }
        if down.is_empty() {
            return Ok(None);
        }
        // The store has injected this fault itself, so only its healing, a restart, is ever used.
        let fault = self.run.unplanned_fault(repair::kind("shutdown", false))?;
        let summary = format!("{} exited on purpose", down.join(" and "));
        Ok(Some((Fault { is_partial: down.len() < services.len(), ..fault }, summary)))
    }
}

impl Outage {
    async fn restart(self, mut fault: Fault, summary: String) {
        let mut driver = self.driver(&mut fault);
        let choice = &self.choice;
        let (event, name) = driver.announce(choice).await;
        let evidence = Evidence::new(Effect::Proven, summary);
        driver.record(&event, FaultAction::Inject, Some(evidence)).await;
        sleep(RESTART_DELAY).await;
        driver.record(&event, FaultAction::Heal, None).await;
        let evidence = Evidence::new(Effect::Proven, "started again");
        let _ = driver.recover(choice, &event, &name, evidence).await;
    }
}
