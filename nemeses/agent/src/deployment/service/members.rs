//! Finding all processes of a service, however they were forked.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::Process;
use crate::sys::procfs::Stat;
use crate::sys::{files, process_tree};

/// The environment variable that every process of a service inherits, with its run directory.
pub(super) const SERVICE_MARKER: &str = "DEPOSED_SERVICE";

/// The places from which the search for a service's processes begins.
#[derive(Default)]
pub(super) struct Location {
    /// The process that was started. It may have exited.
    pub(super) main: Option<Process>,
    pub(super) cgroup: Option<PathBuf>,
    /// The value of [`SERVICE_MARKER`], which stands in for a cgroup.
    pub(super) marker: Option<String>,
}

impl Location {
    /// Lists the live processes, the main one first.
    ///
    /// Members are the processes in the cgroup or below it, the session of the main process, and all
    /// descendants of those. PAM, for one, moves a child of `su` into another cgroup.
    pub(super) fn members(&self) -> Vec<Process> {
        let known = match (&self.cgroup, &self.marker) {
            (Some(cgroup), _) => pids_in(cgroup),
            (None, Some(marker)) => {
                let marked = process_tree::with_setting(SERVICE_MARKER, marker);
                marked.iter().map(|process| process.pid).collect()
            }
            (None, None) => BTreeSet::new(),
        };
        if known.is_empty() && self.main.is_none() {
            return Vec::new();
        }
        let all = process_tree::all_with_resources();
        let main = self.main.filter(|main| all.iter().any(|stat| stat.process == *main));
        let is_root = |stat: &Stat| {
            known.contains(&stat.process.pid)
                || main.is_some_and(|main| stat.process == main || stat.session == main.pid)
        };
        let mut members = process_tree::select(&all, is_root);
        members.sort_by_key(|process| (Some(*process) != main, process.start_ticks, process.pid));
        members
    }
}

/// Lists the processes in a cgroup and below it.
fn pids_in(cgroup: &Path) -> BTreeSet<u32> {
    let listed = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    // A process outside this pid namespace is listed as 0.
    let mut pids = BTreeSet::from_iter(
        listed.lines().filter_map(|pid| pid.parse().ok()).filter(|&pid| pid > 1),
    );
    pids.extend(files::subdirectories(cgroup).iter().flat_map(|child| pids_in(child)));
    pids
}
