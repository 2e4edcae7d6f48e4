//! The files through which agents and the forwarder share the table of links.
//!
//! An agent adds an entry by writing `NAME.entry`, and takes it out by deleting that file. The forwarder
//! answers both in `NAME.status`. Agents hold the journal's lock, so only one of them writes at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fault::LinkFault;
use crate::member::entered_network;
use crate::sys::files::{self, read_json, write_json};
use crate::sys::pid_file::PidFile;
use crate::sys::process::wait_until;
use crate::{AgentError, Result, StateDir};

/// The time in which the forwarder must answer. It may first have to finish a restart of the store.
const ANSWER_TIME: Duration = Duration::from_secs(15);

/// The packets that one entry has selected on one link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkCounts {
    /// All of them. A GSO packet counts once.
    pub packets: u64,
    /// Those on the store's ports or in its IP protocols.
    pub store_packets: u64,
    /// Those that were dropped.
    pub lost: u64,
    /// Those that a closed link of a storm kept back.
    pub kept: u64,
    /// Those that overtook others, or that a storm let others overtake.
    pub reordered: u64,
    /// Those that have been passed on.
    pub passed: u64,
    /// The total time for which those were held, in nanoseconds.
    pub held_ns: u64,
}

/// The counters of one entry, which are the figures of its fault's observations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkStatus {
    /// The counts of each link, by the name of its peer.
    pub links: BTreeMap<String, LinkCounts>,
    /// The times that a storm has killed the store.
    pub restarts: u64,
    /// Whether the entry is out of the table, and has passed on all packets that it held.
    pub is_released: bool,
}

/// The table of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Table {
    state: StateDir,
    /// The number of a member's network namespace. A restart may give it another, which needs its own forwarder.
    #[serde(default)]
    network: Option<u64>,
}

impl Table {
    pub(super) fn of(state: &StateDir) -> Self {
        Self { state: state.clone(), network: entered_network() }
    }

    /// Adds an entry, and waits until the forwarder applies it. Starts one if there is none.
    pub(super) fn insert(&self, fault: &LinkFault) -> Result<()> {
        let name = &fault.chain;
        files::remove(&self.file(name, "status"))?;
        files::save(&self.file(name, "entry"), fault)?;
        let started = match self.has_forwarder() {
            true => None,
            false => Some(self.state.spawn_agent(&["forward"])?),
        };
        let has_failed = || started.as_ref().is_some_and(|reaper| reaper.is_finished());
        wait_until(ANSWER_TIME, || self.status(name).is_some() || has_failed());
        if self.status(name).is_some() {
            return Ok(());
        }
        let reason = fs::read_to_string(self.file("forwarder", "failed"));
        let reason = reason.unwrap_or_else(|_| "the forwarder does not answer".into());
        Err(AgentError::new("change the table of links", reason))
    }

    /// Takes an entry out, and waits until it has passed on its packets.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        files::remove(&self.file(name, "entry"))?;
        let is_applied = || self.status(name).is_some_and(|status| !status.is_released);
        wait_until(ANSWER_TIME, || !is_applied() || !self.has_forwarder());
        if is_applied() && self.has_forwarder() {
            // The other entries end with it, and their evidence says so.
            return self.forwarder().kill();
        }
        Ok(())
    }

    /// Returns the last status of an entry that has been removed, and deletes it. After the last
    /// entry, neither a process nor a file is left.
    pub(super) fn forget(&self, name: &str) -> Result<LinkStatus> {
        let status = self.status(name).unwrap_or_default();
        files::remove(&self.file(name, "status"))?;
        if self.names().is_empty() {
            self.forwarder().kill()?;
            files::remove_tree(&self.directory())?;
        }
        Ok(status)
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        let mut paths = files::entries(&self.directory());
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "entry"));
        paths.iter().filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect()
    }

    pub(super) fn entry(&self, name: &str) -> Option<LinkFault> {
        read_json(&self.file(name, "entry"))
    }

    pub(super) fn status(&self, name: &str) -> Option<LinkStatus> {
        read_json(&self.file(name, "status"))
    }

    /// Publishes the status of an entry. A failure shows as missing evidence.
    pub(super) fn publish(&self, name: &str, status: &LinkStatus) {
        let _ = write_json(&self.file(name, "status"), status);
    }

    /// Leaves the reason why the forwarder ends for the agent that has started it.
    pub(super) fn publish_failure(&self, error: &AgentError) {
        let _ = fs::write(self.file("forwarder", "failed"), error.to_string());
    }

    pub(super) fn has_forwarder(&self) -> bool {
        self.forwarder().process().is_some()
    }

    pub(super) fn forwarder(&self) -> PidFile {
        PidFile(self.file("forwarder", "pid"))
    }

    fn directory(&self) -> PathBuf {
        let name = self.network.map_or("links".into(), |network| format!("links-{network}"));
        self.state.volatile().join(name)
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.directory().join(format!("{name}.{extension}"))
    }
}
