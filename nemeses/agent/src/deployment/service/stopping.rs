//! Stopping a service, gracefully or with SIGKILL.

use std::fmt;
use std::fs;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::Service;
use super::status::ExitStatus;
use crate::command::run_shell;
use crate::deployment::id::ServiceId;
use crate::session::Session;
use crate::sys::procfs::status_field;
use crate::{Process, Request, Result};

/// The time in which processes must be gone after SIGKILL.
const KILL_TIME: Duration = Duration::from_secs(10);
/// The time limit of the stop command at a teardown.
const SHUTDOWN_TIME: Duration = Duration::from_secs(10);
/// The time in which an exit is recorded after its process has gone.
const RECORDING_TIME: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The way in which a service ended when it was asked to stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Termination {
    /// Whether its `stop` command succeeded, if that was run.
    pub command_succeeded: Option<bool>,
    /// Whether any of its processes got SIGTERM.
    pub signalled: bool,
    /// The grace period, if processes were left after it and got SIGKILL.
    pub killed_after: Option<Duration>,
    /// The exit status of the main process, if it could be seen.
    pub status: Option<ExitStatus>,
}

impl Termination {
    /// The usual time that a service gets to stop, which is also the default of Kubernetes.
    pub const GRACE_PERIOD: Duration = Duration::from_secs(30);
}

/// Describes the stop as a predicate: `stopped on SIGTERM`.
impl fmt::Display for Termination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = match (self.command_succeeded, self.signalled) {
            (None, false) if self.killed_after.is_none() => return f.write_str("was not running"),
            (None, _) => "SIGTERM",
            (Some(true), _) => "its stop command",
            (Some(false), true) => "SIGTERM, after its stop command failed",
            (Some(false), false) => "its stop command, which failed",
        };
        if let Some(grace) = self.killed_after {
            return write!(f, "needed SIGKILL: it did not stop within {grace:?} of {request}");
        }
        match self.status {
            Some(ExitStatus::Code(0) | ExitStatus::Signal(15)) | None => {
                write!(f, "stopped on {request}")
            }
            Some(status) => write!(f, "ended with {status} on {request}"),
        }
    }
}

/// Asks a service to stop, with its stop command or else SIGTERM, and waits until it has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Terminate {
    /// The service.
    pub service: ServiceId,
    /// The time after which whatever is left is killed.
    pub grace: Duration,
}

impl Request for Terminate {
    type Reply = Termination;

    fn time_limit(&self) -> Duration {
        self.grace + 2 * Termination::GRACE_PERIOD
    }

    fn is_idempotent(&self) -> bool {
        false
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Termination> {
        let Some(service) = Service::load(&self.service) else { return Ok(Termination::default()) };
        service.terminate(session, self.grace)
    }
}

impl Service {
    pub(in crate::deployment) fn kill(&self) -> Result<()> {
        self.suppress_restart()?;
        let _lock = self.lock()?;
        self.kill_members()
    }

    /// Kills all processes. The lock must be held.
    pub(super) fn kill_members(&self) -> Result<()> {
        let start = Instant::now();
        loop {
            let members = self.processes()?;
            if members.is_empty() {
                return Ok(());
            }
            if start.elapsed() > KILL_TIME {
                let pids = Vec::from_iter(members.iter().map(|process| process.pid));
                return Err(
                    self.error("kill", format!("it still has processes after SIGKILL: {pids:?}"))
                );
            }
            members.iter().try_for_each(|process| process.signal_alone(Signal::SIGKILL))?;
            sleep((start.elapsed() / 2).clamp(Duration::from_millis(2), POLL_INTERVAL));
        }
    }

    pub(in crate::deployment) fn shut_down(&self) -> Result<()> {
        if self.is_attached() {
            return Ok(());
        }
        if let Some(script) = &self.spec.stop
            && self.is_running()?
        {
            self.run_stop_command(None, script, SHUTDOWN_TIME);
        }
        self.kill()
    }

