//! Lists of things to do to services, which the controller can ask for and a fault's undo can keep.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::id::{DeploymentId, ServiceId};
use super::service::{Service, launch};
use crate::command::run_shell;
use crate::member::Container;
use crate::session::Session;
use crate::{AgentError, Process, Request, Result, StateDir};

/// Steps that are taken in order, up to the first that fails. Each can be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Steps(pub Vec<Step>);

/// One of [`Steps`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Acts on a service. Before its setup and after its teardown this does nothing, so that a late undo
    /// succeeds without bringing it back.
    Service(ServiceId, ServiceAction),
    /// Runs a shell command of the user's, such as the one that heals a fault of their own.
    Script {
        /// The command.
        script: String,
        /// The time after which it is killed, and has failed.
        within: Duration,
    },
}

/// Something to do to a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceAction {
    /// Makes its first start, unless that has been made.
    Bootstrap,
    /// Starts it unless it is running. If its data directory is empty, it gets the files that the setup
    /// put there, and is started with its command for rejoining.
    Start,
    /// The same, but never fails. A store that does not start is a finding, and must not fail an undo.
    TryStart,
    /// Sends SIGKILL to all its processes, and waits until they are gone.
    Kill,
    /// Runs its stop command, and kills what remains. A systemd unit or a container is left running.
    ShutDown,
    /// Keeps it down after its next exit, whatever systemd or an orchestrator would do, until it is started again.
    SuppressRestart,
    /// Fails unless it has a process.
    EnsureRunning,
    /// Empties its data directory, durably. It must not be running.
    Wipe,
    /// Makes the present contents of a file those that return after a wipe, if the setup put it into
    /// the data directory.
    UpdateSeed(PathBuf),
    /// Says whether a start is to repeat the first one.
    RepeatFirstStart(bool),
}

impl Steps {
    /// Returns the same action for each of some services.
    pub fn for_each(services: impl IntoIterator<Item = ServiceId>, action: &ServiceAction) -> Self {
        Self(services.into_iter().map(|service| Step::Service(service, action.clone())).collect())
    }

    /// Returns the one step of running a shell command for at most some time.
    pub fn script(script: impl Into<String>, within: Duration) -> Self {
        Self(vec![Step::Script { script: script.into(), within }])
    }

    pub(crate) fn run(&self) -> Result<()> {
        self.0.iter().try_for_each(Step::run)
    }
}

impl Request for Steps {
    type Reply = ();

    fn time_limit(&self) -> Duration {
        let limit = |step: &Step| match step {
            Step::Service(..) => crate::request::TIME_LIMIT,
            Step::Script { within, .. } => *within,
        };
        self.0.iter().map(limit).sum::<Duration>().max(crate::request::TIME_LIMIT)
    }

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<()> {
        self.run()
    }
}

impl Step {
    fn run(&self) -> Result<()> {
        match self {
            Self::Service(id, action) => match Service::load(id) {
                Some(service) => action.apply(&service),
                None if *action == ServiceAction::EnsureRunning => Err(not_running(id)),
                None => Ok(()),
            },
            Self::Script { script, within } => run_script(script, *within),
        }
    }
}

impl ServiceAction {
    fn apply(&self, service: &Service) -> Result<()> {
        match self {
            Self::Bootstrap => service.bootstrap(),
            Self::Start => service.start(),
            Self::TryStart => service.start().or(Ok(())),
            Self::Kill => service.kill(),
            Self::ShutDown => service.shut_down(),
            Self::SuppressRestart => service.suppress_restart(),
            Self::EnsureRunning if service.is_running()? => Ok(()),
            Self::EnsureRunning => Err(not_running(&service.id)),
            Self::Wipe => service.wipe(),
            Self::UpdateSeed(path) => service.update_seed(path),
            Self::RepeatFirstStart(is_first) => service.repeat_first_start(*is_first),
        }
    }
}

fn not_running(service: &ServiceId) -> AgentError {
    AgentError::new(format!("find {}", service.name), "it is not running")
}

fn run_script(script: &str, within: Duration) -> Result<()> {
    // Nothing is left to heal in a container that is gone.
    if Container::current().is_some_and(|container| !container.has_network()) {
        return Ok(());
    }
    // A daemon that it starts must not inherit the watchdog's protection from the OOM killer.
    let script = format!("echo 0 >/proc/self/oom_score_adj 2>/dev/null\n{script}");
    let quiet = |command: &mut std::process::Command| {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(())
    };
    let reason = match run_shell(None, &script, within, quiet) {
        Ok(Some(0)) => return Ok(()),
        Ok(Some(status)) => format!("it exited with {status}"),
        Ok(None) => format!("it did not end within {within:?}"),
        Err(error) => error.to_string(),
    };
    Err(AgentError::new("run a command", reason))
}

/// Lists the processes of some services, each service's main process first.
pub(crate) fn processes_of(services: &[ServiceId]) -> Result<Vec<Process>> {
    let mut processes = Vec::new();
    for service in services.iter().filter_map(Service::load) {
        processes.extend(service.processes()?);
    }
    Ok(processes)
}

/// Runs the subcommand `service SYSTEM NODE NAME ACTION`, by which a description's commands control
/// services. The actions are `start`, `stop`, `running`, `wipe`, and `list`, which prints
/// `PID START_TICKS` for each process. The others are internal to a start (`launch.rs`).
///
/// # Errors
/// If the action is unknown or fails.
pub fn service_command(state: &StateDir, arguments: &[&str]) -> Result<()> {
    let usage =
        || AgentError::new("control a service", "expected start, stop, running, list or wipe");
    let [system, node, name, action @ ..] = arguments else { return Err(usage()) };
    let id = DeploymentId::new(system, node).service(name);
    let unknown = || AgentError::new(format!("control {name}"), "the node has no such service");
    let service = Service::load(&id).ok_or_else(unknown)?;
    match action {
        ["start"] => service.start(),
        ["stop"] => service.kill(),
        ["running"] => ServiceAction::EnsureRunning.apply(&service),
        ["wipe"] => service.wipe(),
        ["list"] => service.processes()?.iter().try_for_each(|Process { pid, start_ticks }| {
            writeln!(std::io::stdout(), "{pid} {start_ticks}")
                .map_err(|error| AgentError::new("print", error))
        }),
        [launch::PARENT, start] => launch::act_as_parent(&service, start),
        [launch::MAIN, start] => Err(launch::become_main(state, &service, start)),
        _ => Err(usage()),
    }
}
