//! Carries out a task in a child process. One process can host only one lab, and a trial that hangs or crashes
//! must not end its campaign.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::strategy::OVERHEAD_MAX;
use super::task::Input;
use super::trial::Exit;
use crate::cluster::claim::CLAIM_VARIABLE;
use crate::exit;
use crate::interrupt::InterruptLevel;
use crate::run_dir::read_json;

/// The hidden command that reads an [`Input`].
pub(crate) const COMMAND: &str = "campaign-task";
/// The time that a child gets to react to a signal before the next, stronger one is sent.
pub(super) const GRACE: Duration = Duration::from_secs(60);
/// The exit code of a Rust program that has panicked.
const PANICKED: i32 = 101;

/// The path of this program. It is read once, because it gains a suffix if the file is replaced.
pub(super) static PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::current_exe().unwrap_or_else(|_| "/proc/self/exe".into()));

/// Returns the file in which the child for a trial's directory leaves its [`Exit`].
pub(crate) fn exit_file(dir: &Path) -> PathBuf {
    dir.with_extension("exit")
}

pub(crate) fn command() -> Command {
    let mut command = Command::new(&*PROGRAM);
    // In our process group, the child would get Ctrl-C from both the terminal and us.
    command.arg(COMMAND).stdin(Stdio::piped()).process_group(0);
    // The parent has chosen the hosts. Without any in its input, the child is meant for a lab.
    command.env_remove(deposed_lab::detached::CLUSTER_VARIABLE);
    command
}

/// Starts a [`command`], and leaves its standard input open.
pub(crate) fn spawn(command: &mut Command, input: &Input) -> io::Result<Child> {
    let line = serde_json::to_string(input)? + "\n";
    let mut child = command.spawn()?;
    // A child that has died already is told by its status.
    let _ = child.stdin.as_mut().expect("it is piped").write_all(line.as_bytes());
    Ok(child)
}

/// Runs a task, appends its output to `log`, and waits for it.
///
/// After `timeout`, or as `level` rises, the child is asked to stop, then to only heal, and is finally killed. It
/// is also asked to stop if this process dies. It leaves the release of its nodes to the caller.
pub(super) fn run(
    input: &Input,
    log: &Path,
    timeout: Duration,
    level: impl Fn() -> InterruptLevel,
) -> io::Result<Exit> {
    let log = File::options().create(true).append(true).open(log)?;
    let mut command = command();
    command.stdout(log.try_clone()?).stderr(log);
    command.env(CLAIM_VARIABLE, serde_json::to_string(&input.settings.claimant)?);
    // SAFETY: the closure makes one system call and does not allocate.
    #[expect(unsafe_code, reason = "the parent-death signal must be set between fork and exec")]
    unsafe {
        command.pre_exec(|| match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        });
    }
    let _ = fs::remove_file(exit_file(&input.dir));
    let mut child = spawn(&mut command, input)?;
    drop(child.stdin.take());
    let failed = |code, reason: &str| Exit::Failed { code, reason: reason.into() };
    let mut deadline = Instant::now() + timeout;
    let mut signals = 0;
    let mut cause = None;
    loop {
        if let Some(status) = child.try_wait()? {
            let code =
                if status.code() == Some(PANICKED) { exit::BUG } else { exit::INFRASTRUCTURE };
            let died = failed(code, &format!("its process died ({status}): see its log"));
            return Ok(cause.or(read_json(&exit_file(&input.dir)).ok()).unwrap_or(died));
        }
        let is_interrupted = level() as u32 > signals;
        if is_interrupted || Instant::now() >= deadline {
            let hung = failed(exit::INFRASTRUCTURE, "exceeded its timeout");
            cause.get_or_insert(if is_interrupted { Exit::Stopped } else { hung });
            // The same signal twice in quick succession would count once.
            let signal = match signals {
                0 => Signal::SIGTERM,
                1 => Signal::SIGINT,
                _ => Signal::SIGKILL,
            };
            kill(Pid::from_raw(child.id() as i32), signal)?;
            // A child that does not hang gets as long for its final reads as one that is never stopped. The next
            // signal would lose the store's logs and the verdict.
            let grace = if is_interrupted && signals == 0 { OVERHEAD_MAX } else { GRACE };
            (deadline, signals) = (Instant::now() + grace.min(timeout), signals + 1);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
