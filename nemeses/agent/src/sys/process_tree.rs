//! Process trees. Faults start from the sessions of all of a service's processes, and use this
//! module to follow later forks.

use std::collections::{BTreeMap, BTreeSet};

use super::procfs::{self, Stat};
use crate::Process;

/// Reads all live processes of this pid namespace.
fn all() -> Vec<Stat> {
    procfs::pids().filter_map(Stat::of_live).collect()
}

/// Also reads the zombies that still have other threads, and so hold their files and ports.
pub(crate) fn all_with_resources() -> Vec<Stat> {
    procfs::pids().filter_map(Stat::with_resources).collect()
}

/// Returns the session of a live process.
pub(crate) fn session_of(process: Process) -> Option<u32> {
    let stat = Stat::with_resources(process.pid)?;
    (stat.process == process).then_some(stat.session)
}

/// Returns the members of `sessions` and all their descendants.
pub(crate) fn members(sessions: &BTreeSet<u32>) -> Vec<Process> {
    select(&all(), |stat| sessions.contains(&stat.session))
}

/// Returns those of `roots` that are alive, and all their descendants.
pub(crate) fn with_descendants(roots: &[Process]) -> Vec<Process> {
    select(&all(), |stat| roots.contains(&stat.process))
}

/// Returns the processes that were started with an environment variable.
pub(crate) fn with_variable(name: &str) -> Vec<Process> {
    with_value_prefix(name, "")
}

/// Returns the processes that were started with an environment variable whose value starts with `prefix`.
pub(crate) fn with_value_prefix(name: &str, prefix: &str) -> Vec<Process> {
    let prefix = format!("{name}={prefix}");
    with_environment(|entry| entry.starts_with(prefix.as_bytes()))
}

/// Returns the processes that were started with one value of an environment variable.
pub(crate) fn with_setting(name: &str, value: &str) -> Vec<Process> {
    let setting = format!("{name}={value}");
    with_environment(|entry| entry == setting.as_bytes())
}

fn with_environment(is_wanted: impl Fn(&[u8]) -> bool) -> Vec<Process> {
    let mut processes = all_processes();
    processes.retain(|process| process.environment().split(|&byte| byte == 0).any(&is_wanted));
    processes
}

/// Selects the processes that are roots or descend from one.
pub(crate) fn select(all: &[Stat], is_root: impl Fn(&Stat) -> bool) -> Vec<Process> {
    let parents: BTreeMap<u32, &Stat> = all.iter().map(|stat| (stat.process.pid, stat)).collect();
    let belongs = |stat: &&Stat| {
        let mut stat = *stat;
        // The depth limit guards against a cycle of reused pids.
        for _ in 0..64 {
            if is_root(stat) {
                return true;
            }
            match parents.get(&stat.parent) {
                Some(parent) => stat = parent,
                None => return false,
            }
        }
        false
    };
    all.iter().filter(belongs).map(|stat| stat.process).collect()
}

/// Returns the pids of all live processes.
pub(crate) fn all_pids() -> Vec<u32> {
    all().iter().map(|stat| stat.process.pid).collect()
}

/// Returns all live processes.
pub(crate) fn all_processes() -> Vec<Process> {
    all().iter().map(|stat| stat.process).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(pid: u32, parent: u32, session: u32) -> Stat {
        let text = format!(
            "{pid} (a) b (c) S {parent} {pid} {session} 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 777 1 1 1 \
             1 1 4242 0 0"
        );
        Stat::parse(&text).unwrap()
    }

    #[test]
    fn descendants_in_other_sessions_are_members() {
        let all =
            [stat(1, 0, 1), stat(10, 1, 10), stat(11, 10, 10), stat(12, 11, 12), stat(13, 1, 13)];
        let pids: Vec<u32> =
            select(&all, |stat| stat.session == 10).iter().map(|process| process.pid).collect();
        assert_eq!(pids, [10, 11, 12]);
        assert_eq!(all[1].process, Process { pid: 10, start_ticks: 777 });
    }

    #[test]
    fn a_truncated_stat_is_ignored() {
        assert!(Stat::parse("7 (sh) Z 1 7 7 0 -1 0").is_none());
        assert!(Stat::parse("7").is_none());
    }
}
