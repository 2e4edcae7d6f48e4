//! Machine control through a lab's control socket.

use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Machine, MachineControl, MachineError};
use deposed_lab::control::{Action, ControlClient};

use crate::cluster::inventory::NodeSpec;

/// An asynchronous adapter for the lab's blocking client.
#[derive(Debug, Clone)]
pub(super) struct LabControl {
    node: String,
    client: ControlClient,
}

impl LabControl {
    /// Returns `None` unless the node belongs to a lab.
    pub(super) fn of(spec: &NodeSpec) -> Option<Self> {
        let node = spec.node.name.to_string();
        let client = ControlClient::new(spec.lab_socket.as_ref()?, &*node);
        Some(Self { node, client })
    }

    /// Performs `request`, which errors describe as `action`.
    async fn ask(&self, action: &'static str, request: Action) -> Result<Machine, MachineError> {
        let client = self.client.clone();
        let failed = |reason: String| MachineError { node: self.node.clone(), action, reason };
        match tokio::task::spawn_blocking(move || client.request(request)).await {
            Ok(result) => result.map_err(|error| failed(error.to_string())),
            Err(panic) => Err(failed(panic.to_string())),
        }
    }
}

#[async_trait]
impl MachineControl for LabControl {
    async fn power_off(&self, ttl: Duration, start: String) -> Result<(), MachineError> {
        self.ask("power off", Action::PowerOff(ttl, start)).await.map(drop)
    }

    async fn renew(&self, ttl: Duration) -> Result<(), MachineError> {
        self.ask("renew the outage of", Action::Renew(ttl)).await.map(drop)
    }

    async fn look(&self) -> Result<Machine, MachineError> {
        self.ask("inspect", Action::Status).await
    }

    async fn release(&self) -> Result<(), MachineError> {
        self.ask("release", Action::Release).await.map(drop)
    }
}
