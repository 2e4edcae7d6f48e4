//! The end of a fault whose member is replaced. Its rules and its stopped processes stay behind in the old container.

use std::sync::Arc;
use std::time::Duration;

use deposed_agent::deployment::ListMemberProcesses;
use deposed_agent::{FaultRequest, ListFaults, Process};
use deposed_core::{Choice, FaultContext, FaultFamily, Placement, Remote};
use deposed_history::disturbance::{ControlPlane, Links};
use tokio::time::{Instant, sleep};

use super::fault::Fault;
use crate::members::placement;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two looks for traffic that crosses a cut.
const LEAK_INTERVAL: Duration = Duration::from_secs(2);

/// The containers that an injection has struck. There are none in a store without an orchestrator.
#[derive(Default)]
pub(super) struct StruckContainers(Vec<Struck>);

struct Struck {
    member: String,
    placement: Placement,
    /// The way to this container, wherever the member goes.
    remote: Arc<dyn Remote>,
    /// Whether the fault ends with the member's network namespace.
    needs_network: bool,
    /// Whether it ends with the main process.
    needs_process: bool,
    /// The main process, if the fault needs that or the network.
    process: Option<Process>,
}

/// The results of the looks for a leak so far.
#[derive(Default)]
pub(super) struct LeakWatch {
    /// The first leak.
    pub(super) leak: Option<String>,
    /// The time up to the last look that succeeded and found none.
    pub(super) leak_free: Duration,
}

impl StruckContainers {
    /// Notes the containers of some members, just before a fault is applied to them.
    pub(super) async fn note(cx: &FaultContext, fault: &Fault, members: &[String]) -> Self {
        let footprint = fault.footprint();
        let abilities = &fault.kind.abilities;
        let replaces_members = abilities.needs_orchestrator && footprint.restarts_services();
        // A host that is cut off goes on running a pod that has been replaced, which is the very danger.
        let is_on_host =
            footprint.effect.control_plane == ControlPlane::HostCutOff || footprint.powers_off();
        let is_in_containers = !replaces_members && !is_on_host && !abilities.hits_cluster;
        let Some(orchestrator) = cx.cluster.orchestrator().filter(|_| is_in_containers) else {
            return Self::default();
        };
        let effect = footprint.effect;
        let needs_network =
            effect.links != Links::Intact || effect.control_plane != ControlPlane::Intact;
        let needs_process = !footprint.restarts_services()
            && matches!(
                footprint.family(),
                FaultFamily::Pause | FaultFamily::Suspend | FaultFamily::Clock
            );
        let mut all = Vec::new();
        for member in members {
            let Some((placement, remote)) =
                orchestrator.placement(member).zip(orchestrator.pin(member))
            else {
                continue;
            };
            let mut process = None;
            if (needs_process || needs_network)
                && let Ok(processes) = remote.ask(ListMemberProcesses).await
            {
                process = processes.first().copied();
            }
            let member = member.clone();
            all.push(Struck { member, placement, remote, needs_network, needs_process, process });
        }
        Self(all)
    }

    /// Says what has ended the fault, if anything has: `pg-0 was replaced`.
    pub(super) async fn loss(&self, cx: &FaultContext) -> Option<String> {
        for struck in &self.0 {
            if let Some(change) = struck.change(cx).await {
                return Some(format!("{} {change}", struck.member));
            }
        }
        None
    }

    /// Waits for a [loss](Self::loss), which may never come.
    pub(super) async fn until_lost(&self, cx: &FaultContext) {
        while !self.0.is_empty() {
            if self.loss(cx).await.is_some() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Looks for a leak while the members are still there to show it, be they cut off alone or with their host. It
    /// never returns.
    pub(super) async fn watch_for_leak(
        &self,
        cx: &FaultContext,
        fault: &mut Fault,
        choice: &Choice,
        watch: &mut LeakWatch,
    ) {
        let began = Instant::now();
        let mut is_suspected = false;
        while cx.cluster.orchestrator().is_some() && watch.leak.is_none() {
            sleep(if is_suspected { POLL_INTERVAL } else { LEAK_INTERVAL }).await;
            let elapsed = began.elapsed();
            let Ok(seen) = fault.nemesis.look_for_leak(cx, choice).await else { continue };
            // A successor says nothing about the cut.
            if self.loss(cx).await.is_some() {
                break;
            }
            match seen {
                None if self.have_their_processes().await => {
                    (watch.leak_free, is_suspected) = (elapsed, false);
                }
                // The sockets that would have shown a leak have gone with their process.
                None => is_suspected = false,
                // A connection that is just closing can pass for a leak once.
                Some(_) if !is_suspected => is_suspected = true,
                Some(leak) => watch.leak = Some(leak),
            }
        }
        std::future::pending().await
    }

    async fn have_their_processes(&self) -> bool {
        for struck in &self.0 {
            if struck.has_its_process().await != Some(true) {
                return false;
            }
        }
        true
    }

    /// Undoes an injection in the containers that are no longer members, since they may run on. If that fails,
    /// their hosts do so when the lease expires.
    pub(super) async fn release_former(&self, cx: &FaultContext, injection: &str) {
        for struck in self.0.iter().filter(|struck| struck.is_replaced(cx)) {
            let mut names = struck.remote.ask(ListFaults).await.unwrap_or_default();
            names.retain(|name| name == injection || name.starts_with(&format!("{injection}-")));
            for name in names.into_iter().rev() {
                let _ = struck.remote.ask(FaultRequest::Undo { name }).await;
            }
        }
    }
}

impl Struck {
    fn is_replaced(&self, cx: &FaultContext) -> bool {
        placement(cx, &self.member).is_some_and(|now| now.container != self.placement.container)
    }

    async fn change(&self, cx: &FaultContext) -> Option<&'static str> {
        if self.is_replaced(cx) {
            return Some("was replaced");
        }
        let now = placement(cx, &self.member)?;
        let has_same_network = now.generation == self.placement.generation
            && now.addresses == self.placement.addresses;
        if self.needs_network && !has_same_network {
            return Some("lost its network namespace");
        }
        (self.needs_process && !self.has_its_process().await?).then_some("lost its process")
    }

    /// Returns whether the main process still runs, or `None` if that is not known.
    async fn has_its_process(&self) -> Option<bool> {
        let main = self.process?;
        Some(self.remote.ask(ListMemberProcesses).await.ok()?.contains(&main))
    }
}
