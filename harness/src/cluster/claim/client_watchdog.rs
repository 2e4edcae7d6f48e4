//! The controller's end of its [client watchdog](deposed_agent::client_watchdog).

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use deposed_agent::client_watchdog::encode_deadline;
use deposed_nemeses::AGENT_PROGRAM;
use deposed_workloads::client::{marker_prefix, program_leaders};
use nix::sys::memfd::{MFdFlags, memfd_create};

pub(super) struct ClientWatchdog {
    process: Child,
}

impl ClientWatchdog {
    /// Starts the agent from memory, so that nothing is left on the controller's disk.
    pub(super) fn start() -> io::Result<Self> {
        let mut program = File::from(memfd_create("deposed-agent", MFdFlags::MFD_CLOEXEC)?);
        program.write_all(AGENT_PROGRAM)?;
        let process = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()))
            .arg0("deposed-agent")
            .args(["client-watchdog", marker_prefix()])
            .stdin(Stdio::piped())
            .stdout(program_leaders()?)
            .stderr(Stdio::null())
            // Neither Ctrl-C nor Ctrl-Z is meant for it.
            .process_group(0)
            .spawn()?;
        Ok(Self { process })
    }

    /// Lets the client programs live until `deadline`, on the boot-time clock.
    pub(super) fn extend_to(&self, deadline: Duration) -> io::Result<()> {
        let mut input = self.process.stdin.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(&encode_deadline(deadline))
    }
}

impl Drop for ClientWatchdog {
    /// The end of its input would make it kill the clients of other runs in this process as well.
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
