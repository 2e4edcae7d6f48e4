//! The `suspend` fault: a pause that the store's monotonic clock does not count.
//!
//! That is what a program sees when its machine sleeps. Say that a leader has a lease of 2 s, and is
//! suspended for 5 s. After a mere `pause` its clock tells it that the lease is over. After this fault,
//! it believes that no time has passed, and acts as the leader beside its successor.

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_agent::clock::ClockChange;
use deposed_history::Disturbance;
use deposed_history::disturbance::{Clock, Processes};

use crate::Result;
use crate::kind::{Built, FaultArgs, NemesisKind};
use crate::node_fault::{NodeFault, TargetNode, adapt};
use crate::process::pause::Pause;
use crate::process::status::await_rest;
use crate::process::trace::check_tracing;
use crate::syntax::{Keyword, option_index};

const OPTIONS: [Keyword; 1] = [("boot-clock", "stop the boot clock too, as some hypervisors do")];

pub(super) fn kind() -> NemesisKind {
    NemesisKind::new("suspend", "pause the store, and stop its monotonic clock meanwhile", build)
        .with_options(&OPTIONS)
        .causing(Disturbance { clock: Clock::Stopped, ..Processes::Paused.into() })
        .tracing()
}

fn build(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    option.map(|word| option_index(word, &OPTIONS)).transpose()?;
    adapt(Suspend(ClockChange::Standstill { stops_boot_clock: option.is_some() }), args)
}

struct Suspend(ClockChange);

#[async_trait]
impl NodeFault for Suspend {
    type State = <Pause as NodeFault>::State;
    const HITS_AUXILIARY: bool = true;

    async fn check(&self, node: &TargetNode) -> Result<()> {
        check_tracing(node).await
    }

    /// The timekeepers hold all that the pause does not: clients, and whatever starts meanwhile.
    async fn inject(&self, node: &TargetNode, pause: &mut Self::State) -> Result<()> {
        node.take_over_clocks().await?;
        Pause.inject(node, pause).await?;
        node.change_clocks(&self.0).await?;
        await_rest(node).await
    }

    async fn verify(&self, node: &TargetNode, pause: &mut Self::State) -> Result<Observation> {
        let clocks = node.observe_clocks().await?;
        Ok(both(Pause.verify(node, pause).await?, clocks))
    }

    async fn heal(&self, node: &TargetNode, pause: &mut Self::State) -> Result<Observation> {
        let clocks = node.heal_clocks().await?;
        Ok(both(Pause.heal(node, pause).await?, clocks))
    }
}

fn both(mut pause: Observation, clocks: Observation) -> Observation {
    pause.summary += &format!(", {}", clocks.summary);
    pause.figures["clocks"] = clocks.figures;
    pause
}
