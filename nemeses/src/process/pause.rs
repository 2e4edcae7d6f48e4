//! The `pause` fault, which stops the store with SIGSTOP.
//!
//! It is proven if every process is stopped, those processes own the service's ports, and the
//! kernel counted no context switch between the first and the last verification.

use std::collections::BTreeMap;

use async_trait::async_trait;
use deposed_agent::{Observation, Spec, Stop};
use serde_json::json;

use super::status::{Status, ensure_resumed, statuses};
use crate::Result;
use crate::evidence::{SETTLE_TIME, ensure, eventually, observed};
use crate::node_fault::{NodeFault, TargetNode};

pub(crate) struct Pause;

#[async_trait]
impl NodeFault for Pause {
    /// The statuses when all processes were first found stopped.
    type State = Option<BTreeMap<u32, Status>>;

    async fn inject(&self, node: &TargetNode, _: &mut Self::State) -> Result<()> {
        node.apply(Spec::Stop(Stop { processes: node.processes(), services: node.service_ids() }))
            .await
    }

    async fn verify(&self, node: &TargetNode, first: &mut Self::State) -> Result<Observation> {
        let all_stopped = || async {
            let now = statuses(node).await?;
            for (pid, status) in &now {
                ensure!(status.stopped, "pid {pid} is not stopped");
            }
            Ok(now)
        };
        let now = eventually(SETTLE_TIME, all_stopped).await?;
        node.observe().await?;
        node.ensure_ports_belong_to(&Vec::from_iter(now.keys().copied())).await?;
        // A process that was killed meanwhile never ran again.
        for (pid, before) in first.iter().flatten() {
            ensure!(
                now.get(pid).is_none_or(|now| now.switches == before.switches),
                "pid {pid} ran during the pause"
            );
        }
        let pids = Vec::from_iter(first.get_or_insert(now).keys());
        ensure!(!pids.is_empty(), "the store has no process left");
        Ok(observed(
            format!("{} stopped (state T)", processes(pids.len())),
            json!({ "pids": pids }),
        ))
    }

    async fn heal(&self, node: &TargetNode, first: &mut Self::State) -> Result<Observation> {
        node.undo().await?;
        let now = ensure_resumed(node).await?;
        let exited = first.iter().flatten().filter(|(pid, _)| !now.contains_key(pid)).count();
        let mut summary = format!("{} running", processes(now.len()));
        summary.extend((exited > 0).then(|| format!(", {exited} exited since the pause began")));
        Ok(observed(summary, json!({ "running": now.len(), "exited": exited })))
    }
}

fn processes(count: usize) -> String {
    format!("{count} process{}", if count == 1 { "" } else { "es" })
}