    /// Runs the stop command with its output in the log, and returns whether it succeeded.
    fn run_stop_command(&self, session: Option<&Session>, script: &str, limit: Duration) -> bool {
        let prepare = |command: &mut Command| {
            command.stdin(Stdio::null()).stdout(self.log()?).stderr(self.log()?);
            Ok(())
        };
        match run_shell(session, script, limit, prepare).ok().flatten().map(ExitStatus::from_shell)
        {
            // The end of a container takes the command with it.
            Some(ExitStatus::Signal(9)) => self.spec.is_container,
            status => status == Some(ExitStatus::Code(0)),
        }
    }

    fn terminate(&self, session: &Session, grace: Duration) -> Result<Termination> {
        self.suppress_restart()?;
        let mut termination = Termination::default();
        if !self.is_running()? {
            return Ok(termination);
        }
        let deadline = Instant::now() + grace;
        let earlier_exits = self.exits().len();
        let main = self.locate()?.main;
        termination.command_succeeded = match (&self.spec.stop, self.stop_signal()) {
            (Some(script), _) => Some(self.run_stop_command(Some(session), script, grace)),
            (None, Some(signal)) => Some(main.is_some_and(|main| main.send_number(signal))),
            (None, None) => None,
        };
        let mut asked =
            Vec::from_iter(main.filter(|_| termination.command_succeeded == Some(true)));
        while let members @ [_, ..] = &self.processes()?[..] {
            if Instant::now() >= deadline {
                self.kill()?;
                return Ok(Termination { killed_after: Some(grace), ..termination });
            }
            for process in stop_targets(members, main) {
                if !asked.contains(&process) {
                    asked.push(process);
                    termination.signalled |= process.send_number(libc::SIGTERM);
                }
            }
            sleep(POLL_INTERVAL);
        }
        if self.spec.is_container {
            return Ok(termination);
        }
        // The exit is recorded a moment after the process has gone, and must precede the next start.
        let deadline = Instant::now() + RECORDING_TIME;
        while termination.status.is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL);
            self.export_log()?;
            termination.status =
                self.exits().into_iter().skip(earlier_exits).next_back().map(|exit| exit.status);
        }
        Ok(termination)
    }

    /// Returns the number of the `STOPSIGNAL` of the service's image, unless that is the usual one.
    fn stop_signal(&self) -> Option<i32> {
        let name = match self.container() {
            Some(container) => super::container::stop_signal(&container)?,
            None => fs::read_to_string(self.spec.image.as_ref()?.join("stop-signal")).ok()?,
        };
        if let Some(offset) = name.strip_prefix("RTMIN") {
            return Some(libc::SIGRTMIN() + offset.parse().unwrap_or(0));
        }
        name.parse().ok().or_else(|| Some(format!("SIG{name}").parse::<Signal>().ok()? as i32))
    }
}

/// Selects the processes that a graceful stop should signal now: the main one, which may stop the others
/// in its own way, and once it has gone, those that have no parent in the service.
fn stop_targets(members: &[Process], main: Option<Process>) -> Vec<Process> {
    if let Some(main) = main.filter(|main| members.contains(main)) {
        return vec![main];
    }
    let has_parent = |process: &Process| {
        let parent = status_field(process.pid, "PPid").and_then(|pid| pid.parse().ok());
        members.iter().any(|member| Some(member.pid) == parent)
    };
    members.iter().copied().filter(|process| !has_parent(process)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_that_was_not_graceful_says_so() {
        let idle = Termination::default();
        let signalled = Termination { signalled: true, ..idle };
        let signal = |number| Some(ExitStatus::Signal(number));
        for (termination, expected) in [
            (idle, "was not running"),
            (Termination { status: signal(15), ..signalled }, "stopped on SIGTERM"),
            (
                Termination { command_succeeded: Some(true), status: signal(11), ..idle },
                "ended with SIGSEGV on its stop command",
            ),
            (
                Termination { command_succeeded: Some(false), ..signalled },
                "stopped on SIGTERM, after its stop command failed",
            ),
            (
                Termination { killed_after: Some(Termination::GRACE_PERIOD), ..signalled },
                "needed SIGKILL: it did not stop within 30s of SIGTERM",
            ),
        ] {
            assert_eq!(termination.to_string(), expected);
        }
    }
}
