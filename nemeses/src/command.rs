//! Faults that a system defines with its own inject, verify and heal commands.

use async_trait::async_trait;
use deposed_agent::Observation;
use deposed_core::{Command, CustomFault, FaultError, InputError, Remote, Service, Steps};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;
use serde_json::{Value, json};

use crate::Result;
use crate::evidence::{ensure, eventually, observed};
use crate::kind::{Abilities, FaultArgs, NemesisKind};
use crate::node_fault::{FaultScope, NodeFault, TargetNode, adapt};

pub(crate) fn kind(fault: &CustomFault) -> NemesisKind {
    let definition = fault.clone();
    // Only of an operation, or of a known effect, is it known that the store must survive it together
    // with other faults.
    let is_known = fault.operation.is_some() && fault.is_instantaneous() || fault.effect.is_some();
    let disturbance: Disturbance = match fault.effect {
        Some(effect) => effect.into(),
        None if !fault.disruptive => Processes::Operated.into(),
        None if fault.is_instantaneous() => Processes::Restarted.into(),
        None => Processes::TakenDown.into(),
    };
    NemesisKind {
        disturbance,
        abilities: Abilities { needs_healthy_cluster: !is_known, ..Abilities::default() },
        destroys_data: fault.destructive,
        instantaneous: fault.is_instantaneous(),
        ..NemesisKind::new(&fault.name, &fault.about, move |args| {
            let mut spec = args.spec.clone();
            spec.target = spec.target.or_else(|| definition.target.clone());
            adapt(CommandFault(definition.clone()), &FaultArgs { spec: &spec, ..*args })
        })
    }
}

/// Performs an [instantaneous](CustomFault::is_instantaneous) fault on a node, outside any run, and
/// returns its evidence.
///
/// # Errors
/// If the fault is not defined for the node, its `inject` fails, or its `verify` does not succeed in time.
pub async fn perform_action(fault: &CustomFault, remote: &dyn Remote) -> Result<String> {
    let node = &remote.node().name;
    let undefined = || FaultError::NoTarget(format!("it is not defined for {node}"));
    let scripts = fault.scripts.get(&**node).ok_or_else(undefined)?;
    let commands = CommandFault(fault.clone());
    commands.run(remote, "inject", &scripts.inject).await?;
    Ok(eventually(fault.timeout, || commands.run(remote, "verify", &scripts.verify)).await?.summary)
}

struct CommandFault(CustomFault);

#[derive(Default)]
struct Progress {
    /// The evidence of an instantaneous fault, which cannot be observed again later.
    verified: Option<Observation>,
    /// Whether the fault has had its time to take effect.
    waited: bool,
    heal_succeeded: bool,
}

impl CommandFault {
    /// Runs one of the commands. Its last line of output is the evidence.
    async fn run(&self, remote: &dyn Remote, step: &str, script: &str) -> Result<Observation> {
        // Errors quote a script's first line, and the user's may contain a secret.
        let script = format!("# {step} {}\n{script}", self.0.name);
        let output = remote.exec(Command::new(script).deadline(self.0.timeout)).await?;
        let last_line = |bytes| {
            String::from_utf8_lossy(bytes)
                .trim()
                .lines()
                .last()
                .map(|line| deposed_core::excerpt(line, 300))
        };
        ensure!(
            output.success(),
            "the {step} command exited with {}: {}",
            output.status,
            last_line(&output.stderr).or(last_line(&output.stdout)).unwrap_or_default()
        );
        let summary =
            last_line(&output.stdout).unwrap_or_else(|| format!("the {step} command succeeded"));
        Ok(observed(summary, json!({})))
    }
}

#[async_trait]
impl NodeFault for CommandFault {
    type State = Progress;
    const SCOPE: FaultScope = FaultScope::Node;

    fn applies_to(&self, node: &str, _: &Service) -> Result<(), InputError> {
        self.0
            .scripts
            .get(node)
            .map(drop)
            .ok_or_else(|| "the system does not define this fault".into())
    }

    fn undo_steps(&self, node: &str, _: &[Service], _: &Value) -> Option<Steps> {
        Some(Steps::script(self.0.scripts.get(node)?.heal.as_ref()?, self.0.timeout))
    }

    async fn inject(&self, node: &TargetNode, _: &mut Progress) -> Result<()> {
        self.run(&*node.remote, "inject", &self.0.scripts[&node.name].inject).await.map(drop)
    }

    async fn verify(&self, node: &TargetNode, progress: &mut Progress) -> Result<Observation> {
        let check = || self.run(&*node.remote, "verify", &self.0.scripts[&node.name].verify);
        match &progress.verified {
            Some(observation) if self.0.is_instantaneous() => Ok(observation.clone()),
            _ if std::mem::replace(&mut progress.waited, true) => check().await,
            _ => Ok(progress.verified.insert(eventually(self.0.timeout, check).await?).clone()),
        }
    }

    async fn heal(&self, node: &TargetNode, progress: &mut Progress) -> Result<Observation> {
        let scripts = &self.0.scripts[&node.name];
        if let Some(heal) = scripts.heal.as_ref().filter(|_| !progress.heal_succeeded) {
            self.run(&*node.remote, "heal", heal).await?;
            progress.heal_succeeded = true;
        }
        match (&scripts.verify_healed, &scripts.heal) {
            (Some(script), _) => {
                eventually(self.0.timeout, || self.run(&*node.remote, "verify_healed", script))
                    .await
            }
            (None, Some(_)) => Ok(observed("the heal command succeeded", json!({}))),
            (None, None) => Ok(observed("nothing to undo", json!({}))),
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::{DeclaredEffect, FaultFamily};

    use super::*;

    #[test]
    fn a_fault_that_declares_its_effect_is_treated_like_the_built_in_one() {
        let declared = |effect| kind(&CustomFault { effect, ..CustomFault::default() });
        let freeze = declared(Some(DeclaredEffect::Pause));
        let unknown = declared(None);
        assert_eq!(
            (freeze.family(), freeze.abilities.needs_healthy_cluster),
            (FaultFamily::Pause, false)
        );
        assert!(freeze.disturbance.is_absence());
        assert_eq!(
            (unknown.family(), unknown.abilities.needs_healthy_cluster),
            (FaultFamily::Operation, true)
        );
    }
}
