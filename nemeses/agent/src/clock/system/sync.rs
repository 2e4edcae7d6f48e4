//! Finding time-sync daemons.
//!
//! They are paused with SIGSTOP during a clock fault, which works under any service manager and
//! preserves their frequency estimates.

use crate::Process;
use crate::sys::procfs;

/// Daemon names as in `/proc/PID/comm`, which is truncated to 15 bytes.
const NAMES: [&str; 8] = [
    "chronyd",
    "ntpd",
    "openntpd",
    "systemd-timesyn",
    "ptp4l",
    "phc2sys",
    "vmtoolsd",
    "VBoxService",
];

pub(super) fn daemons() -> Vec<Process> {
    let pids = procfs::pids().filter(|pid| NAMES.contains(&procfs::name(*pid).as_str()));
    pids.filter_map(Process::of).collect()
}
