//! Inspection and signalling of local processes.

use std::process::{Child, Command};

use deposed_agent::procfs::{self, Stat};

/// Every process that descends from one, itself included.
pub(crate) fn process_tree(of: u32) -> Vec<u32> {
    let all = Vec::from_iter(procfs::pids().filter_map(Stat::of));
    let mut process_tree = vec![of];
    let mut next = 0;
    while next < process_tree.len() {
        let parent = process_tree[next];
        process_tree
            .extend(all.iter().filter(|stat| stat.parent == parent).map(|stat| stat.process.pid));
        next += 1;
    }
    process_tree
}

/// Whether a process exists and is not a zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    Stat::of_live(pid).is_some()
}

pub(crate) fn signal(child: &Child, name: &str) {
    let status = Command::new("kill").args(["-s", name, &child.id().to_string()]).status().unwrap();
    assert!(status.success(), "kill -s {name}");
}

/// Sends a signal to some processes, of which any may have ended.
pub(crate) fn signal_all(pids: &[u32], name: &str) {
    let pids = pids.iter().map(u32::to_string);
    Command::new("kill").args(["-s", name]).args(pids).output().unwrap();
}
