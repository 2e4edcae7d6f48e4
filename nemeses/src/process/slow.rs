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

/// The most samples that are taken while the fault is active. They span several periods.
const SAMPLES: usize = 20;
/// The samples after it was healed, which span more than one period.
const HEALED_SAMPLES: usize = 7;

/// Proven if the main process is stopped in most samples but still gets scheduled.
pub(super) struct Slow;

/// Takes up to `most` samples of the main process, until it was stopped in half of [`SAMPLES`].
/// Returns the number in which it was stopped, and the number taken.
async fn sample(node: &TargetNode, most: usize) -> Result<(usize, usize)> {
    let pid = node.processes()[0].pid;
    let script = format!(
        r#"taken=0 stopped=0
        while [ $((taken += 1)) -le {most} ] && [ $stopped -lt {enough} ]; do
            stat=; read -r stat </proc/{pid}/stat
            case ${{stat##*) }} in T*) echo T && stopped=$((stopped + 1)) ;; *) echo - ;; esac
            sleep 0.017
        done"#,
        enough = SAMPLES / 2
    );
    let output = node.sh(script).await?;
    Ok((output.matches('T').count(), output.lines().count()))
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
        let (stopped, taken) = sample(node, SAMPLES).await?;
        let after = statuses(node).await?;
        ensure!(stopped >= SAMPLES / 2, "stopped in only {stopped} of {taken} samples");
        let ran = after
            .iter()
            .any(|(pid, now)| before.get(pid).is_none_or(|then| then.switches != now.switches));
        ensure!(ran, "the store does not run at all");
        node.ensure_ports_belong_to(&Vec::from_iter(after.into_keys())).await?;
        node.observe().await?;
        Ok(observed(
            format!("stopped in {stopped} of {taken} samples"),
            json!({ "stopped": stopped, "samples": taken }),
        ))
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let observation = node.undo().await?;
        let (stopped, taken) = sample(node, HEALED_SAMPLES).await?;
        ensure!(stopped == 0, "still stopped in {stopped} of {taken} samples");
        Ok(observation)
    }
}
