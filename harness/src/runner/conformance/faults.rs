//! The injection of one fault without an executor.

use std::collections::BTreeSet;

use deposed_core::{ClusterView, Effect, Evidence, FaultContext, FaultError};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;
use deposed_nemeses::{Nemeses, SharedState};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::runner::deployment::Deployment;

/// The attempts, of about 15 s each, to bring a removed node back.
const HEAL_ATTEMPTS: usize = 3;

/// A way to take nodes away.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    Kill,
    Pause,
}

impl Absence {
    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
        }
    }

    pub(super) fn effect(self) -> Disturbance {
        match self {
            Self::Kill => Processes::Stopped.into(),
            Self::Pause => Processes::Paused.into(),
        }
    }
}

/// The evidence of a fault that was proven, and of its healing.
pub(super) struct Proven {
    pub(super) injection: Evidence,
    pub(super) healing: Evidence,
}

pub(super) fn context(Deployment { cluster, system }: &Deployment) -> FaultContext {
    let cluster = cluster.clone();
    let system = system.clone();
    FaultContext { cluster, system, own_clocks: BTreeSet::new(), has_clients_on_nodes: false }
}

/// Injects a fault, makes an observation while it lasts, and heals it. Fails unless both steps are proven.
pub(super) async fn under_fault<T>(
    spec: &str,
    deployment: &Deployment,
    observation: impl Future<Output = T>,
) -> Result<(T, Proven), FaultError> {
    let cx = &context(deployment);
    let spec = spec.parse().expect("a fault without a trigger always parses");
    let mut fault = Nemeses::builtin().prepare(&spec, cx, &SharedState::default()).await?;
    // After its baseline, a wipe expects clients to have changed the store's files.
    if spec.kind != "wipe" {
        fault.baseline(cx).await?;
    }
    let nodes = cx.node_names();
    let name = "doctor";
    let view = ClusterView { available: nodes.clone(), nodes, ..ClusterView::default() };
    let choice = &fault.choose(&view, &mut ChaCha8Rng::seed_from_u64(0))?;
    let injection = match fault.inject(cx, choice, name).await {
        Ok(()) => fault.verify(cx, choice, name).await,
        Err(error) => Err(error),
    };
    let is_proven = injection.as_ref().is_ok_and(|evidence| evidence.effect == Effect::Proven);
    let seen = if is_proven { Some(observation.await) } else { None };
    let mut healing = fault.heal(cx, choice, name).await;
    for _ in 1..HEAL_ATTEMPTS {
        if healing.as_ref().is_ok_and(|evidence| evidence.effect != Effect::Proven) {
            healing = fault.heal(cx, choice, name).await;
        }
    }
    let injection = injection?;
    let healing = healing?;
    match seen.filter(|_| healing.effect == Effect::Proven) {
        Some(seen) => Ok((seen, Proven { injection, healing })),
        None => Err(FaultError::Contradicted(format!(
            "{}; then {}",
            injection.summary, healing.summary
        ))),
    }
}
