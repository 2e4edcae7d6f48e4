//! The state that the injections of a run share: the cluster, the timing and the locks.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deposed_core::{FaultContext, FaultError, FaultSpec, Node};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::fault::Fault;
use super::locks::TargetLocks;
use super::operator::Operator;
use super::own_outages::AnnouncedExits;
use super::restart::LOCK_POLL_INTERVAL;
use super::timing::Timing;
use crate::Result;
use crate::kind::{FaultArgs, NemesisKind};
use crate::managers::Managers;
use crate::network::StandingDelays;
use crate::shared::SharedState;

/// The state that the injections of a run share.
pub(crate) struct Coordinator {
    pub(super) cx: FaultContext,
    pub(super) shared: SharedState,
    pub(super) timing: Timing,
    pub(super) locks: TargetLocks,
    pub(super) operator: Operator,
    pub(super) managers: Managers,
    pub(super) exits: AnnouncedExits,
    standing_delays: OnceLock<StandingDelays>,
    /// The first loss of those that a reboot has since covered up.
    lapse: OnceLock<String>,
    next_id: AtomicU64,
}

impl Coordinator {
    pub(crate) fn new(
        cx: FaultContext,
        shared: SharedState,
        timing: Timing,
        recovery_time: Duration,
    ) -> Self {
        let locks = TargetLocks::default();
        Self {
            operator: Operator::new(&cx, recovery_time),
            cx,
            shared,
            timing,
            locks,
            managers: Managers::default(),
            exits: AnnouncedExits::default(),
            standing_delays: OnceLock::new(),
            lapse: OnceLock::new(),
            next_id: 1.into(),
        }
    }

    /// Delays the links between the plan's regions for the rest of the run, if it has any.
    pub(super) async fn apply_standing_delays(&self) -> Result<()> {
        if let Some(regions) = &self.shared.regions {
            let delays = StandingDelays::apply(regions, &self.cx, &self.shared.agents).await?;
            self.standing_delays.get_or_init(|| delays);
        }
        Ok(())
    }

    /// Gives a node its standing delays back, if it has lost them in a reboot.
    pub(super) async fn restore_standing_delays(&self, node: &str) -> Result<()> {
        match self.standing_delays.get() {
            Some(delays) => delays.restore(&self.cx, node).await,
            None => Ok(()),
        }
    }

    /// Notes whether a node that is about to lose power has already lost its standing delays.
    pub(super) async fn note_lapse(&self, node: &str) {
        if let Some(delays) = self.standing_delays.get()
            && let Err(error) = delays.verify(&self.cx, node).await
            && delays.are_installed(&self.cx, node).await.unwrap_or(false)
        {
            self.lapse.get_or_init(|| {
                format!("the delays between the regions lapsed on {node}: {error}")
            });
        }
    }

    /// Returns a message for each node that has lost its standing delays.
    pub(super) async fn lost_standing_delays(&self) -> Vec<String> {
        let mut messages = Vec::from_iter(self.lapse.get().cloned());
        let Some(delays) = self.standing_delays.get() else { return messages };
        for node in self.cx.node_names() {
            if let Err(error) = delays.verify(&self.cx, &node).await {
                messages.push(format!("the delays between the regions ended on {node}: {error}"));
            }
        }
        messages
    }

    /// Returns an id for an injection.
    pub(super) fn allot_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the name of a service that is known to have died on a node, if there is one.
    pub(super) async fn exited_service(&self, node: &str) -> Option<String> {
        let remote = &**self.cx.cluster.remote(node)?;
        for service in self.cx.system.services(remote.node()) {
            if matches!(service.is_alive(remote).await, Ok(false)) {
                return Some(service.name);
            }
        }
        None
    }

    /// Waits until the orchestrator has started all containers, if no fault is active and until one is. A store
    /// may need any of its members to recover, so its time begins only then.
    pub(super) async fn await_orchestrator(&self) {
        let period = self.locks.quiet_period();
        if period.is_none() || self.cx.cluster.orchestrator().is_none() {
            return;
        }
        let mut waits = Vec::new();
        for remote in self.cx.cluster.remotes() {
            if !self.locks.is_given_up(&remote.node().name) {
                for service in self.cx.system.services(remote.node()) {
                    waits.push(async move { service.await_orchestrator(&**remote).await });
                }
            }
        }
        let disturbed = async {
            while self.locks.quiet_period() == period {
                sleep(LOCK_POLL_INTERVAL).await;
            }
        };
        // The wait that follows finds a member that is still down.
        tokio::select! {
            _ = join_all(waits) => {}
            () = disturbed => {}
        }
    }

    /// Returns the first of some nodes on which a service has exited.
    pub(super) async fn node_with_exit(&self, nodes: &[String]) -> Option<String> {
        for node in nodes {
            if self.exited_service(node).await.is_some() {
                return Some(node.clone());
            }
        }
        None
    }

    /// Builds a fault that no plan names, such as the one that records a repair.
    pub(super) fn unplanned_fault(&self, kind: NemesisKind) -> Result<Fault> {
        let nodes: Vec<Node> = self.cx.cluster.nodes().cloned().collect();
        let spec = FaultSpec::new(&kind.name);
        let args = FaultArgs {
            spec: &spec,
            nodes: &nodes,
            system: &*self.cx.system,
            shared: &self.shared,
        };
        let nemesis =
            (kind.build)(&args).map_err(|error| FaultError::Unsupported(error.to_string()))?;
        Ok(Fault { spec, kind, nemesis, is_partial: false })
    }
}
