//! The faults in which a store's orchestrator takes part.

mod cordon;
mod pause;
mod pods;

use deposed_core::OrchestratorKind;
use deposed_history::Disturbance;
use deposed_history::disturbance::{ControlPlane, Links, Processes};

pub use self::cordon::cordon_removal;
use self::pods::Action;
use crate::kind::{Built, FaultArgs, NemesisKind};
use crate::network::isolation::{self, Sides};
use crate::network::latency::{self, Manager};

pub(crate) fn kinds() -> Vec<NemesisKind> {
    let cut = |name, about, sides| {
        kind(name, about, Need::Kubernetes, move |args| isolation::build(sides, args))
    };
    let need =
        |manager| if manager == Manager::Operator { Need::Operator } else { Need::Kubernetes };
    let pause = |name, about, manager| {
        kind(name, about, need(manager), move |args| Ok(pause::build(manager, args))).on_cluster()
    };
    let slow = |name, about, manager| {
        let kind = kind(name, about, need(manager), move |args| latency::build(manager, args));
        kind.on_cluster().with_options(&latency::OPTIONS)
    };
    // The orchestrator cannot finish these while a host or a member does not answer.
    let replace = |name, about, need, action: Action| NemesisKind {
        instantaneous: action != Action::Drain,
        commands: action.commands(),
        ..kind(name, about, need, move |args| pods::build(action, args)).alone().destructive()
    };
    vec![
        cut("api-partition", "cut members off from the API server", Sides::MemberAndApi)
            .causing(ControlPlane::CutOff),
        cut(
            "host-api-partition",
            "cut the hosts of members off from the API server",
            Sides::HostAndApi,
        )
        .causing(ControlPlane::HostCutOff),
        cut(
            "host-partition",
            "cut the hosts of members off from the rest of the cluster",
            Sides::HostAndRest,
        )
        .causing(Disturbance { links: Links::Cut, ..ControlPlane::HostCutOff.into() }),
        pause("pause-api", "stop the API server with SIGSTOP", Manager::ApiServer)
            .causing(ControlPlane::ApiServerPaused),
        slow("slow-api", "delay the packets to the API server", Manager::ApiServer)
            .causing(ControlPlane::ApiServerSlow),
        pause("pause-operator", "stop the store's operator with SIGSTOP", Manager::Operator)
            .causing(ControlPlane::OperatorPaused),
        slow("slow-operator", "delay the packets to the store's operator", Manager::Operator)
            .causing(ControlPlane::OperatorSlow),
        replace("delete-pod", "delete the pods of members", Need::Kubernetes, Action::Delete)
            .causing(Processes::Restarted),
        replace(
            "drain",
            "cordon a host, and evict the members on it",
            Need::Kubernetes,
            Action::Drain,
        )
        .causing(Processes::TakenDown),
        replace(
            "rolling-update",
            "have the orchestrator replace every member",
            Need::Update,
            Action::Update,
        )
        .on_cluster()
        .causing(Processes::Restarted),
    ]
}

/// The part of `[containers]` without which a fault makes no sense.
#[derive(Clone, Copy)]
enum Need {
    Kubernetes,
    Operator,
    /// Kubernetes, or the command `update`.
    Update,
}

fn kind(
    name: &str,
    about: &str,
    need: Need,
    build: impl Fn(&FaultArgs<'_>) -> Built + Send + Sync + 'static,
) -> NemesisKind {
    let mut kind = NemesisKind::new(name, about, move |args| {
        let Some(containers) = &args.system.info().containers else {
            return Err("this fault needs a description with [containers]".into());
        };
        let is_kubernetes = containers.orchestrator == OrchestratorKind::Kubernetes;
        let obstacle = match need {
            _ if !args.spec.services.is_empty() => "this fault cannot target a service or port",
            Need::Kubernetes if !is_kubernetes => "the orchestrator is not Kubernetes",
            Need::Operator if containers.operator.is_none() => "[containers] names no `operator`",
            Need::Update if !is_kubernetes && containers.update.is_none() => {
                "[containers] has no `update`"
            }
            _ => return build(args),
        };
        Err(obstacle.into())
    });
    kind.abilities.needs_orchestrator = true;
    kind
}
