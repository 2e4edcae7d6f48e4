//! Inspecting and signalling processes. Pids are reused, so a process is identified by its pid and
//! start time.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::procfs::{self, Stat};
use crate::{AgentError, Result};

/// The longest wait for a process to load its program.
const EXEC_TIME: Duration = Duration::from_secs(2);

/// The identity of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Process {
    /// The pid in the agent's pid namespace.
    pub pid: u32,
    /// Field 22 of `/proc/PID/stat`: clock ticks since boot.
    pub start_ticks: u64,
}

/// A process or process group that can be signalled without reading `/proc` first. Pids are reused,
/// so it must be used at once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recipient {
    pid: u32,
    is_group: bool,
}

impl Recipient {
    /// Sends a signal. A recipient that has exited meanwhile is no error.
    pub(crate) fn send(self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.pid.cast_signed());
        let sent = if self.is_group { killpg(pid, signal) } else { kill(pid, signal) };
        match sent {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(errno) => Err(AgentError::new(format!("send {signal} to pid {}", self.pid), errno)),
        }
    }
}

/// The scheduling state of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessStatus {
    /// The process has exited.
    Gone,
    /// Every thread is stopped.
    Stopped,
    /// At least one thread is not stopped.
    Running,
}

pub(crate) fn signal_all<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
    signal: Signal,
) -> Result<()> {
    processes.into_iter().try_for_each(|process| process.signal(signal))
}

/// Polls `condition` for at most `limit`, and returns whether it became true.
pub(crate) fn wait_until(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    true
}

impl Process {
    /// Returns the live process with this pid, if any.
    pub fn of(pid: u32) -> Option<Self> {
        Stat::of_live(pid).map(|stat| stat.process)
    }

    /// Parses the line `PID START_TICKS` with which a service's main process registers.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        Some(Self { pid: words.next()?.parse().ok()?, start_ticks: words.next()?.parse().ok()? })
    }

    /// Returns whether the process is still alive.
    pub fn is_alive(self) -> bool {
        Self::of(self.pid) == Some(self)
    }

    /// Returns the process group of a live process.
    pub fn group(self) -> Option<u32> {
        Stat::of_live(self.pid).filter(|stat| stat.process == self).map(|stat| stat.group)
    }

    /// Returns the entries `NAME=value` with which it was started, each ended by a zero byte. A process that has
    /// exited, or that belongs to another user, has none.
    ///
    /// During `execve`, the kernel shows a part of the old environment or nothing at all. So that is awaited.
    pub fn environment(self) -> Vec<u8> {
        let mut entries = Vec::new();
        wait_until(EXEC_TIME, || {
            entries.clear();
            let Ok(mut file) = File::open(format!("/proc/{}/environ", self.pid)) else {
                return true;
            };
            // The file stays with the program for which it was opened, and is empty once that is replaced.
            let is_whole = matches!(
                (file.read_to_end(&mut entries), file.read_at(&mut [0], 0)),
                (Ok(1..), Ok(1))
            );
            is_whole || !Stat::of(self.pid).is_some_and(|stat| stat.may_have_environment)
        });
        entries
    }

    /// Signals a live process, and its whole process group if it is the leader.
    ///
    /// # Errors
    /// If the kernel refuses the signal.
    pub fn signal(self, signal: Signal) -> Result<()> {
        self.recipient().map_or(Ok(()), |recipient| recipient.send(signal))
    }

    /// Looks up the recipient of [`Process::signal`], unless the process has exited.
    pub(crate) fn recipient(self) -> Option<Recipient> {
        Some(Recipient { pid: self.pid, is_group: self.group()? == self.pid })
    }

    /// Signals a live process, but never its process group.
    pub(crate) fn signal_alone(self, signal: Signal) -> Result<()> {
        let recipient = Recipient { pid: self.pid, is_group: false };
        if self.is_alive() { recipient.send(signal) } else { Ok(()) }
    }

    /// Sends any signal to a live process alone, and returns whether that worked.
    #[expect(unsafe_code, reason = "the wrapper of kill(2) knows no real-time signals")]
    pub(crate) fn send_number(self, signal: i32) -> bool {
        // SAFETY: kill takes two numbers and touches no memory.
        self.is_alive() && unsafe { libc::kill(self.pid.cast_signed(), signal) } == 0
    }

    pub(crate) fn is_stopped(self) -> bool {
        self.status() == ProcessStatus::Stopped
    }

    /// Returns the current scheduling state.
    pub fn status(self) -> ProcessStatus {
        let mut threads = Stat::of_threads(self.pid).peekable();
        if !self.is_alive() || threads.peek().is_none() {
            ProcessStatus::Gone
        } else if threads.all(|thread| matches!(thread.state, 'T' | 't')) {
            ProcessStatus::Stopped
        } else {
            ProcessStatus::Running
        }
    }
}

