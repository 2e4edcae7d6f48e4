//! The controller's end of the store's [power switch](deposed_agent::power_switch).

use std::sync::Arc;
use std::time::Duration;

use deposed_agent::power_switch::{ExchangeWithSwitch, PowerOff};
use deposed_core::{Effect, FaultError, Remote};
use deposed_history::FaultAction;
use futures_util::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{Context, Outage, OwnOutages, RESTART_DELAY};
use crate::schedule::driver::{conclude, not_applied};
use crate::schedule::fault::Fault;
use crate::{Result, machine};

const RECONNECT_DELAY: Duration = Duration::from_millis(300);

impl OwnOutages {
    pub(super) async fn install_switches(&self) -> Result<Vec<Arc<dyn Remote>>> {
        let cx = &self.run.cx;
        let refuse = |reason: &dyn std::fmt::Display| {
            FaultError::Unsupported(format!("the store uses `power_switch`: {reason}"))
        };
        if cx.system.info().attached && !cx.system.info().allow_data_loss {
            return Err(refuse(
                &"a power cut can destroy its data; pass --allow-data-loss to consent",
            ));
        }
        self.run
            .unplanned_fault(machine::fence())?
            .nemesis
            .prepare(cx)
            .await
            .map_err(|error| refuse(&error))?;
        let remotes = cx.cluster.remotes();
        try_join_all(remotes.iter().map(|remote| remote.ask(ExchangeWithSwitch { answer: None })))
            .await?;
        Ok(remotes.to_vec())
    }

    /// Carries out the requests of one node, for ever.
    pub(super) async fn serve_switch(
        self: &Arc<Self>,
        node: Arc<dyn Remote>,
        context: &Context<'_>,
    ) {
        let mut answer = None;
        loop {
            match node.ask(ExchangeWithSwitch { answer: answer.take() }).await {
                Ok(Some(request)) => {
                    let fenced = self.fence(&*node, &request, context).await;
                    answer = Some(fenced.map_err(|error| error.to_string()));
                }
                Ok(None) => {}
                // The node may be off.
                Err(_) => sleep(RECONNECT_DELAY).await,
            }
        }
    }

    /// Returns once the node of a request is off.
    async fn fence(
        self: &Arc<Self>,
        requester: &dyn Remote,
        PowerOff { pid, node }: &PowerOff,
        context: &Context<'_>,
    ) -> Result<()> {
        let _switching = self.switching.lock().await;
        if !self.is_store_process(requester, *pid).await? {
            return Err(FaultError::Unsupported("only the store may use the power switch".into()));
        }
        if machine::control(&**self.run.cx.remote(node)?)?.look().await?.is_off {
            return Ok(());
        }
        let fault = self.run.unplanned_fault(machine::fence())?;
        let outage = self.begin(node, &requester.node().name, context);
        self.run.locks.seize_machine(outage.index, fault.footprint(), node);
        let (sender, is_off) = oneshot::channel();
        context.tasks.lock().await.spawn(outage.power_cycle(fault, sender));
        is_off.await.unwrap_or_else(|_| Err(FaultError::NoTarget("the run is over".into())))
    }

    /// Returns whether a process belongs to a service. One that has been fenced meanwhile does not.
    async fn is_store_process(&self, remote: &dyn Remote, pid: u32) -> Result<bool> {
        if machine::control(remote)?.look().await?.is_off {
            return Ok(false);
        }
        for service in self.run.cx.system.services(remote.node()) {
            if service.processes(remote).await?.iter().any(|process| process.pid == pid) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Outage {
    /// Powers the node off, reports that through `is_off`, and later boots it and starts its services.
    ///
    /// A boot would remove the faults that are active on the node, such as its half of a partition. So it
    /// stays off until they are being healed, as a real machine, which takes minutes, mostly would. The healing
    /// of one of them ends the others.
    async fn power_cycle(self, mut fault: Fault, is_off: oneshot::Sender<Result<()>>) {
        let run = &self.owner.run;
        let choice = &self.choice;
        let mut driver = self.driver(&mut fault);
        let node = &choice.nodes[0];
        let (event, name) = driver.announce(choice).await;
        let applied = driver.inject(choice, &name).await;
        let evidence = match &applied {
            Ok(()) => conclude(driver.fault.nemesis.verify(&run.cx, choice, &name).await),
            Err(error) => not_applied(error),
        };
        let effect = evidence.effect;
        driver.record(&event, FaultAction::Inject, Some(evidence)).await;
        // Only now, so that the history shows whether the store waited for the answer before it went on.
        let _ = is_off.send(applied);
        if effect == Effect::Skipped {
            return;
        }
        sleep(RESTART_DELAY).await;
        self.until(|| run.locks.are_others_healing(self.index, node)).await;
        let evidence = driver.undo(choice, &event, &name).await;
        run.locks.begin_recovery(self.index);
        self.until(|| run.locks.are_all_gone(node)).await;
        // The history shows a node that was not healed.
        let _ = driver.recover(choice, &event, &name, evidence).await;
    }
}
