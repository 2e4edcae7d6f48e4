//! A power loss with a trigger: a kill at a crash point, and then the cut.
//!
//! A dead store syncs nothing, and all that deposed itself syncs on that disk is written before the
//! trigger is armed. So the disk loses what the store had not synced at the crash point, except for
//! what the kernel happens to write back in the few milliseconds until the cut.

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::Trigger;
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use super::power_loss::{Loss, power_cut};
use crate::Result;
use crate::evidence::ensure;
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt};
use crate::process::trace::{Triggered, Undone, has_seen_data_file};

pub(super) fn build(loss: Loss, trigger: &Trigger, args: &FaultArgs<'_>) -> Built {
    adapt(TriggeredPowerLoss { kill: Triggered::kill(trigger, args), loss }, args)
}

/// Proven if both the kill and the cut are.
struct TriggeredPowerLoss {
    kill: Triggered,
    loss: Loss,
}

#[derive(Default)]
struct State {
    kill: Undone,
    is_cut: bool,
}

fn cut_name(node: &TargetNode) -> String {
    format!("{}-cut", node.injection)
}

#[async_trait]
impl NodeFault for TriggeredPowerLoss {
    type State = State;
    const SCOPE: FaultScope = FaultScope::Disk;
    const SHOWS_USE_OF_DATA: bool = true;
    const TRACES: bool = true;

    fn draw(&self, _: &[String], rng: &mut ChaCha8Rng) -> Value {
        self.loss.draw(rng)
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        self.kill.check(node).await?;
        node.agent.check(power_cut(node, None)).await
    }

    async fn inject(&self, node: &TargetNode, state: &mut State) -> Result<()> {
        // The undo of the kill starts the store, if the trigger has fired.
        node.agent.apply(&cut_name(node), power_cut(node, None)).await?;
        self.kill.inject(node, &mut state.kill).await
    }

    async fn has_fired(&self, node: &TargetNode, state: &mut State) -> Result<bool> {
        let has_fired = self.kill.has_fired(node, &mut state.kill).await?;
        // Once the kill has been undone, the store is running again.
        if has_fired && !state.is_cut && state.kill.is_none() {
            node.agent.fire(&cut_name(node)).await?;
            state.is_cut = true;
        }
        Ok(has_fired)
    }

    async fn verify(&self, node: &TargetNode, state: &mut State) -> Result<Observation> {
        let mut observation = self.kill.verify(node, &mut state.kill).await?;
        self.has_fired(node, state).await?;
        ensure!(state.is_cut, "{}, but too late to cut the power", observation.summary);
        ensure!(
            !node.processes().is_empty() || has_seen_data_file(node, &mut state.kill).await?,
            "the store was not seen to use {}",
            node.data
        );
        observation.summary += &format!(", {}", node.agent.verify(&cut_name(node)).await?.summary);
        Ok(observation)
    }

    fn figures_if_skipped(&self, state: &State) -> Option<Value> {
        self.kill.figures_if_skipped(&state.kill)
    }

    async fn heal(&self, node: &TargetNode, state: &mut State) -> Result<Observation> {
        node.agent.undo(&cut_name(node)).await?;
        self.kill.heal(node, &mut state.kill).await
    }
}
