//! Runs a deposed command in a child process. One process can host only one lab, so every command
//! that makes several runs goes through here.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use deposed_agent::claim::Claimant;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::cluster::claim::CLAIM_VARIABLE;
use crate::interrupt::InterruptLevel;

/// The time that a child gets to react to a signal before the next, stronger one is sent.
pub(crate) const GRACE: Duration = Duration::from_secs(60);

/// The path of this program. It is read once, because it gains a suffix if the file is replaced.
pub(crate) static PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::current_exe().unwrap_or_else(|_| "/proc/self/exe".into()));

/// The way in which a child process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ChildExit {
    /// It exited by itself with this code.
    Code(u8),
    /// A signal from elsewhere killed it.
    Killed,
    /// It exceeded its timeout.
    TimedOut,
    /// The parent was interrupted and stopped it.
    Stopped,
}

/// Runs deposed with `args`, appends its output to `log`, and waits for it.
///
/// After `timeout`, or as `level` rises, the child is asked to stop, then to only heal, and is
/// finally killed. It is also asked to stop if this process dies. It claims nodes in the name of
/// `claimant`, and leaves their release to the caller.
pub(crate) fn run(
    args: &[impl AsRef<OsStr>],
    log: &Path,
    timeout: Duration,
    claimant: Option<&Claimant>,
    level: impl Fn() -> InterruptLevel,
) -> io::Result<ChildExit> {
    let log = File::options().create(true).append(true).open(log)?;
    let mut command = Command::new(&*PROGRAM);
    command.args(args).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // The parent has chosen the hosts. Without `--cluster` in `args`, the child is meant for a lab.
    command.env_remove(deposed_lab::detached::CLUSTER_VARIABLE);
    if let Some(claimant) = claimant {
        command.env(CLAIM_VARIABLE, serde_json::to_string(claimant)?);
    }
    // In our process group, the child would get Ctrl-C from both the terminal and us.
    command.process_group(0);
    // SAFETY: the closure makes one system call and does not allocate.
    #[expect(unsafe_code, reason = "the parent-death signal must be set between fork and exec")]
    unsafe {
        command.pre_exec(|| match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        });
    }
    let mut child = command.spawn()?;
    let mut deadline = Instant::now() + timeout;
    let mut signals = 0;
    let mut cause = None;
    loop {
        if let Some(status) = child.try_wait()? {
            let own = status.code().map_or(ChildExit::Killed, |code| ChildExit::Code(code as u8));
            return Ok(cause.unwrap_or(own));
        }
        let interrupted = level() as u32 > signals;
        if interrupted || Instant::now() >= deadline {
            cause.get_or_insert(if interrupted { ChildExit::Stopped } else { ChildExit::TimedOut });
            // The same signal twice in quick succession would count once.
            let signal = match signals {
                0 => Signal::SIGTERM,
                1 => Signal::SIGINT,
                _ => Signal::SIGKILL,
            };
            kill(Pid::from_raw(child.id() as i32), signal)?;
            (deadline, signals) = (Instant::now() + GRACE.min(timeout), signals + 1);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
