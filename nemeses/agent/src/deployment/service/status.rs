//! The state of a service at one moment, and the ways in which its processes have ended.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Service;
use crate::deployment::id::ServiceId;
use crate::lease::uptime;
use crate::session::Session;
use crate::sys::{files, procfs, sockets};
use crate::{AgentError, Process, Request, Result};

/// The way in which a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExitStatus {
    /// The process exited with this code.
    Code(u8),
    /// The signal with this number ended the process.
    Signal(u8),
}

impl ExitStatus {
    /// Decodes a shell's `$?`, which is 128 plus the number of a fatal signal.
    pub const fn from_shell(status: u8) -> Self {
        match status {
            129..=159 => Self::Signal(status - 128),
            _ => Self::Code(status),
        }
    }

    /// Whether the status is a signal that a program brings on itself, such as SIGSEGV or SIGABRT.
    pub const fn is_program_error(self) -> bool {
        matches!(self, Self::Signal(4..=8 | 11 | 13 | 31))
    }

    /// Whether the status is a signal that another process or the kernel's OOM killer sends.
    pub const fn is_kill(self) -> bool {
        matches!(self, Self::Signal(_)) && !self.is_program_error()
    }
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NAMES: [&str; 15] = [
            "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV",
            "USR2", "PIPE", "ALRM", "TERM",
        ];
        match *self {
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(number @ 1..=15) => write!(f, "SIG{}", NAMES[usize::from(number) - 1]),
            Self::Signal(number) => write!(f, "signal {number}"),
        }
    }
}

/// The end of a service's main process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The way in which the process ended.
    pub status: ExitStatus,
    /// The time from the exit to the [`ServiceStatus`] that lists it. systemd does not tell.
    pub age: Option<Duration>,
}

/// A line of the file `exits`.
#[derive(Serialize, Deserialize)]
pub(super) struct RecordedExit {
    pub(super) status: ExitStatus,
    pub(super) uptime: Option<Duration>,
    /// The main process, if deposed has started it.
    pub(super) pid: Option<u32>,
}

/// The state of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStatus {
    /// The live processes of the service.
    pub processes: Vec<Process>,
    /// For each port of a service with several processes, the oldest one that listens on it. The main
    /// process of a container is among them, since nothing on the node records its exit.
    pub servers: Vec<Process>,
    /// The name of the list of exits, which begins anew when it changes, as it does in a reboot.
    pub boot: String,
    /// All exits of the main process in that list, oldest first.
    pub exits: Vec<Exit>,
}

impl Service {
    /// Returns the state, and brings the log file up to date.
    pub(crate) fn status(&self) -> Result<ServiceStatus> {
        let processes = self.processes()?;
        self.export_log()?;
        let recorded = self.exits();
        let now = uptime()?;
        let exit = |RecordedExit { status, uptime, .. }| Exit {
            status,
            age: uptime.map(|then| now.saturating_sub(then)),
        };
        let mut servers = if processes.len() > 1 { self.servers(&processes) } else { Vec::new() };
        if self.spec.is_container {
            servers.extend(processes.first().filter(|main| !servers.contains(main)));
        }
        Ok(ServiceStatus {
            servers,
            processes,
            boot: files::read_json(&self.run_file("boot")).unwrap_or_default(),
            exits: recorded.into_iter().map(exit).collect(),
        })
    }

    /// Finds the oldest holder of each listening socket. Workers that inherited one may come and go.
    fn servers(&self, processes: &[Process]) -> Vec<Process> {
        let listening = sockets::listening_on(&self.spec.ports);
        let mut unheld = BTreeSet::from_iter(listening.iter().map(|socket| socket.inode));
        let mut oldest_first = processes.to_vec();
        oldest_first.sort_by_key(|process| (process.start_ticks, process.pid));
        oldest_first.retain(|process| {
            !unheld.is_empty()
                && sockets::held_by(process.pid).filter(|inode| unheld.remove(inode)).count() > 0
        });
        oldest_first
    }

    /// The exits of a unit come from its journal, and outlast a reboot as that does.
    fn exits_file(&self) -> PathBuf {
        if self.is_attached() { self.record_file("exits") } else { self.run_file("exits") }
    }

    /// Names the list of exits, unless it has a name.
    pub(super) fn begin_exits(&self) -> Result<()> {
        let boot = self.run_file("boot");
        if boot.exists() {
            return Ok(());
        }
        files::save(&boot, &procfs::kernel_setting("random/uuid"))
    }

    /// Records that the main process has ended just now.
    pub(super) fn record_exit(&self, pid: u32, status: ExitStatus) -> Result<()> {
        self.append_exit(&RecordedExit { status, uptime: Some(uptime()?), pid: Some(pid) })
    }

    /// Returns how the main process of the latest start has ended, if that is recorded. Not for a unit.
    pub(super) fn main_exit(&self) -> Option<ExitStatus> {
        let last = self.exits().pop()?;
        let main = super::launch::locate(self).main?;
        (last.pid == Some(main.pid) && Process::of(main.pid) != Some(main)).then_some(last.status)
    }

    /// Returns whether that process has ended with an error of its own. The service is then dead, whatever helpers
    /// remain. One whose supervisor was killed runs on.
    pub(super) fn has_main_failed(&self) -> bool {
        self.main_exit().is_some_and(|status| status != ExitStatus::Code(0) && !status.is_kill())
    }

    pub(super) fn append_exit(&self, exit: &RecordedExit) -> Result<()> {
        let path = self.exits_file();
        let line = format!("{}\n", serde_json::json!(exit));
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .map_err(AgentError::at("write", &path))
    }

    pub(super) fn exits(&self) -> Vec<RecordedExit> {
        let lines = fs::read_to_string(self.exits_file()).unwrap_or_default();
        lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }
}

/// Lists the live processes of a service. The main process comes first if it is alive.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListProcesses(pub ServiceId);

impl Request for ListProcesses {
    type Reply = Vec<Process>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<Process>> {
        Service::load(&self.0).map_or(Ok(Vec::new()), |service| service.processes())
    }
}
