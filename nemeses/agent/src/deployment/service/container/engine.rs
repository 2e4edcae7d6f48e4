//! The command of Docker or Podman on the host. The agent has to start a container without the controller.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::Result;
use crate::deployment::{ExitStatus, ReadyState};
use crate::member::{Container, ContainerId, OrchestratorKind, in_host_network};
use crate::sys::tool::{Tool, find_program};

/// The time that an engine gets to notice that a container has ended.
const NOTICE_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The engine of one container.
pub(super) struct Engine<'a> {
    container: &'a Container,
    pub(super) program: PathBuf,
    pub(super) id: &'a str,
}

fn has_ended(details: &Value) -> bool {
    matches!(details["State"]["Status"].as_str(), Some("exited" | "stopped"))
}

impl<'a> Engine<'a> {
    /// Returns `None` for a pod.
    pub(super) fn of(container: &'a Container) -> Option<Self> {
        let ContainerId::Engine { kind, id } = container.id() else { return None };
        let name = if *kind == OrchestratorKind::Podman { "podman" } else { "docker" };
        Some(Self { container, program: find_program(name).unwrap_or_else(|| name.into()), id })
    }

    /// Podman starts a container as its own descendant. That must inherit neither the member's former network
    /// nor the watchdog's protection from the OOM killer.
    fn run(&self, verb: &str, operand: &str) -> Result<String> {
        let script = r#"echo 0 2>/dev/null >/proc/self/oom_score_adj; exec "$0" container "$@""#;
        let arguments = ["-c", script, &self.program.to_string_lossy(), verb, operand];
        in_host_network(|| Tool::new("sh").args(arguments).run())
            .map_err(|error| self.container.error(verb, error.reason))
    }

    pub(super) fn inspect(&self) -> Result<Value> {
        let parsed = serde_json::from_str(&self.run("inspect", self.id)?);
        parsed
            .map(|[details]: [Value; 1]| details)
            .map_err(|error| self.container.error("inspect", error))
    }

    pub(super) fn check(&self) -> std::result::Result<(), String> {
        let details = self.inspect().map_err(|error| {
            let program = self.program.display();
            format!(
                "{error}; on its host, root's `{program}` must reach its engine without options"
            )
        })?;
        if details["HostConfig"]["AutoRemove"] == true {
            return Err("a kill would delete its container: start that without --rm".into());
        }
        Ok(())
    }

    /// Returns whether the engine answers, and does not list the container.
    fn is_removed(&self) -> bool {
        let Ok(short_ids) = self.run("ls", "-aq") else { return false };
        !short_ids.split_whitespace().any(|short| self.id.starts_with(short))
    }

    /// Starts the container, unless it runs, its restart policy is at work, or it has been removed.
    pub(super) fn start(&self) -> Result<()> {
        let deadline = Instant::now() + NOTICE_TIME;
        let mut outcome = Ok(());
        while self.container.main().is_none() {
            match self.inspect() {
                Ok(details) if details["State"]["Restarting"] == true => break,
                Ok(details) if has_ended(&details) => match self.run("start", self.id) {
                    Ok(_) => break,
                    Err(error) => outcome = Err(error),
                },
                Ok(_) => {}
                Err(_) if self.is_removed() => break,
                Err(error) => outcome = Err(error),
            }
            if Instant::now() > deadline {
                return outcome;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns the state of the container when it has no process.
    pub(super) fn absence(&self) -> ReadyState {
        let details = self.inspect().unwrap_or_default();
        let code = details["State"]["ExitCode"].as_u64();
        let is_restarted = match details["HostConfig"]["RestartPolicy"]["Name"].as_str() {
            None | Some("" | "no") => false,
            Some("on-failure") => code != Some(0),
            Some(_) => true,
        };
        if has_ended(&details) && !is_restarted {
            return ReadyState::Exited(code.map(|code| ExitStatus::from_shell(code as u8)));
        }
        ReadyState::AwaitsOrchestrator { starts: details["RestartCount"].as_u64() }
    }
}
