//! The `supervisor` fault, which kills or pauses a service's main process but not its children.

use async_trait::async_trait;
use deposed_agent::{Observation, Spec, SupervisorAction};
use deposed_core::{InputError, Service, ServiceAction};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::status::{ensure_resumed, statuses};
use crate::Result;
use crate::evidence::ensure;
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{NodeFault, TargetNode, adapt};
use crate::syntax::{Keyword, option_index};

pub(super) const OPTIONS: [Keyword; 2] = [("kill", "send SIGKILL"), ("stop", "send SIGSTOP")];
const ACTIONS: [SupervisorAction; 2] = [SupervisorAction::Kill, SupervisorAction::Stop];

pub(super) fn build(args: &FaultArgs<'_>) -> Built {
    let option = args.option();
    let index = option.map(|word| option_index(word, &OPTIONS)).transpose()?;
    let mut action = index.map(|index| ACTIONS[index]);
    if args.system.info().containers.is_some()
        && *action.get_or_insert(SupervisorAction::Stop) == SupervisorAction::Kill
    {
        return Err(
            "a container ends with its main process; use `kill` or `supervisor:stop`".into()
        );
    }
    adapt(Supervisor(action), args)
}

struct Supervisor(Option<SupervisorAction>);

#[async_trait]
impl NodeFault for Supervisor {
    type State = ();

    fn applies_to(&self, _: &str, service: &Service) -> Result<(), InputError> {
        service.supervised.then_some(()).ok_or_else(|| "no service has `supervised = true`".into())
    }

    fn draw(&self, _: &[String], rng: &mut ChaCha8Rng) -> Value {
        json!({ "action": self.0.unwrap_or(ACTIONS[rng.random_range(0..ACTIONS.len())]) })
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<()> {
        let action = node.parameter("action")?;
        for (name, target) in node.running_services() {
            let spec = deposed_agent::Supervisor {
                process: target.processes[0],
                children: target.processes[1..].to_vec(),
                action,
                stop: target.service.steps(&ServiceAction::Kill),
                start: target.service.steps(&ServiceAction::TryStart),
            };
            node.agent.apply(&name, Spec::Supervisor(spec)).await?;
        }
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        for (pid, status) in statuses(node).await? {
            if node.running_services().iter().any(|(_, target)| target.processes[0].pid == pid) {
                ensure!(status.stopped, "the supervisor (pid {pid}) is running");
            } else {
                ensure!(!status.stopped, "the supervised pid {pid} is stopped too");
            }
        }
        node.observe_services().await
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation> {
        let observation = node.undo_services().await?;
        ensure_resumed(node).await?;
        Ok(observation)
    }
}
