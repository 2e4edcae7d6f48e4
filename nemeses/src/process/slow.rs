//! The `slow` fault, which alternates SIGSTOP and SIGCONT so that the store runs 10% of the time.

use async_trait::async_trait;
use deposed_agent::{Observation, Spec, Stop};
use deposed_core::Service;
use serde_json::json;

use super::status::statuses;
use crate::Result;
use crate::evidence::{ensure, observed};
use crate::network::sockets::require_ss;
use crate::node_fault::{NodeFault, TargetNode};

const SAMPLES: usize = 20;

/// Proven if the main process is stopped in most samples but still gets scheduled.
pub(super) struct Slow;

/// Counts the samples, spread over several periods, in which the main process is stopped.
async fn stopped_samples(node: &TargetNode) -> Result<usize> {
    let pid = node.processes()[0].pid;
    let script = format!(
        "for _ in $(seq {SAMPLES}); do grep -s '^State:.T' /proc/{pid}/status; sleep 0.017; done"
    );
    Ok(node.sh(script).await?.lines().count())
}

#[async_trait]
impl NodeFault for Slow {
    type State = ();

    fn disables_node(&self) -> bool {
        false
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        require_ss(&*node.remote).await
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        let targets =
            Stop { processes: node.processes(), list: Some(node.script(Service::list_script)) };
        node.apply(Spec::Slow(deposed_agent::Slow { targets, run_ms: 10, stop_ms: 90 })).await
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let before = statuses(node).await?;
        let stopped = stopped_samples(node).await?;
        let after = statuses(node).await?;
        ensure!(stopped >= SAMPLES / 2, "stopped in only {stopped} of {SAMPLES} samples");
        let ran = after
            .iter()
            .any(|(pid, now)| before.get(pid).is_none_or(|then| then.switches != now.switches));
        ensure!(ran, "the store does not run at all");
        node.ensure_ports_belong_to(&Vec::from_iter(after.into_keys())).await?;
        node.observe().await?;
        Ok(observed(
            format!("stopped in {stopped} of {SAMPLES} samples"),
            json!({ "stopped": stopped, "samples": SAMPLES }),
        ))
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let observation = node.undo().await?;
        let stopped = stopped_samples(node).await?;
        ensure!(stopped == 0, "still stopped in {stopped} of {SAMPLES} samples");
        Ok(observation)
    }
}
