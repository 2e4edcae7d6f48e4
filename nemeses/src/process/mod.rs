//! Process faults. Each acts on all processes of the targeted services, however they were forked.

mod kill;
pub(crate) mod pause;
mod status;
mod stop;
mod supervisor;
pub(crate) mod trace;
mod upgrade;

use deposed_history::UPGRADE_FAULT;
use deposed_history::disturbance::Processes;

use crate::kind::{Exclusion, NemesisKind as Kind, Usage};
use crate::node_fault::adapt;

pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new("kill", "kill the store with SIGKILL, then restart it", |args| {
            match args.trigger {
                Some(trigger) => adapt(trace::Triggered::kill(trigger, args), args, args.argument),
                None => adapt(kill::Kill, args, args.argument),
            }
        })
        .causing(Processes::Stopped)
        .used_as(Usage::AnyNodes)
        .taking_trigger(),
        Kind::new("stop", "stop the store gracefully, then restart it", |args| {
            adapt(stop::GracefulStop::new(args), args, args.argument)
        })
        .causing(Processes::Stopped),
        Kind {
            instantaneous: true,
            ..Kind::new(
                UPGRADE_FAULT,
                "restart each node in turn on the build of --upgrade-to",
                upgrade::build,
            )
            .with_options(&upgrade::OPTIONS)
            .causing(Processes::Upgraded)
            .used_as(Usage::Series)
        },
        Kind::new("pause", "stop the store with SIGSTOP", |args| {
            adapt(pause::Pause, args, args.argument)
        })
        .causing(Processes::Paused)
        .used_as(Usage::AnyNodes),
        Kind::new("hold", "stop one thread of the store at a file operation", trace::hold)
            .causing(Processes::Held)
            .used_as(Usage::AtCrashPoints)
            .taking_trigger()
            .excluding(Exclusion::Tracer),
        Kind::new("trace", "list the store's crash points, for use in triggers", |args| {
            adapt(trace::List, args, args.argument)
        })
        .used_as(Usage::NoFault)
        .excluding(Exclusion::Tracer),
        Kind::new(
            "supervisor",
            "kill or pause only the store's supervisor process",
            supervisor::build,
        )
        .with_options(&supervisor::OPTIONS)
        .causing(Processes::Unsupervised),
    ]
}
