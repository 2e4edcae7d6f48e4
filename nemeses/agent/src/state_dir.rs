//! The directories in which the agent keeps its state on a node.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;

use serde::{Deserialize, Serialize};

use crate::member::{Container, Member, in_host_network};
use crate::sys::files;
use crate::{AgentError, Result};

/// The file in a member's directory that has its [`StateDir`].
const MEMBER_FILE: &str = "member.json";

/// A volatile directory, which a reboot empties, and a persistent one. Those of a member are below the host's
/// volatile one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDir {
    volatile: PathBuf,
    persistent: PathBuf,
    /// For a member, its container and the state of its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    member: Option<Box<(Container, Self)>>,
}

impl Default for StateDir {
    fn default() -> Self {
        Self::new("/run/deposed", "/var/lib/deposed-agent")
    }
}

impl StateDir {
    /// Uses the given directories instead of `/run/deposed` and `/var/lib/deposed-agent`.
    pub fn new(volatile: impl Into<PathBuf>, persistent: impl Into<PathBuf>) -> Self {
        Self { volatile: volatile.into(), persistent: persistent.into(), member: None }
    }

    /// Like [`Self::new`], for an instance that another one has started. If the directories are a member's, this
    /// whole process acts for that member.
    pub fn inherit(volatile: &str, persistent: &str) -> Self {
        let state = Self::of_member_in(volatile.as_ref());
        let state = state.unwrap_or_else(|| Self::new(volatile, persistent));
        if let Some(container) = state.container() {
            container.clone().adopt();
        }
        state
    }

    fn of_member_in(directory: &Path) -> Option<Self> {
        files::read_json(&directory.join(MEMBER_FILE))
    }

    /// Returns the state of a member of this host, and creates it if its container is new.
    pub(crate) fn open_member(&self, member: Member) -> Result<Self> {
        let key = files::sha256(serde_json::json!(member).to_string().as_bytes());
        let directory = self.volatile.join("members").join(&key.unwrap_or_default()[..16]);
        let mut state = Self::new(&directory, directory.join("persistent"));
        let file = directory.join(MEMBER_FILE);
        state.member = Some(Box::new((Container { member, directory }, self.clone())));
        if !file.exists() {
            let _lock = state.lock_journal()?;
            files::save(&file, &state)?;
        }
        Ok(state)
    }

    /// Returns the state of a member's container.
    pub(crate) fn of(container: &Container) -> Result<Self> {
        Self::of_member_in(&container.directory)
            .ok_or_else(|| container.error("find the state of", "it has been removed"))
    }

    /// Returns the state of the member that the calling thread acts for, or else this one.
    pub(crate) fn current(&self) -> Result<Self> {
        Container::current().map_or_else(|| Ok(self.clone()), |container| Self::of(&container))
    }

    /// Lists the states of all containers that are or were members on this host.
    pub(crate) fn members(&self) -> Vec<Self> {
        let directories = files::entries(&self.volatile.join("members"));
        directories.iter().filter_map(|directory| Self::of_member_in(directory)).collect()
    }

    pub(crate) fn container(&self) -> Option<&Container> {
        self.member.as_deref().map(|(container, _)| container)
    }

    pub(crate) fn host(&self) -> Self {
        self.member.as_deref().map_or(self, |(_, host)| host).clone()
    }

    /// Does some work for the owner of this state: [as a member](Container::act), or else directly.
    pub(crate) fn act<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        match self.container() {
            Some(container) => container.act(work),
            None => work(),
        }
    }

    /// Returns the directory for locks, the lease and records of faults that end with a reboot.
    pub fn volatile(&self) -> &Path {
        &self.volatile
    }

    /// Returns the directory for the executable and records of faults that survive a reboot.
    pub fn persistent(&self) -> &Path {
        &self.persistent
    }

    /// Returns whether any state is kept below `dir`, where a disk fault would disturb it.
    pub(crate) fn is_inside(&self, dir: &Path) -> bool {
        self.volatile.starts_with(dir) || self.persistent.starts_with(dir)
    }

    /// Waits for the lock that serializes all changes of the journal.
    pub(crate) fn lock_journal(&self) -> Result<files::Lock> {
        files::lock(&self.volatile.join("lock"))
    }

    /// Prepares another instance of this program on the same state.
    pub(crate) fn agent_command(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new(own_program()?);
        command.arg("--home").args([&self.volatile, &self.persistent]).args(args).current_dir("/");
        Ok(command)
    }

    /// Starts such an instance, detached from the connection. Returns the thread that reaps it.
    pub(crate) fn spawn_agent(&self, args: &[&str]) -> Result<JoinHandle<()>> {
        let failed = |error| AgentError::new(format!("start the agent with {args:?}"), error);
        let mut command = self.agent_command(args)?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = in_host_network(|| command.spawn().map_err(failed))?;
        Ok(std::thread::spawn(move || drop(child.wait())))
    }
}

/// Returns the path of this program.
pub(crate) fn own_program() -> Result<PathBuf> {
    let program =
        std::env::current_exe().map_err(|error| AgentError::new("find the agent", error))?;
    // Two controllers may have installed the same program at once, the second replacing the first.
    Ok(program.to_string_lossy().trim_end_matches(" (deleted)").into())
}
