//! The durable record, kept on each node, of everything that deposed has created or replaced there.

use deposed_agent::deployment::{
    ChangeRecord, DeploymentId, Directory, DirectoryKind, HostNames, RecordChange,
};

use super::error::SystemError;
use crate::{Build, Node, Remote, quote};

/// The record of one system's services, directories and files on one node.
///
/// Teardown works from this record alone, never from the current configuration, so it cannot touch
/// a path that setup did not take over, and it can clean up after a run that was killed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState {
    pub(super) id: DeploymentId,
}

impl NodeState {
    /// Locates the record of `system` on `node`.
    pub fn new(system: &str, node: &Node) -> Self {
        Self { id: DeploymentId::new(system, &node.name) }
    }

    /// The absolute path of a file in the record's directory, which only root can read.
    pub fn path(&self, relative: &str) -> String {
        self.id.record_directory().join(relative).to_string_lossy().into()
    }

    /// Returns the beginning of a shell command that acts on a service: `NAME ACTION` must follow. The actions
    /// are `start`, `stop`, `running`, `list` and `wipe`. It works from the setup until the teardown.
    pub fn service_command(&self) -> String {
        let agent = self.id.agent_link();
        let [agent, system, node] =
            [&agent.to_string_lossy(), self.id.system(), self.id.node()].map(quote);
        format!("{agent} service {system} {node}")
    }

    /// Writes a file that teardown removes, restoring whatever was at `path` before.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable, the previous file cannot be backed up,
    /// or the new one cannot be written.
    pub async fn write_file(
        &self,
        remote: &dyn Remote,
        path: &str,
        contents: &[u8],
        mode: u32,
    ) -> Result<(), SystemError> {
        self.change(remote, RecordChange::BackUpFile(path.into())).await?;
        remote.upload(contents, path, mode).await?;
        self.change(remote, RecordChange::SealFile(path.into())).await
    }

    /// Gives a lab node its host name, and adds all `names` to its `/etc/hosts`, until teardown. A real
    /// host is left as it is.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable, or is a real host on which one of the names
    /// does not lead to its address.
    pub async fn name_hosts(
        &self,
        remote: &dyn Remote,
        names: HostNames,
    ) -> Result<(), SystemError> {
        self.change(remote, RecordChange::NameHosts(names)).await
    }

    /// Creates an empty directory that teardown deletes.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable, or the directory cannot be created or
    /// holds files that deposed did not create.
    pub async fn create_directory(
        &self,
        remote: &dyn Remote,
        path: &str,
    ) -> Result<(), SystemError> {
        let directory =
            Directory { path: path.into(), kind: DirectoryKind::Data, is_handed_over: false };
        self.change(remote, RecordChange::TakeDirectories(vec![directory])).await
    }

    /// Selects one of the store's two builds, durably and until teardown. It is the old one at first.
    ///
    /// # Errors
    /// If the node is unreachable, or has not been set up.
    pub async fn select_build(&self, remote: &dyn Remote, build: Build) -> Result<(), SystemError> {
        self.change(remote, RecordChange::SelectBuild { is_new: build == Build::New }).await
    }

    /// Returns a script for root that runs `old` or `new`, by the build that is selected at that time.
    pub fn by_build(&self, old: &str, new: &str) -> String {
        if old == new {
            return old.to_owned();
        }
        let [marker, old, new] = [&self.id.upgrade_marker().to_string_lossy(), old, new].map(quote);
        format!("if [ -e {marker} ]\nthen eval {new}\nelse eval {old}\nfi\n")
    }

    /// Stops the recorded services (attached units are left running), restores replaced files and
    /// deletes data directories. Logs stay until the next setup.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable or a step fails. The call can be
    /// repeated.
    pub async fn teardown(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        self.change(remote, RecordChange::TearDown).await
    }

    pub(super) async fn change(
        &self,
        remote: &dyn Remote,
        change: RecordChange,
    ) -> Result<(), SystemError> {
        Ok(remote.ask(ChangeRecord { deployment: self.id.clone(), change }).await?)
    }
}
