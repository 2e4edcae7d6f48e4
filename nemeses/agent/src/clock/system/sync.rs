//! Finding time-sync daemons.
//!
//! They are paused with SIGSTOP during a clock fault, which works under any service manager and
//! preserves their frequency estimates.

use std::fs;

use crate::Process;
use crate::sys::process_tree;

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
    let pids =
        process_tree::all_pids().into_iter().filter(|pid| NAMES.contains(&name(*pid).as_str()));
    pids.filter_map(Process::of).collect()
}

pub(super) fn name(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default().trim().to_owned()
}
