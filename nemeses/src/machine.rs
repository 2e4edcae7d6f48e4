//! The `power-off` fault, which stops a whole machine, sshd and agent included.
//!
//! Such a node cannot heal itself, so the fault needs a [`MachineControl`] outside it.

use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_agent::host::ReadClock;
use deposed_core::{FaultError, MachineControl, Remote};
use deposed_history::Disturbance;
use deposed_history::disturbance::{Disk, Processes};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Result;
use crate::evidence::{ensure, observed};
use crate::kind::NemesisKind;
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt};

/// The time after which a node that has not answered over SSH counts as down.
const SSH_TIMEOUT: Duration = Duration::from_millis(1500);
/// The same in a lab, where the state of the node's processes is the stronger evidence.
const LAB_SSH_TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) fn kind() -> NemesisKind {
    let about = "power machines off, losing unsynced writes, then boot them";
    power_off("power-off", about, true)
}

/// Returns the same outage, as a store asks for it. Other faults may still need the services down when
/// the machine boots, so they are not started with it.
pub(crate) fn fence() -> NemesisKind {
    power_off("fence", "the store powers a node off", false)
}

fn power_off(name: &str, about: &str, starts_services: bool) -> NemesisKind {
    NemesisKind::new(name, about, move |args| adapt(PowerOff { starts_services }, args))
        .causing(Disturbance { processes: Processes::PoweredOff, ..Disk::LosesUnsynced.into() })
        .alone()
        .destructive()
}

struct PowerOff {
    /// Whether a lab starts the services when the machine boots.
    starts_services: bool,
}

pub(crate) fn control(remote: &dyn Remote) -> Result<&dyn MachineControl> {
    remote.machine_control().ok_or_else(|| {
        FaultError::Unsupported(
            "no machine control; use a lab, or configure power commands in cluster.toml".into(),
        )
    })
}

#[async_trait]
impl NodeFault for PowerOff {
    /// The task that renews the outage. Dropping it lets the outage expire.
    type State = JoinSet<()>;
    const SCOPE: FaultScope = FaultScope::Node;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        let machine = control(&*node.remote)?.look().await;
        machine.map(drop).map_err(|error| FaultError::Unsupported(error.to_string()))
    }

    async fn inject(&self, node: &TargetNode, renewal: &mut Self::State) -> Result<()> {
        let remote = node.remote.clone();
        let lease = node.agent.lease;
        let to_start = node.services.iter().filter(|_| self.starts_services);
        // The lab's init runs this, as that of a host would run its units.
        let start = to_start.map(|target| target.service.shell_command("start") + "\n").collect();
        control(&*remote)?.power_off(lease, start).await?;
        renewal.spawn(async move {
            while let Some(machine) = remote.machine_control() {
                tokio::time::sleep(lease / 5).await;
                // Verification notices an outage that has expired.
                let _ = machine.renew(lease).await;
            }
        });
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, _: &mut Self::State) -> Result<Observation> {
        let is_lab = control(&*node.remote)?.look().await?.loss.is_some();
        let patience = if is_lab { LAB_SSH_TIMEOUT } else { SSH_TIMEOUT };
        let answer = timeout(patience, node.remote.ask(ReadClock)).await;
        ensure!(!matches!(answer, Ok(Ok(_))), "SSH still answers");
        let machine = control(&*node.remote)?.look().await?;
        ensure!(machine.is_off, "the machine was released early");
        ensure!(machine.processes.is_empty(), "host pids {:?} are still alive", machine.processes);
        // Only a lab can inspect the disk. Power commands verify the boot id when they heal.
        let Some(loss) = machine.loss else {
            return Ok(observed("off, no answer over SSH", json!({})));
        };
        ensure!(loss.synced, "a synced file was lost");
        ensure!(loss.lost > 0, "an unsynced file survived");
        let summary = format!(
            "off, {} of {} unsynced bytes lost, no answer over SSH",
            loss.lost, loss.unsynced
        );
        Ok(observed(summary, json!(loss)))
    }

    async fn heal(&self, node: &TargetNode, renewal: &mut Self::State) -> Result<Observation> {
        renewal.abort_all();
        control(&*node.remote)?.release().await?;
        // This proves that SSH works, and replaces the lease that was lost in the reboot.
        node.agent.renew().await?;
        Ok(observed("booted, SSH answers", json!({})))
    }
}
