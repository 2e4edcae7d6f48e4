//! Whether the node allows tracing.

use std::process::{Command, Stdio};

use crate::sys::procfs::{kernel_setting, status_mask};
use crate::sys::ptrace;

/// The number of the capability in `capabilities(7)`.
const CAP_SYS_PTRACE: u32 = 19;

/// Returns the reason, with its remedy, why services cannot be traced here.
pub(crate) fn check() -> Result<(), String> {
    if kernel_setting("yama/ptrace_scope") == "3" {
        return Err("kernel.yama.ptrace_scope is 3; set it to 2 or less and reboot".into());
    }
    let capabilities = status_mask(std::process::id(), "CapEff");
    if capabilities.is_some_and(|mask| mask & (1 << CAP_SYS_PTRACE) == 0) {
        return Err("root lacks CAP_SYS_PTRACE; in a container, add that capability".into());
    }
    try_on_child().map_err(|error| {
        format!("{error}; tracing needs Linux 5.3, and a seccomp or SELinux policy that allows it")
    })
}

/// Makes the requests that a tracer needs, which a security policy or an old kernel may refuse.
fn try_on_child() -> std::io::Result<()> {
    let mut child =
        Command::new("/bin/sh").args(["-c", "read line"]).stdin(Stdio::piped()).spawn()?;
    let tid = child.id().cast_signed();
    let result = ptrace::seize(tid)
        .and_then(|()| ptrace::interrupt(tid))
        .and_then(|()| ptrace::consume(tid))
        .and_then(|()| ptrace::syscall_stop(tid));
    child.kill()?;
    child.wait()?;
    result.map(drop)
}
