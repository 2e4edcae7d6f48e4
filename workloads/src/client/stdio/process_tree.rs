//! Signals for all processes of a client program, however they fork.
//!
//! The controller may have no right to create cgroups. Instead each program gets a unique marker in
//! its environment, which its descendants inherit, and a process group of its own. A process escapes
//! only if it leaves the group and also clears its environment.

use std::fs::File;
use std::io::{self, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use deposed_agent::session::CLIENT_MARKER;
use deposed_agent::{Process, procfs};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

/// Returns the start of the markers of all client programs of this process, and of no others.
pub fn marker_prefix() -> &'static str {
    static PREFIX: LazyLock<String> = LazyLock::new(|| {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        format!("{}-{now}-", std::process::id())
    });
    &PREFIX
}

/// Returns an unnamed file that lists the group leader of every client program of this process, as lines of JSON.
///
/// # Errors
/// If the file cannot be created.
pub fn program_leaders() -> io::Result<File> {
    static LEADERS: LazyLock<io::Result<File>> =
        LazyLock::new(|| Ok(memfd_create("deposed-clients", MFdFlags::MFD_CLOEXEC)?.into()));
    LEADERS.as_ref().map_err(io::Error::kind)?.try_clone()
}

/// Adds a program that has just been started to the [`program_leaders`].
pub(super) fn list_leader(pid: u32) -> io::Result<()> {
    let line = Process::of(pid).map(|leader| format!("{}\n", serde_json::json!(leader)));
    program_leaders()?.write_all(line.unwrap_or_default().as_bytes())
}

/// Returns a marker that no other client has, on this or another controller.
pub(super) fn new_marker() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("{}{}", marker_prefix(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Sends `signal` to every marked process on this machine and to the process groups they lead. The
/// `leader` of the program has had it. A second pass catches processes that were forked during the first.
pub(super) fn signal_marked(marker: &str, leader: Option<u32>, signal: Signal) {
    let variable = format!("{CLIENT_MARKER}={marker}");
    let is_marked = |pid: &u32| {
        let environment = Process::of(*pid).map(Process::environment).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|entry| entry == variable.as_bytes())
    };
    for _ in 0..2 {
        let marked =
            Vec::from_iter(procfs::pids().filter(|&pid| Some(pid) != leader).filter(is_marked));
        if marked.is_empty() {
            return;
        }
        for pid in marked.into_iter().map(|pid| Pid::from_raw(pid.cast_signed())) {
            // The process may have ended, and need not lead a group.
            let _ = (killpg(pid, signal), kill(pid, signal));
        }
    }
}
