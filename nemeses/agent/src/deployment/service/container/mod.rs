//! Control of a member's container, which its orchestrator starts.

mod engine;
pub(crate) mod hold;
pub(super) mod log;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use self::engine::Engine;
use super::{ReadyState, Service};
use crate::member::{Container, ContainerId};
use crate::session::Session;
use crate::sys::files;
use crate::{Process, Request, Result, StateDir, claim};

/// Lists the processes of the member's container, the main one first. It needs no registered service.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListMemberProcesses;

impl Request for ListMemberProcesses {
    type Reply = Vec<Process>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<Process>> {
        Ok(Container::current().as_ref().map(processes).unwrap_or_default())
    }
}

/// Lists the processes, unless they are [held](hold) at their start.
pub(super) fn processes(container: &Container) -> Vec<Process> {
    let processes = container.processes();
    let is_held = processes.first().is_some_and(|main| hold::applies_to(container, *main));
    if is_held { Vec::new() } else { processes }
}

/// Lets the container run. A kubelet starts it in its own time.
pub(super) fn start(container: &Container) -> Result<()> {
    hold::end(container)?;
    Engine::of(container).map_or(Ok(()), |engine| engine.start())
}

/// Returns the name or number of the signal that an engine would stop the container with, unless it is SIGTERM.
pub(super) fn stop_signal(container: &Container) -> Option<String> {
    let details = Engine::of(container)?.inspect().ok()?;
    let signal = details["Config"].get("StopSignal")?.to_string();
    let signal = signal.trim_matches('"').trim_start_matches("SIG");
    (!matches!(signal, "TERM" | "15")).then(|| signal.into())
}

/// Returns the state of a container that has no process.
pub(super) fn absence(container: &Container) -> ReadyState {
    if container.main().is_some() {
        return ReadyState::AwaitsOrchestrator { starts: None };
    }
    if let Some(engine) = Engine::of(container) {
        return engine.absence();
    }
    let number = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<u64>().ok();
    let restarts = pod_logs(container.id()).iter().filter_map(number).max();
    ReadyState::AwaitsOrchestrator { starts: Some(restarts.map_or(0, |count| count + 1)) }
}

/// Lists the logs of a pod's container: `N.log` for the start after N restarts, and its rotated parts.
fn pod_logs(id: &ContainerId) -> Vec<PathBuf> {
    let ContainerId::Pod { namespace, name, uid, container } = id else { return Vec::new() };
    files::entries(format!("/var/log/pods/{namespace}_{name}_{uid}/{container}").as_ref())
}

/// Returns the reasons why faults would miss the container or destroy it, each with its remedy.
pub(in crate::deployment) fn check(container: &Container) -> Vec<String> {
    let mut problems = Vec::new();
    if container.main().is_none() {
        problems.push(
            "its host has no process of its container: check that it stays running, that cluster.toml leads \
             to the machine that runs it, and that its runtime is no sandbox such as gVisor or Kata"
                .into(),
        );
    }
    match Engine::of(container) {
        Some(engine) => problems.extend(engine.check().err()),
        None if pod_logs(container.id()).is_empty() => problems.push(
            "its host has no log of it in /var/log/pods: link that to the kubelet's `podLogsDir`"
                .into(),
        ),
        None => {}
    }
    problems
}

impl Service {
    /// Returns the real path of the data directory in the container, if faults may damage its contents: the user
    /// allows it, or the directory is no older than the run.
    pub(super) fn data_in(&self, container: &Container, data: &Path) -> Result<PathBuf> {
        let record = self.record_file("data");
        if let Some(real) = files::read_json(&record).filter(|_| container.main().is_none()) {
            return Ok(real);
        }
        let refuse = |reason| self.error("use the data of", format!("{} {reason}", data.display()));
        let found = container.with_files(|| Ok((data.canonicalize()?, data.metadata()?)));
        let (real, found) = found.map_err(|error| refuse(format!("cannot be read: {error}")))?;
        let began = claim::run_began(&StateDir::of(container)?.host());
        let is_new = found.created().ok().zip(began).is_some_and(|(born, began)| born >= began);
        if !is_new && !self.spec.allows_data_loss {
            let reason =
                "was not created in this run: pass --allow-data-loss to let faults damage it";
            return Err(refuse(reason.into()));
        }
        let _lock = self.lock()?;
        files::save(&record, &real).map(|()| real)
    }
}
