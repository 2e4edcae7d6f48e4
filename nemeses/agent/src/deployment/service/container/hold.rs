//! Keeping a container down although its orchestrator restarts it.
//!
//! A pod's restart policy cannot be changed. So an instance of the agent, the *guard*, waits for each new main
//! process and stops it in its first moments. The store counts as down until that process may go on.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::setsid;
use serde::{Deserialize, Serialize};

use crate::member::{Container, Search};
use crate::sys::files;
use crate::sys::pid_file::PidFile;
use crate::sys::process::{signal_all, wait_until};
use crate::{Lease, Process, Result, StateDir, claim};

/// The time in which the guard must have started.
const START_TIME: Duration = Duration::from_secs(10);
/// The time between two checks that there still is a controller.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The record that exists for as long as a container is kept down.
#[derive(Serialize, Deserialize)]
struct Hold {
    /// The main process from before, which is left to the fault.
    spared: Option<Process>,
}

fn record(container: &Container) -> PathBuf {
    container.directory.join("hold")
}

fn guard(container: &Container) -> PidFile {
    PidFile(container.directory.join("guard"))
}

fn lock(container: &Container) -> Result<files::Lock> {
    files::lock(&container.directory.join("hold.lock"))
}

fn is_replacement(container: &Container, main: Process) -> bool {
    files::read_json(&record(container)).is_some_and(|hold: Hold| hold.spared != Some(main))
}

/// Returns whether a main process is held, or is about to be.
pub(super) fn applies_to(container: &Container, main: Process) -> bool {
    is_replacement(container, main) && guard(container).process().is_some()
}

/// Holds every main process that follows the present one.
pub(in crate::deployment) fn begin(container: &Container) -> Result<()> {
    let _lock = lock(container)?;
    let is_guarded = || guard(container).process().is_some();
    if is_guarded() {
        return Ok(());
    }
    files::save(&record(container), &Hold { spared: container.main() })?;
    StateDir::of(container)?.spawn_agent(&["guard"])?;
    if wait_until(START_TIME, is_guarded) {
        return Ok(());
    }
    Err(container.error("keep down", "the process for that did not start"))
}

/// Lets a held process go on, and holds no further one.
pub(super) fn end(container: &Container) -> Result<()> {
    let _lock = lock(container)?;
    let guard = guard(container);
    if guard.process() != Process::of(std::process::id()) {
        guard.kill()?;
    }
    let processes = container.processes();
    if processes.first().is_some_and(|main| is_replacement(container, *main)) {
        signal_all(processes.iter().rev(), Signal::SIGCONT)?;
    }
    files::remove(&guard.0)?;
    files::remove(&record(container))
}

/// Starts a container if deposed keeps it down.
pub(crate) fn release(container: &Container) -> Result<()> {
    if record(container).exists() { super::start(container) } else { Ok(()) }
}

/// Acts as the guard until this process is killed. Not every kill is a fault with an undo, so the guard itself
/// starts the container once the member has no lease and its host no claim.
///
/// # Errors
/// If a process cannot be signalled, or the container cannot be started.
pub fn run_guard(state: &StateDir) -> Result<()> {
    let Some(container) = state.container() else { return Ok(()) };
    // Fails only for the leader of a group, which a spawned process is not.
    let _ = setsid();
    guard(container).register()?;
    let is_wanted = || {
        let has_lease = Lease::new(state).left().is_ok_and(|left| !left.is_zero());
        record(container).exists() && (has_lease || claim::is_live(&state.host()))
    };
    let mut search = Search::new(container.id());
    let mut main = None;
    while is_wanted() {
        let next_check = Instant::now() + CHECK_INTERVAL;
        while Instant::now() < next_check {
            if !main.is_some_and(Process::is_alive) {
                main = search.look();
                if let Some(main) = main.filter(|main| is_replacement(container, *main)) {
                    stop(container, main)?;
                }
            }
            search.pause();
        }
    }
    release(container)
}

fn stop(container: &Container, main: Process) -> Result<()> {
    main.signal(Signal::SIGSTOP)?;
    // Stopped processes cannot fork, so the set soon stops growing.
    let mut stopped = Vec::new();
    loop {
        let processes = container.processes();
        if processes == stopped {
            return Ok(());
        }
        signal_all(&processes, Signal::SIGSTOP)?;
        stopped = processes;
    }
}
