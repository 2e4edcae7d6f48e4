//! The warden of a lab, who holds a node's machine from outside of it.

use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Hold, Loss, Machine, MachineControl, MachineError};
use deposed_lab::control::ControlClient;
use deposed_lab::{LabError, MachineStatus, chain};

use crate::cluster::inventory::NodeSpec;

/// The warden of one node of a lab.
#[derive(Debug, Clone)]
pub struct LabControl {
    node: String,
    line: ControlClient,
}

impl LabControl {
    /// Of a node, if its inventory names one. Touches nothing.
    pub fn of(spec: &NodeSpec) -> Option<Self> {
        let node = spec.node.name.to_string();
        let line = ControlClient::new(spec.lab_socket.as_ref()?, &*node);
        Some(Self { node, line })
    }

    /// Asks on a thread that may block.
    async fn ask<T: Send + 'static>(
        &self,
        action: &'static str,
        question: impl FnOnce(&ControlClient) -> Result<T, LabError> + Send + 'static,
    ) -> Result<T, MachineError> {
        let line = self.line.clone();
        let answer = tokio::task::spawn_blocking(move || question(&line)).await;
        let failed = |reason: String| MachineError { node: self.node.clone(), action, reason };
        match answer {
            Ok(answer) => answer.map_err(|error| failed(chain(&error))),
            Err(panic) => Err(failed(panic.to_string())),
        }
    }
}

#[async_trait]
impl MachineControl for LabControl {
    async fn check(&self, how: Hold) -> Result<(), MachineError> {
        self.ask(action(how), move |line| line.check(of_lab(how))).await
    }

    async fn hold(
        &self,
        how: Hold,
        ttl: Duration,
        start: Option<String>,
    ) -> Result<(), MachineError> {
        self.ask(action(how), move |line| line.hold(of_lab(how), ttl, start)).await
    }

    async fn renew(&self, ttl: Duration) -> Result<(), MachineError> {
        self.ask("go on to hold", move |line| line.renew(ttl)).await
    }

    async fn look(&self) -> Result<Machine, MachineError> {
        let MachineStatus { held, processes, loss } =
            self.ask("look at", ControlClient::status).await?;
        let held = held.map(|how| match how {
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
        self.ask("release", ControlClient::release).await
    }
}

const fn action(how: Hold) -> &'static str {
    match how {
        Hold::Frozen => "freeze",
        Hold::Off => "cut the power of",
    }
}

const fn of_lab(how: Hold) -> deposed_lab::Hold {
    match how {
        Hold::Frozen => deposed_lab::Hold::Frozen,
        Hold::Off => deposed_lab::Hold::Off,
    }
}
