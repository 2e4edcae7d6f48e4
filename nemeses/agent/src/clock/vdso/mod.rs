//! Changing the time that another process sees, by patching its vDSO through ptrace.
//!
//! The first bytes of `clock_gettime`, `gettimeofday` and `time` are replaced by a jump to code
//! that makes the system call and adds the offset in a shared [`ClockCell`](crate::clock::ClockCell). This
//! covers C libraries, Go and language VMs. `CLOCK_MONOTONIC` is unchanged, as in a real clock
//! jump.
//!
//! Direct system calls and kernel timers are not affected, and an exec removes the patch. Patching
//! can make a blocking call return `EINTR`, as SIGSTOP does.

mod arch;
mod error;
mod image;
mod patch;
mod tracee;

pub use error::Error;
pub use patch::{Reading, check, has_cell, is_patched, patch, read_clock, restore};
