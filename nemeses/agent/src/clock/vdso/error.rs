//! Errors in tracing and patching a process.

use std::io;

/// The reason why a process could not be patched or restored. The process keeps running.
#[derive(Debug, thiserror::Error)]
pub(in crate::clock) enum Error {
    #[error("process {pid} has ended")]
    Gone { pid: u32 },
    #[error(
        "process {pid} cannot be traced: {}",
        match tracer {
            0 => "CAP_SYS_PTRACE is missing, or /proc/sys/kernel/yama/ptrace_scope is 3".to_owned(),
            tracer => format!("process {tracer} already traces it (a debugger, strace)"),
        }
    )]
    NotAllowed { pid: u32, tracer: u32 },
    #[error("process {pid} cannot be patched: {reason}")]
    Unsupported { pid: u32, reason: &'static str },
    #[error(
        "a thread of process {pid} does not stop: it is frozen, or blocked on disk I/O or in vfork"
    )]
    Stuck { pid: u32 },
    #[error("failed to {attempted} of process {pid}: {source}")]
    Trace { pid: u32, attempted: &'static str, source: io::Error },
    #[error("{name} in process {pid} failed: {source}")]
    Call { pid: u32, name: &'static str, source: io::Error },
    #[error("code injected into process {pid} raised signal {signal}")]
    Faulted { pid: u32, signal: i32 },
}
