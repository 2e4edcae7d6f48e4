//! The `node-freeze` and `power-off` faults, which stop a whole machine, sshd and agent included.
//!
//! Such a node cannot heal itself, so both faults need a [`MachineControl`] outside it.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{Command, FaultError, FaultFamily, Hold, MachineControl, Remote};
use serde_json::json;
use tokio::task::JoinSet;

use crate::Result;
use crate::evidence::{ensure, eventually, observed};
use crate::kind::{Exclusion, NemesisKind, Usage};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt};

/// The time after which a node that has not answered over SSH counts as down.
const SSH_TIMEOUT: Duration = Duration::from_millis(1500);
/// The same in a lab, where the state of the node's processes is the stronger evidence.
const LAB_SSH_TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) fn kinds() -> Vec<NemesisKind> {
    let kind = |name, about, hold| NemesisKind {
        exclusion: Exclusion::Machines,
        is_outage: true,
        ..NemesisKind::new(name, about, move |args| adapt(MachineFault(hold), args, args.argument))
    };
    vec![
        kind("node-freeze", "suspend whole machines", Hold::Frozen)
            .used_as(FaultFamily::Pause, Usage::Alone),
        kind("power-off", "power machines off, losing unsynced writes, then boot them", Hold::Off)
            .used_as(FaultFamily::PowerLoss, Usage::Alone)
            .destructive(),
    ]
}

struct MachineFault(Hold);

/// A signal, such as the alarm of `timeout`, wakes a frozen process in the kernel. That is one context
/// switch, although it runs none of its own code.
const SIGNALS_MAX: u64 = 2;

#[derive(Default)]
struct Outage {
    /// The task that renews the hold. Dropping it lets the hold expire.
    renewal: JoinSet<()>,
    /// Context switches by host pid when the machine was first found frozen.
    switches: Option<BTreeMap<u32, u64>>,
}

fn control(remote: &dyn Remote) -> Result<&dyn MachineControl> {
    remote.machine_control().ok_or_else(|| {
        FaultError::Unsupported(
            "no machine control; use a lab, or configure power commands in cluster.toml".into(),
        )
    })
}

#[async_trait]
impl NodeFault for MachineFault {
    type State = Outage;
    const SCOPE: FaultScope = FaultScope::Node;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        let checked = control(&*node.remote)?.check(self.0).await;
        checked.map_err(|error| FaultError::Unsupported(error.to_string()))
    }

    async fn inject(&self, node: &TargetNode, outage: &mut Outage) -> Result<()> {
        let (remote, lease) = (node.remote.clone(), node.agent.lease);
        let on_boot = (self.0 == Hold::Off).then(|| node.start_script());
        control(&*remote)?.hold(self.0, lease, on_boot).await?;
        outage.renewal.spawn(async move {
            while let Some(machine) = remote.machine_control() {
                tokio::time::sleep(lease / 5).await;
                // Verification notices a hold that has expired.
                let _ = machine.renew(lease).await;
            }
        });
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, outage: &mut Outage) -> Result<Observation> {
        let is_lab = self.0 == Hold::Frozen || control(&*node.remote)?.look().await?.loss.is_some();
        let patience = if is_lab { LAB_SSH_TIMEOUT } else { SSH_TIMEOUT };
        let answer = node.remote.run(Command::new(":").deadline(patience).idempotent()).await;
        ensure!(answer.is_err(), "SSH still answers");
        let machine = control(&*node.remote)?.look().await?;
        ensure!(machine.held == Some(self.0), "the machine was released early");
        let count = machine.processes.len();
        if self.0 == Hold::Frozen {
            ensure!(count > 0, "the machine has no processes");
            let before = outage.switches.get_or_insert_with(|| machine.processes.clone());
            for (pid, switches) in &machine.processes {
                let is_still = before.get(pid).is_some_and(|it| *switches <= it + SIGNALS_MAX);
                ensure!(is_still, "host pid {pid} ran during the freeze");
            }
            return Ok(observed(
                format!("{count} processes frozen, no answer over SSH"),
                json!({ "processes": count }),
            ));
        }
        ensure!(count == 0, "host pids {:?} are still alive", machine.processes.keys());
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

    async fn heal(&self, node: &TargetNode, outage: &mut Outage) -> Result<Observation> {
        outage.renewal.abort_all();
        let machine = control(&*node.remote)?;
        machine.release().await?;
        // This proves that SSH works, and replaces a lease that expired or was lost in the reboot.
        node.agent.renew().await?;
        if let Some(frozen) = &outage.switches {
            eventually(Duration::from_secs(5), || async {
                for (pid, switches) in machine.look().await?.processes {
                    ensure!(frozen.get(&pid) != Some(&switches), "host pid {pid} is still frozen");
                }
                Ok(())
            })
            .await?;
        }
        let state = if self.0 == Hold::Off { "booted" } else { "resumed" };
        Ok(observed(format!("{state}, SSH answers"), json!({})))
    }
}
