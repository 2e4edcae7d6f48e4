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

/// The name of a process is cut at 15 bytes, and so need not be UTF-8.
fn read_lossily(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

/// Returns the fields of a `stat` file after the command name, which may contain spaces and
/// parentheses. The state has index 0 and the start time index 19.
fn fields(path: &str) -> Option<Vec<String>> {
    let text = read_lossily(path)?;
    let rest = &text[text.rfind(')')? + 2..];
    Some(rest.split_whitespace().map(str::to_owned).collect())
}

/// Returns a field of the `status` file of a process or thread.
pub(crate) fn status_field(pid: u32, name: &str) -> Option<String> {
    let status = read_lossily(&format!("/proc/{pid}/status"))?;
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().into()))
}

/// Returns a field of that file which is a set of bits, such as `CapEff`.
pub(crate) fn status_mask(pid: u32, name: &str) -> Option<u64> {
    u64::from_str_radix(&status_field(pid, name)?, 16).ok()
}

/// Lists the processes in `/proc`, or the threads in `/proc/PID/task`.
pub(crate) fn ids_in<T: std::str::FromStr>(directory: &str) -> Vec<T> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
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
        let fields = fields(&format!("/proc/{pid}/stat"))?;
        let start_ticks = fields.get(19)?.parse().ok()?;
        (!matches!(fields[0].as_str(), "Z" | "X")).then_some(Self { pid, start_ticks })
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
        self.is_alive().then(|| fields(&format!("/proc/{}/stat", self.pid)))??.get(2)?.parse().ok()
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
            is_whole || !self.may_have_environment()
        });
        entries
    }

    fn may_have_environment(self) -> bool {
        let fields = fields(&format!("/proc/{}/stat", self.pid)).unwrap_or_default();
        // They are numbered as in proc_pid_stat(5).
        let [vsize, start_code, env_start, env_end] = [23, 26, 50, 51]
            .map(|number: usize| fields.get(number - 3).map_or("0", String::as_str));
        let is_loading_program = vsize != "0" && start_code == "0";
        is_loading_program || env_start != env_end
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
        if !self.is_alive() {
            return ProcessStatus::Gone;
        }
        let Ok(tasks) = fs::read_dir(format!("/proc/{}/task", self.pid)) else {
            return ProcessStatus::Gone;
        };
        for task in tasks.flatten() {
            let dir = task.path();
            // Skip threads that have just exited.
            let Some(fields) = fields(&format!("{}/stat", dir.display())) else { continue };
            if !matches!(fields[0].as_str(), "T" | "t") {
                return ProcessStatus::Running;
            }
        }
        ProcessStatus::Stopped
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
    /// Reads the thread with this directory in `/proc`. Returns `None` once it has exited.
    pub(crate) fn read(directory: &Path) -> Option<Self> {
        let text = fs::read(directory.join("status")).ok()?;
        let text = String::from_utf8_lossy(&text);
        let field = |name: &str| {
            text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next())
        };
        let number = |name| field(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let state = field("State:").filter(|state| !matches!(*state, "Z" | "X"))?;
        let tracer = Path::new("/proc").join(number("TracerPid:").to_string());
        let is_traced = number("TracerPid:") != 0;
        let is_running = |status: String| !status.lines().any(|line| line.starts_with("State:\tS"));
        Some(Self {
            has_busy_tracer: is_traced
                && fs::read_to_string(tracer.join("status")).is_ok_and(is_running),
            is_stopped: matches!(state, "T" | "t"),
            is_held: state == "t",
            is_traced,
            switches: number("voluntary_ctxt_switches:") + number("nonvoluntary_ctxt_switches:"),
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
        let mut links = super::files::entries(format!("/proc/{pid}/fd").as_ref());
        links.push(format!("/proc/{pid}/cwd").into());
        links.iter().any(|link| fs::read_link(link).is_ok_and(|open| open.starts_with(target)))
    };
    ids_in("/proc").into_iter().find(uses)
}

/// Names a process for the user: `etcd (pid 71, unit etcd.service)`.
pub(crate) fn describe(pid: u32) -> String {
    let read = |name| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    let cgroups = read("cgroup");
    let unit = cgroups.split(['/', '\n']).rfind(|part| part.ends_with(".service"));
    let unit = unit.map(|unit| format!(", unit {unit}")).unwrap_or_default();
    format!("{} (pid {pid}{unit})", read("comm").trim())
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
