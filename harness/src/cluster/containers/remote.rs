//! The way to a member: through the agent of whichever host it is on.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::AgentError;
use deposed_agent::member::{ContainerId, Member};
use deposed_core::{
    Call, Cluster, Machine, MachineControl, MachineError, Node, Placement, Remote, RemoteError,
    System, SystemError,
};
use serde_json::value::RawValue;
use tokio::time::timeout;

use super::tracker::Tracker;

/// One container on one host.
pub(super) struct ContainerRemote {
    node: Node,
    host: Arc<dyn Remote>,
    container: ContainerId,
}

impl ContainerRemote {
    pub(super) fn new(node: Node, placement: &Placement, hosts: &Cluster) -> Self {
        Self {
            node,
            host: host_of(placement, hosts).clone(),
            container: placement.container.clone(),
        }
    }
}

pub(super) fn host_of<'a>(placement: &Placement, hosts: &'a Cluster) -> &'a Arc<dyn Remote> {
    hosts.remote(&placement.host).expect("a placement names a host of the inventory")
}

#[async_trait]
impl Remote for ContainerRemote {
    fn node(&self) -> &Node {
        &self.node
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        let member = Member { name: self.node.name.to_string(), container: self.container.clone() };
        let mut reply = self.host.send(Call { member: Some(member), ..call }).await;
        if let Err(RemoteError::Failed { node, .. } | RemoteError::Deadline { node, .. }) =
            &mut reply
        {
            *node = self.node.name.to_string();
        }
        reply
    }

    fn disconnect(&self) {
        self.host.disconnect();
    }
}

/// A member. Its service is registered on each host before the first request goes there.
#[derive(Clone)]
pub(super) struct MemberRemote {
    node: Node,
    hosts: Cluster,
    tracker: Arc<Tracker>,
    system: Arc<dyn System>,
    may_power_off: bool,
    /// The placement with which it stays, instead of following the member.
    pinned: Option<Placement>,
    /// The hosts that know its service.
    registered: Arc<tokio::sync::Mutex<BTreeSet<String>>>,
    /// Its placement when its host was last powered off. It may move meanwhile.
    outage: Arc<Mutex<Option<Placement>>>,
}

impl MemberRemote {
    pub(super) fn new(
        node: Node,
        hosts: Cluster,
        tracker: Arc<Tracker>,
        system: Arc<dyn System>,
        may_power_off: bool,
    ) -> Self {
        let (pinned, registered, outage) = Default::default();
        Self { node, hosts, tracker, system, may_power_off, pinned, registered, outage }
    }

    fn placement(&self) -> Option<Placement> {
        self.pinned.clone().or_else(|| self.tracker.placement(&self.node.name))
    }

    pub(super) fn pin(&self) -> Option<Self> {
        Some(Self { pinned: Some(self.placement()?), ..self.clone() })
    }

    /// Returns its container, once that one's host knows the service.
    async fn locate(&self) -> Result<Arc<dyn Remote>, RemoteError> {
        let placement = self.placement().ok_or_else(|| self.failure("it has not been seen yet"))?;
        let container: Arc<dyn Remote> =
            Arc::new(ContainerRemote::new(self.node.clone(), &placement, &self.hosts));
        let mut registered = Arc::clone(&self.registered).lock_owned().await;
        if registered.contains(&placement.host) {
            return Ok(container);
        }
        let system = Arc::clone(&self.system);
        // In a task, so that a caller who gives up leaves no request behind that races with the next attempt.
        let registration = tokio::spawn(async move {
            system.prepare_nodes(&Cluster::new(vec![Arc::clone(&container)])).await?;
            registered.insert(placement.host);
            Ok(container)
        });
        registration.await.map_err(|panic| self.failure(panic))?.map_err(|error| match error {
            SystemError::Remote(error) => error,
            other => self.failure(other),
        })
    }

    fn failure(&self, reason: impl std::fmt::Display) -> RemoteError {
        let error = AgentError::new("attach to its container", reason);
        RemoteError::Failed { node: self.node.name.to_string(), error }
    }

    fn outage(&self) -> MutexGuard<'_, Option<Placement>> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns its placement, if its host may be powered off. That must hit no other member.
    fn alone_on_host(&self) -> Option<Placement> {
        let own = self.placement().filter(|_| self.may_power_off)?;
        let placements = self.tracker.placements.borrow();
        let mut others = placements.iter().filter(|(name, _)| ***name != *self.node.name);
        others.all(|(_, other)| other.host != own.host).then_some(own)
    }

    fn control(&self) -> Result<&dyn MachineControl, MachineError> {
        let placement = self.outage().clone().or_else(|| self.alone_on_host());
        let control = placement.and_then(|own| host_of(&own, &self.hosts).machine_control());
        control.ok_or_else(|| MachineError {
            node: self.node.name.to_string(),
            action: "control",
            reason: "its host has another member, or no power switch".into(),
        })
    }
}

#[async_trait]
impl Remote for MemberRemote {
    fn node(&self) -> &Node {
        &self.node
    }

    fn machine_control(&self) -> Option<&dyn MachineControl> {
        self.control().is_ok().then_some(self as &dyn MachineControl)
    }

    async fn send(&self, call: Call) -> Result<Box<RawValue>, RemoteError> {
        let located = timeout(call.time_limit, self.locate()).await;
        located.map_err(|_| self.failure("its new host does not answer"))??.send(call).await
    }

    fn disconnect(&self) {
        if let Some(placement) = self.placement() {
            host_of(&placement, &self.hosts).disconnect();
        }
    }
}

#[async_trait]
impl MachineControl for MemberRemote {
    async fn power_off(&self, ttl: Duration, _: String) -> Result<(), MachineError> {
        *self.outage() = self.alone_on_host();
        // It is for the orchestrator to start the member again.
        self.control()?.power_off(ttl, String::new()).await
    }

    async fn renew(&self, ttl: Duration) -> Result<(), MachineError> {
        self.control()?.renew(ttl).await
    }

    async fn look(&self) -> Result<Machine, MachineError> {
        self.control()?.look().await
    }

    async fn release(&self) -> Result<(), MachineError> {
        self.control()?.release().await
    }

    fn boot_timeout(&self) -> Duration {
        self.control().map_or(Duration::ZERO, MachineControl::boot_timeout)
    }
}
