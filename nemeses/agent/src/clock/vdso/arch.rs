//! Selects the architecture-specific code.

#[cfg(target_arch = "x86_64")]
#[path = "x86_64.rs"]
mod processor;

#[cfg(target_arch = "aarch64")]
#[path = "aarch64.rs"]
mod processor;

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
compile_error!("process clock faults are implemented only for x86-64 and aarch64");

pub(super) use processor::*;
