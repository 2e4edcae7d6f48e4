//! Changing the time that another process reads.
//!
//! Programs read the time by calling `clock_gettime`, `gettimeofday` or `time` in the vDSO, whose
//! addresses they look up once. A patch maps wrappers into the process, and replaces those addresses in
//! the vDSO's symbol table and in the variables of every program and library. A wrapper calls the real
//! `clock_gettime` and adds the offset in the shared clock page. It makes no system
//! call, which would be slow under a tracer. This covers C libraries, Go and language VMs.
//!
//! The tracer converts the results of direct system calls. Patching can make a
//! blocking call return `EINTR`, as SIGSTOP does.

mod descriptor;
mod error;
mod image;
mod patch;
mod tracee;
mod wrappers;

pub(super) use image::is_running_in;
pub(super) use patch::{is_patched, last_offset_ns, patch, restore};
pub(super) use tracee::Stopped;
