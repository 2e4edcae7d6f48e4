//! The durable record, kept on each node, of everything that deposed has created or replaced there.

use std::time::Duration;

use super::error::{SystemError, run_step};
use crate::{Build, Command, Node, Remote, quote};

/// Deleting a large data directory on a slow disk takes a while.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// The record of one system's services, directories and files on one node.
///
/// Teardown works from this record alone, never from the current configuration, so it cannot touch
/// a path that setup did not claim, and it can clean up after a run that was killed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState {
    /// `SYSTEM/NODE`. The node's name is included because several nodes may share a machine.
    pub(super) id: String,
}

impl NodeState {
    /// Locates the record of `system` on `node`.
    pub fn new(system: &str, node: &Node) -> Self {
        let component = |name: &str| name.replace('/', "_").replace("..", "__");
        Self { id: format!("{}/{}", component(system), component(&node.name)) }
    }

    /// Lists the systems that deposed has set up on a node's machine and not torn down, under any name of
    /// the node.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable.
    pub async fn leftovers(remote: &dyn Remote) -> Result<Vec<Self>, SystemError> {
        let script = r#"cd /var/lib/deposed-state 2>/dev/null || exit 0
            for id in */*; do
                own_data=$(grep -ls '^/var/lib/deposed/' "$id"/data/*)
                for record in "$id"/services/* "$id"/files/* $own_data; do
                    [ ! -e "$record" ] || { printf '%s\n' "$id" && break; }
                done
            done"#;
        let ids = run_step(remote, "look for leftovers", Command::new(script).idempotent()).await?;
        Ok(ids.lines().map(|id| Self { id: id.to_owned() }).collect())
    }

    /// The name of the system.
    pub fn system(&self) -> &str {
        self.id.split('/').next().unwrap_or_default()
    }

    /// Tears down what a run has left, without the user's consent to destroy any data. If a directory was
    /// handed over to that run or is in use again, this only stops the services, and returns the reason.
    ///
    /// # Errors
    /// As for [`Self::teardown`].
    pub async fn remove_leftover(
        &self,
        remote: &dyn Remote,
    ) -> Result<Option<String>, SystemError> {
        let reason = self.run(remote, "remove leftovers", "remove_leftover").await?;
        Ok(Some(reason).filter(|reason| !reason.is_empty()))
    }

    /// The absolute path of a file in the record's directory, which only root can read.
    pub fn path(&self, relative: &str) -> String {
        // Outside /var/lib/deposed, which disk faults may fill or cut off.
        format!("/var/lib/deposed-state/{}/{relative}", self.id)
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
        let step = format!("write {path}");
        self.run(remote, &step, &format!("back_up_file {}", quote(path))).await?;
        remote.upload(contents, path, mode).await?;
        self.run(remote, &step, &format!("seal_file {}", quote(path))).await.map(drop)
    }

    /// Gives a lab node the host name `own`, and adds `lines` to its `/etc/hosts`, until teardown. A real
    /// host is left as it is.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable, or is a real host on which one of the names
    /// does not lead to its address.
    pub async fn name_hosts(
        &self,
        remote: &dyn Remote,
        own: &str,
        lines: &str,
    ) -> Result<(), SystemError> {
        let script = format!("name_hosts {} {}", quote(own), quote(lines));
        self.run(remote, "set the host names", &script).await.map(drop)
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
        let script = format!("claim_directory data {} false", quote(path));
        self.run(remote, &format!("create {path}"), &script).await.map(drop)
    }

    /// Selects one of the store's two builds, durably and until teardown. It is the old one at first.
    ///
    /// # Errors
    /// If the node is unreachable, or has not been set up.
    pub async fn select_build(&self, remote: &dyn Remote, build: Build) -> Result<(), SystemError> {
        self.run(remote, "select the build", &format!("select_build {build}")).await.map(drop)
    }

    /// Returns a script for root that runs `old` or `new`, by the build that is selected at that time.
    pub fn by_build(&self, old: &str, new: &str) -> String {
        if old == new {
            return old.to_owned();
        }
        let [marker, old, new] = [&self.path("upgraded"), old, new].map(quote);
        format!("if [ -e {marker} ]\nthen eval {new}\nelse eval {old}\nfi\n")
    }

    /// Stops the recorded services (attached units are left running), restores replaced files and
    /// deletes data directories. Logs stay until the next setup.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable or a step fails. The call can be
    /// repeated.
    pub async fn teardown(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        self.run(remote, "teardown", "teardown").await.map(drop)
    }

    pub(super) async fn run(
        &self,
        remote: &dyn Remote,
        step: &str,
        body: &str,
    ) -> Result<String, SystemError> {
        let command = Command::new(self.script(body)).idempotent().deadline(STEP_TIMEOUT);
        run_step(remote, step, command).await
    }

    /// Prefixes `body` with the shared shell functions.
    pub(super) fn script(&self, body: &str) -> String {
        format!(
            "id={}\nstate={}\n{}\n{}\n{}\n{body}\n",
            quote(&self.id),
            quote(self.path("").trim_end_matches('/')),
            include_str!("scripts/node.sh"),
            include_str!("scripts/ownership.sh"),
            super::data_disk::SCRIPT,
        )
    }
}
