//! Process faults. Each acts on all processes of the targeted services, however they were forked.

mod kill;
pub(crate) mod pause;
pub(crate) mod status;
mod stop;
mod supervisor;
pub(crate) mod trace;
mod upgrade;

use deposed_history::disturbance::Processes;
use deposed_history::{PointCall, UPGRADE_FAULT};

use crate::kind::{Abilities, NemesisKind as Kind};
use crate::node_fault::adapt;

pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new("kill", "kill the store with SIGKILL, then restart it", |args| {
            match &args.spec.trigger {
                Some(trigger) => adapt(trace::Triggered::kill(trigger, args), args),
                None => adapt(kill::Kill, args),
            }
        })
        .causing(Processes::Stopped)
        .on_any_nodes()
        .taking_trigger(),
        Kind {
            abilities: Abilities { takes_grace: true, ..Abilities::default() },
            ..Kind::new("stop", "stop the store gracefully, then restart it", |args| {
                adapt(stop::GracefulStop::new(args)?, args)
            })
            .with_options(&stop::OPTIONS)
            .causing(Processes::Stopped)
        },
        Kind {
            instantaneous: true,
            ..Kind::new(
                UPGRADE_FAULT,
                "restart each node in turn on the build of --upgrade-to",
                upgrade::build,
            )
            .with_options(&upgrade::OPTIONS)
            .causing(Processes::Upgraded)
        },
        Kind::new("pause", "stop the store with SIGSTOP", |args| adapt(pause::Pause, args))
            .causing(Processes::Paused)
            .on_any_nodes(),
        Kind::new("hold", "stop one thread of the store at a file operation", trace::hold)
            .causing(Processes::Held)
            .only_at(&PointCall::ALL),
        Kind {
            abilities: Abilities { traces: true, only_observes: true, ..Abilities::default() },
            ..Kind::new("trace", "list the store's crash points, for use in triggers", |args| {
                adapt(trace::List, args)
            })
        },
        Kind::new(
            "supervisor",
            "kill or pause only the store's supervisor process",
            supervisor::build,
        )
        .with_options(&supervisor::OPTIONS)
        .causing(Processes::Unsupervised),
    ]
}
