//! Signals for all processes of a client program, however they fork.
//!
//! The controller may have no right to create cgroups. Instead each program gets a unique marker in
//! its environment, which its descendants inherit, and a process group of its own. A process escapes
//! only if it leaves the group and also clears its environment.

use std::sync::atomic::{AtomicU64, Ordering};

/// The environment variable that holds the marker.
pub(super) const MARKER: &str = "DEPOSED_CLIENT";

/// Returns a marker that no other client has, on this or another controller.
pub(super) fn new_marker() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    format!("{}-{now}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Builds a shell script that sends `signal` to every marked process and to the process groups they
/// lead. A second pass catches processes that were forked during the first.
pub(super) fn signal_script(marker: &str, signal: &str) -> String {
    format!(
        "for pass in 1 2; do
           files=$(grep -lsxzF {MARKER}={marker} /proc/[0-9]*/environ)
           [ -n \"$files\" ] || break
           for file in $files; do
             pid=${{file#/proc/}}; pid=${{pid%/*}}
             kill -s {signal} -- -$pid $pid 2>/dev/null
           done
         done; true"
    )
}