/// The scheduling state of a thread, from its `status` file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThreadStatus {
    /// Whether a signal or a tracer has stopped it.
    pub is_stopped: bool,
    /// Whether it is in a tracer's stop, which SIGCONT does not end.
    pub is_held: bool,
    /// Whether it has a tracer.
    pub is_traced: bool,
    /// Whether that tracer is running, and so may be about to resume it.
    pub has_busy_tracer: bool,
    /// Its context switches. The count grows whenever it runs, however briefly.
    pub switches: u64,
}

impl ThreadStatus {
    /// Reads a thread. Returns `None` once it has exited.
    pub(crate) fn of(tid: u32) -> Option<Self> {
        let text = procfs::read(tid, "status");
        let field = |name| procfs::field(&text, name);
        let number = |name| field(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
        let state = field("State").filter(|state| !state.starts_with(['Z', 'X']))?;
        let tracer = number("TracerPid");
        let is_traced = tracer != 0;
        Some(Self {
            has_busy_tracer: is_traced
                && procfs::status_field(tracer, "State")
                    .is_some_and(|state| !state.starts_with('S')),
            is_stopped: state.starts_with(['T', 't']),
            is_held: state.starts_with('t'),
            is_traced,
            switches: number("voluntary_ctxt_switches") + number("nonvoluntary_ctxt_switches"),
        })
    }
}

/// Returns a status as a shell would: the exit code, or 128 plus the number of a fatal signal.
pub(crate) fn shell_status(status: std::process::ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8
}

/// Gives every signal its default action in this process.
#[expect(unsafe_code, reason = "signal(2) has no safe wrapper")]
pub(crate) fn reset_signals() {
    for signal in 1..=libc::SIGRTMAX() {
        // SAFETY: the default action runs no code of this process. The call fails for a signal that
        // cannot be handled.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Returns whether `directory` is the root directory of a process.
pub(crate) fn has_root(pid: u32, directory: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    identity(directory)
        .is_some_and(|expected| identity(format!("/proc/{pid}/root").as_ref()) == Some(expected))
}

/// Finds a process that has `target` open, which is a socket, a file or anything below a directory.
pub(crate) fn user_of(target: &Path) -> Option<u32> {
    let uses = |pid: &u32| {
        let mut links = procfs::descriptors(pid);
        links.push(format!("/proc/{pid}/cwd").into());
        links.iter().any(|link| fs::read_link(link).is_ok_and(|open| open.starts_with(target)))
    };
    procfs::pids().find(uses)
}

/// Names a process for the user: `etcd (pid 71, unit etcd.service)`.
pub(crate) fn describe(pid: u32) -> String {
    let cgroups = procfs::read(pid, "cgroup");
    let unit = cgroups.split(['/', '\n']).rfind(|part| part.ends_with(".service"));
    let unit = unit.map(|unit| format!(", unit {unit}")).unwrap_or_default();
    format!("{} (pid {pid}{unit})", procfs::name(pid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_its_environment_while_it_replaces_its_program() {
        let script = r#"[ "$1" = 0 ] || exec sh -c "$0" "$0" $(($1 - 1)); read -r line"#;
        let mut child = std::process::Command::new("sh")
            .args(["-c", script, script, "5000"])
            .env("MARK", "1")
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let process = Process::of(child.id()).unwrap();
        let is_marked =
            || process.environment().split(|&byte| byte == 0).any(|entry| entry == b"MARK=1");
        // Until its first `execve` is under way, it has the environment of the test.
        let has_started = wait_until(Duration::from_secs(60), is_marked);
        let misses = (0..2000).filter(|_| !is_marked()).count();
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!((has_started, misses), (true, 0));
    }
}
