//! Waiting until a service is ready.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{ExitStatus, Service};
use crate::command::{RunScript, ScriptEnd};
use crate::deployment::id::ServiceId;
use crate::member::Container;
use crate::session::Session;
use crate::sys::process::has_root;
use crate::sys::sockets::{self, ServicePort};
use crate::{Request, Result};

/// The least and the greatest pause between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The pause as a multiple of the time that a check takes, so that checks leave the CPU to the service.
const PAUSE_FACTOR: u32 = 8;
/// The time limit of a command that checks.
const COMMAND_TIME: Duration = Duration::from_secs(10);

/// Repeats a check until it passes, the service has exited, or the time is up.
#[derive(Debug, Serialize, Deserialize)]
pub struct AwaitReady {
    /// The service.
    pub service: ServiceId,
    /// The check.
    pub check: ReadyCheck,
    /// The time after which no further check begins.
    pub within: Duration,
}

/// The condition that a ready service must meet, besides having a process.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadyCheck {
    /// Nothing.
    Running,
    /// A socket listens on this port.
    Port(ServicePort),
    /// This shell command succeeds.
    Command(String),
}

/// The result of the last check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadyState {
    /// It passed.
    Ready,
    /// It failed for this reason.
    NotYet(String),
    /// The service has died, and nothing will restart it. The status of its main process may be known.
    Exited(Option<ExitStatus>),
    /// It is a container without a process, and its orchestrator decides when it gets one.
    AwaitsOrchestrator {
        /// A number that grows with each start of the container, if it is known.
        starts: Option<u64>,
    },
}

impl Request for AwaitReady {
    type Reply = ReadyState;

    fn time_limit(&self) -> Duration {
        self.within + COMMAND_TIME + crate::request::TIME_LIMIT
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<ReadyState> {
        let Some(service) = Service::load(&self.service) else {
            // A member that has moved is registered on its new host a moment later.
            return Ok(match Container::current() {
                Some(_) => ReadyState::AwaitsOrchestrator { starts: None },
                None => ReadyState::Exited(None),
            });
        };
        let deadline = Instant::now() + self.within;
        loop {
            let began = Instant::now();
            let state = self.look(&service, session)?;
            if !matches!(state, ReadyState::NotYet(_)) || self.within.is_zero() {
                return Ok(state);
            }
            std::thread::sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
            if Instant::now() >= deadline {
                return Ok(state);
            }
        }
    }
}

impl AwaitReady {
    fn look(&self, service: &Service, session: &Session) -> Result<ReadyState> {
        let failure = self.check.failure(session);
        // A check can pass without the service, for example by reaching another node.
        let processes = service.processes()?;
        if let Some(container) = service.container().filter(|_| processes.is_empty()) {
            return Ok(super::container::absence(&container));
        }
        let is_gone = processes.is_empty() && service.unit().is_none_or(|unit| unit.has_failed());
        if is_gone || service.has_main_failed() {
            return Ok(ReadyState::Exited(service.main_exit()));
        }
        // A description could name an image and yet start the node's own copy of the store.
        let is_outside_image = service.spec.image.as_ref().is_some_and(|image| {
            !processes.iter().any(|process| has_root(process.pid, &image.join("root")))
        });
        Ok(match failure {
            Some(reason) => ReadyState::NotYet(reason),
            // systemd may be about to restart the unit.
            None if processes.is_empty() => ReadyState::NotYet("no process".into()),
            None if is_outside_image => ReadyState::NotYet(format!(
                "no process of {} runs in the image: start it with deposed_entrypoint or deposed_image",
                service.id.name
            )),
            None => ReadyState::Ready,
        })
    }
}

impl ReadyCheck {
    fn failure(&self, session: &Session) -> Option<String> {
        match self {
            Self::Running => None,
            Self::Port(port) if !sockets::listening_on(&[*port]).is_empty() => None,
            Self::Port(port) => Some(format!("nothing listens on port {port}")),
            Self::Command(script) => {
                let command =
                    RunScript { script: script.clone(), within: COMMAND_TIME, is_idempotent: true };
                match command.run(session, &[]) {
                    Ok(ScriptEnd::Exited { status: 0, .. }) => None,
                    Ok(ScriptEnd::Exited { status, stdout, stderr }) => {
                        let output = if stderr.0.is_empty() { stdout.0 } else { stderr.0 };
                        let output = String::from_utf8_lossy(&output);
                        Some(format!("the readiness check exited with {status}: {}", output.trim()))
                    }
                    Ok(ScriptEnd::TimedOut) => {
                        Some(format!("the readiness check did not end within {COMMAND_TIME:?}"))
                    }
                    Err(error) => Some(format!("the readiness check cannot run: {error}")),
                }
            }
        }
    }
}
