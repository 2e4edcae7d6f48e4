//! Machine control through a lab's control socket.

use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Hold, Loss, Machine, MachineControl, MachineError};
use deposed_lab::control::ControlClient;
use deposed_lab::{LabError, MachineStatus, chain};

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

    async fn blocking<T: Send + 'static>(
        &self,
        action: &'static str,
        call: impl FnOnce(&ControlClient) -> Result<T, LabError> + Send + 'static,
    ) -> Result<T, MachineError> {
        let client = self.client.clone();
        let result = tokio::task::spawn_blocking(move || call(&client)).await;
        let failed = |reason: String| MachineError { node: self.node.clone(), action, reason };
        match result {
            Ok(result) => result.map_err(|error| failed(chain(&error))),
            Err(panic) => Err(failed(panic.to_string())),
        }
    }
}

#[async_trait]
impl MachineControl for LabControl {
    async fn check(&self, kind: Hold) -> Result<(), MachineError> {
        self.blocking(action(kind), move |client| client.check(of_lab(kind))).await
    }

    async fn hold(
        &self,
        kind: Hold,
        ttl: Duration,
        start: Option<String>,
    ) -> Result<(), MachineError> {
        self.blocking(action(kind), move |client| client.hold(of_lab(kind), ttl, start)).await
    }

    async fn renew(&self, ttl: Duration) -> Result<(), MachineError> {
        self.blocking("renew the outage of", move |client| client.renew(ttl)).await
    }

    async fn look(&self) -> Result<Machine, MachineError> {
        let MachineStatus { held, processes, loss } =
            self.blocking("inspect", ControlClient::status).await?;
        let held = held.map(|kind| match kind {
            deposed_lab::Hold::Frozen => Hold::Frozen,
            deposed_lab::Hold::Off => Hold::Off,
        });
        let loss = loss.map(|deposed_lab::Loss { synced, unsynced, lost }| Loss {
            synced,
            unsynced,
            lost,
        });
        Ok(Machine { held, processes, loss })
    }

    async fn release(&self) -> Result<(), MachineError> {
        self.blocking("release", ControlClient::release).await
    }
}

const fn action(kind: Hold) -> &'static str {
    match kind {
        Hold::Frozen => "freeze",
        Hold::Off => "power off",
    }
}

const fn of_lab(kind: Hold) -> deposed_lab::Hold {
    match kind {
        Hold::Frozen => deposed_lab::Hold::Frozen,
        Hold::Off => deposed_lab::Hold::Off,
    }
}
