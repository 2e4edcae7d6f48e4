//! Undoing whatever faults a node has, without knowing the run that injected them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::deployment::hold;
use crate::member::Container;
use crate::network::remove_stray_rules;
use crate::session::Session;
use crate::state_dir::own_program;
use crate::sys::tool::Tool;
use crate::sys::{files, process_tree, procfs};
use crate::watchdog::has_watchdog;
use crate::{Journal, Lease, Record, Request, Result, Spec, StateDir, store_build};

/// Expires the lease and undoes everything in the journal, and does the same for the members on a host.
///
/// # Errors
/// Returns the error of the first undo that failed. A running watchdog keeps retrying it.
pub fn heal(state: &StateDir) -> Result<()> {
    with_members(state, |state| {
        let journal = Journal::lock(state)?;
        Lease::new(state).end()?;
        journal.undo_all()
    })
}

/// Undoes the faults in the journal, the newest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Heal {
    /// Before a run: also the faults of other versions of the agent, and firewall rules without a record.
    /// It deletes those versions, and the builds that are no longer used.
    Leftovers,
    /// For a run that goes on: all but the timekeepers, whose end would make clocks jump, and the standing
    /// delays between regions.
    Faults,
    /// After a run: all.
    Everything,
}

impl Request for Heal {
    type Reply = ();
    const TIME_LIMIT: Duration = Duration::from_secs(120);

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let state = &session.state().current()?;
        match self {
            Self::Leftovers if state.container().is_none() => {
                let others = retire_other_versions(state);
                heal(state).and(remove_stray_rules(&[])).and(others)?;
                forget_former_members(state)?;
                store_build::remove_unused()
            }
            Self::Faults => with_members(state, undo_faults),
            Self::Leftovers | Self::Everything => heal(state),
        }
    }
}

fn undo_faults(state: &StateDir) -> Result<()> {
    let journal = Journal::lock(state)?;
    let undone = journal
        .undo_where(|spec| !matches!(spec, Spec::Timekeeper(_)) && standing_chain(spec).is_none());
    // No reboot restores a member's rules, and its network may be the host's.
    if state.container().is_some() {
        return undone;
    }
    let records = journal.records()?;
    let kept = records.iter().filter_map(|record| standing_chain(&record.spec));
    undone.and(remove_stray_rules(&Vec::from_iter(kept)))
}

/// Heals a host and all members on it, or one member, and lets their containers run. Returns the first error.
fn with_members(state: &StateDir, undo: fn(&StateDir) -> Result<()>) -> Result<()> {
    let mut result = Ok(());
    for state in [state.clone()].into_iter().chain(state.members()) {
        result = result.and(undo(&state)).and(state.container().map_or(Ok(()), hold::release));
    }
    result
}

/// Deletes the state of the containers that are gone. They must have been healed.
fn forget_former_members(host: &StateDir) -> Result<()> {
    for state in host.members() {
        if !state.container().is_some_and(Container::has_network) && !has_watchdog(&state)? {
            files::remove_tree(state.volatile())?;
        }
    }
    Ok(())
}

/// Returns the firewall chain of a standing delay.
fn standing_chain(spec: &Spec) -> Option<String> {
    match spec {
        Spec::Links(fault) if fault.is_standing => Some(fault.chain.clone()),
        _ => None,
    }
}

/// Lets each other version of the agent heal, since only it may understand its records. Then deletes
/// those that are not running.
fn retire_other_versions(state: &StateDir) -> Result<()> {
    let own = own_program()?;
    let mut others = files::entries(state.persistent());
    others.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        *path != own && name.starts_with("agent-") && path.extension().is_none()
    });
    for other in others {
        // One that fails may have met the records of this version, which heals next.
        let _ = Tool::new(&other.to_string_lossy()).args(["heal"]).run();
        let runs_it = |pid: &u32| procfs::program(pid).is_some_and(|program| program == other);
        if !process_tree::all_pids().iter().any(runs_it) {
            files::remove(&other)?;
        }
    }
    Ok(())
}

/// Lists the names of the faults that may be active, the oldest first. A host adds those of its members, as in
/// `kill-3 on pg-0`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListFaults;

impl Request for ListFaults {
    type Reply = Vec<String>;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Vec<String>> {
        let own = session.state().current()?;
        let mut names = Vec::new();
        for state in [own.clone()].into_iter().chain(own.members()) {
            for Record { name, .. } in Journal::lock(&state)?.records()? {
                names.push(match state.container().filter(|_| state != own) {
                    Some(container) => format!("{name} on {}", container.member.name),
                    None => name,
                });
            }
        }
        Ok(names)
    }
}
