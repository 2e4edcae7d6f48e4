//! The state of a service at one moment, and the ways in which its processes have ended.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A process on a node. The start time distinguishes it from later users of the same pid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Process {
    /// The pid in the node's pid namespace.
    pub pid: u32,
    /// The start time in clock ticks since boot: field 22 of `/proc/PID/stat`.
    pub start_ticks: u64,
}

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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// The way in which the process ended.
    pub status: ExitStatus,
    /// The time from the exit to the [`ServiceStatus`] that lists it, to within 10 ms. systemd does
    /// not tell.
    pub age: Option<Duration>,
}

/// The output of [`crate::Service::status_script`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceStatus {
    /// The live processes of the service.
    pub processes: Vec<Process>,
    /// For each port of a service with several processes, the oldest one that listens on it.
    pub servers: Vec<Process>,
    /// The name of the list of exits, which begins anew when it changes, as it does in a reboot.
    pub boot: String,
    /// All exits of the main process in that list, oldest first.
    pub exits: Vec<Exit>,
}

impl ServiceStatus {
    /// Parses the output of [`crate::Service::status_script`].
    pub fn parse(text: &str) -> Self {
        let mut status = Self::default();
        let (mut uptime, mut listeners) = (None, Vec::<(&str, u32)>::new());
        let seconds = |word: &str| Duration::try_from_secs_f64(word.parse().ok()?).ok();
        for line in text.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["uptime", now] => uptime = seconds(now),
                ["boot", name] => status.boot = name.into(),
                ["listens", socket, path] => listeners.extend(
                    path.split('/').nth(2).and_then(|pid| Some((socket, pid.parse().ok()?))),
                ),
                ["exit", code, at] => status.exits.extend(code.parse().map(|code| Exit {
                    status: ExitStatus::from_shell(code),
                    age: uptime.zip(seconds(at)).map(|(now, at)| now.saturating_sub(at)),
                })),
                [pid, ticks] => status.processes.extend(
                    (pid.parse().ok().zip(ticks.parse().ok()))
                        .map(|(pid, start_ticks)| Process { pid, start_ticks }),
                ),
                _ => {}
            }
        }
        // Workers that inherited a socket may come and go.
        for (socket, _) in &listeners {
            let holders = status.processes.iter().filter(|p| listeners.contains(&(socket, p.pid)));
            let oldest = holders.min_by_key(|process| (process.start_ticks, process.pid));
            status.servers.extend(oldest.filter(|process| !status.servers.contains(process)));
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_is_the_oldest_process_that_holds_a_socket() {
        let status = ServiceStatus::parse(
            "uptime 9.50\n5 100\n7 300\n6 200\nlistens socket:[1] /proc/7/fd\n\
             listens socket:[1] /proc/6/fd\nboot a\nexit 134 8.25\nexit 1 -\n",
        );
        assert_eq!(status.servers, [Process { pid: 6, start_ticks: 200 }]);
        let abort = Exit { status: ExitStatus::Signal(6), age: Some(Duration::from_millis(1250)) };
        assert_eq!(status.exits, [abort, Exit { status: ExitStatus::Code(1), age: None }]);
    }
}
