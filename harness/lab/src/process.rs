//! Process identities that are safe against pid reuse.

use std::time::{Duration, Instant};

use deposed_agent::procfs::{Stat, boot_id};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// The timeout for a process to exit; longer than the sweeper waits for the nodes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A process, identified by pid, start time and boot id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    /// Clock ticks since boot.
    pub(crate) start: u64,
    boot: String,
}

impl Process {
    /// Identifies the process that currently has this pid.
    pub(crate) fn of(pid: i32) -> Option<Process> {
        let start = Stat::of(pid.cast_unsigned())?.process.start_ticks;
        Some(Process { pid, start, boot: boot_id().unwrap_or_default() })
    }

    /// Returns whether the process exists and is not a zombie.
    pub(crate) fn alive(&self) -> bool {
        self.boot == boot_id().unwrap_or_default()
            && Stat::of_live(self.pid.cast_unsigned())
                .is_some_and(|stat| stat.process.start_ticks == self.start)
    }

    /// Sends SIGKILL, if it is still this process.
    pub(crate) fn kill(&self) {
        if self.alive() {
            let _: Result<(), Errno> = kill(Pid::from_raw(self.pid), Signal::SIGKILL);
        }
    }

    /// Waits for the process to exit. Returns `false` on timeout.
    pub(crate) fn ended(&self) -> bool {
        let start = Instant::now();
        while self.alive() {
            if start.elapsed() > EXIT_TIMEOUT {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn killed_process_is_not_alive() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::of(child.id() as i32).unwrap();
        assert!(process.alive());
        process.kill();
        assert!(process.ended(), "a zombie counts as ended");
        child.wait().unwrap();
        assert!(Process::of(process.pid).is_none());
    }

    #[test]
    fn reused_pid_is_a_different_process() {
        let here = Process::of(std::process::id() as i32).unwrap();
        let earlier = Process { start: here.start - 1, ..here.clone() };
        let before_reboot = Process { boot: "another".into(), ..here.clone() };
        assert!(here.alive());
        assert!(!earlier.alive() && !before_reboot.alive());
    }
}
