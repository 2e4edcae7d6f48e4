//! The client watchdog, which kills the client programs of a controller whose claim is no longer confirmed.
//!
//! Say that a controller and one of its client programs are stopped just as the program is about to send a
//! write. The [claim](crate::claim) ends, and a successor sets up a store at the same address. When the
//! program continues, it sends the write there, and no node can tell it from the successor's own. So the
//! program must be dead before a successor may begin, and a stopped controller cannot see to that.
//!
//! This is the only part of the agent that runs on the controller's machine.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::sys::timerfd::{self, TimerFd, TimerFlags};
use nix::time::ClockId;

use crate::session::CLIENT_MARKER;
use crate::sys::process_tree;
use crate::{AgentError, Process, Result};

/// Encodes a deadline, a time of the boot-time clock, for the watchdog's standard input.
pub fn encode_deadline(deadline: Duration) -> [u8; 8] {
    u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX).to_le_bytes()
}

/// Reads [deadlines](encode_deadline) from standard input, and kills the client programs each time that the
/// latest one passes. When the input ends, the controller has died: it kills them once more, and returns.
///
/// It finds them in two ways, since a process can leave its group, or overwrite its environment with a title.
/// One is a [marker](CLIENT_MARKER) that starts with `prefix`. The other is the file that takes the place of
/// standard output, to which the controller appends the leader of each program's group as a line of JSON.
///
/// # Errors
/// If the kernel refuses a timer.
pub fn run(prefix: &str) -> Result<()> {
    let watched = watch(prefix);
    kill_clients(prefix);
    watched.map_err(|error| AgentError::new("watch the controller's clients", error))
}

fn watch(prefix: &str) -> std::io::Result<()> {
    // Without a buffer, so that `poll` sees every deadline that has not been read.
    let mut input = File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let expiry = TimerFd::new(timerfd::ClockId::CLOCK_BOOTTIME, TimerFlags::empty())?;
    // Whoever stops the controller's whole tree of processes stops this one too. The kernel continues it.
    let wake_up = SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 };
    let mut alarm = Timer::new(ClockId::CLOCK_BOOTTIME, SigEvent::new(wake_up))?;
    loop {
        let mut sources =
            [input.as_fd(), expiry.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut sources, PollTimeout::NONE) {
            Err(Errno::EINTR) => continue,
            polled => polled?,
        };
        let has_input = sources[0].any() == Some(true);
        if has_input {
            let mut millis = [0; 8];
            if input.read_exact(&mut millis).is_err() {
                return Ok(());
            }
            let deadline =
                Expiration::OneShot(Duration::from_millis(u64::from_le_bytes(millis)).into());
            alarm.set(deadline, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
            expiry.set(deadline, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
        } else {
            expiry.wait()?;
            kill_clients(prefix);
        }
    }
}

fn kill_clients(prefix: &str) {
    let leaders = std::fs::read_to_string("/proc/self/fd/1").unwrap_or_default();
    for leader in leaders.lines().filter_map(|line| serde_json::from_str::<Process>(line).ok()) {
        let _ = leader.signal(Signal::SIGKILL);
    }
    // The second pass catches processes that were forked during the first.
    for _ in 0..2 {
        for process in process_tree::with_value_prefix(CLIENT_MARKER, prefix) {
            let _ = process.signal(Signal::SIGKILL);
        }
    }
}
