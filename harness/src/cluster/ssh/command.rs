//! The way to a host's agent through a command of the user's, such as `docker exec -i NAME`, in place of SSH.

use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tempfile::NamedTempFile;

use super::bootstrap::{new_token, read_until, run_agent};
use super::error::ConnectError;

/// The time that a command gets to end by itself once its channel is closed.
const EXIT_TIME: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the agent through `command`, and returns the socket that leads to it. Gives up after a `silence`.
pub(super) fn open(command: &str, silence: Duration) -> Result<UnixStream, String> {
    let log = NamedTempFile::new().map_err(|error| error.to_string())?;
    let connect = || {
        let mut socket = open_shell(command, silence, &log)?;
        run_agent(&mut socket, &new_token())?;
        set_timeouts(&socket, None)?;
        Ok(socket)
    };
    connect().map_err(|error| {
        let reason = match error {
            ConnectError::Transient(reason) | ConnectError::Permanent(reason) => reason,
            ConnectError::TimedOut => format!("no answer within {silence:?}"),
        };
        match std::fs::read_to_string(&log).unwrap_or_default().trim() {
            "" => reason,
            printed => format!("{reason}; it printed: {printed}"),
        }
    })
}

/// Returns whether `command` leads to a shell `within` that time.
pub(super) fn responds(command: &str, within: Duration) -> bool {
    NamedTempFile::new().is_ok_and(|log| open_shell(command, within, &log).is_ok())
}

/// Runs `command` with the argument `/bin/sh`, and waits until that shell answers. Its errors go to `log`,
/// since a warning must not get into the agent's channel.
fn open_shell(
    command: &str,
    silence: Duration,
    log: &NamedTempFile,
) -> Result<UnixStream, ConnectError> {
    let (mut near, far) = UnixStream::pair()?;
    let far = OwnedFd::from(far);
    set_timeouts(&near, Some(silence))?;
    let token = new_token();
    writeln!(near, "echo {token}")?;
    let child = Command::new("/bin/sh")
        .args(["-c", &format!("{} /bin/sh", command.trim())])
        // The agent would take the user's login on the controller for its own channel.
        .env_remove("SSH_CONNECTION")
        .stdin(far.try_clone()?)
        .stdout(far.try_clone()?)
        .stderr(log.reopen()?)
        // A separate process group survives Ctrl-C, after which faults must still be healed.
        .process_group(0)
        .spawn()?;
    std::thread::Builder::new().name("host command".into()).spawn(move || reap(child, &far))?;
    match read_until(&mut near, &[&format!("{token}\n")]) {
        Ok(_) => Ok(near),
        Err((_, Some(error))) if error.kind() == io::ErrorKind::WouldBlock => Err(error.into()),
        Err(_) => Err(ConnectError::Permanent(
            "`command` gave no shell: it must run its last argument on the host and pass its standard input \
             on, as `docker exec -i NAME` does"
                .into(),
        )),
    }
}

fn set_timeouts(socket: &UnixStream, timeout: Option<Duration>) -> io::Result<()> {
    socket.set_read_timeout(timeout)?;
    socket.set_write_timeout(timeout)
}

/// Waits for the command to end, and kills one that outlasts the other end of its `socket`.
fn reap(mut child: Child, socket: &OwnedFd) {
    let mut last_open = Instant::now();
    while matches!(child.try_wait(), Ok(None)) {
        // A hang-up is reported even if no event is asked for.
        let is_closed = poll(&mut [PollFd::new(socket.as_fd(), PollFlags::empty())], 0u8) == Ok(1);
        if !is_closed {
            last_open = Instant::now();
        } else if last_open.elapsed() > EXIT_TIME {
            let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
