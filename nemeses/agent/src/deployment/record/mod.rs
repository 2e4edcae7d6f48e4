//! The durable record of what deposed owns on a node. No other code deletes or replaces files during
//! a setup or a teardown.
//!
//! Each entry is synced before the change that it describes, because the test itself cuts the power.
//! In the record's directory are:
//!
//! - `data/KEY` and `log/KEY`: a [directory](directories) that was taken over.
//! - `files/KEY/`: a [file](replaced_files) that was written, with the original.
//! - `parents`: the parent directories that had to be created.
//! - `sequence`: a number that is greater than that of every earlier setup on the machine.
//! - `named`: exists while a lab node has the [host name](host_names) of a description.
//! - `staged/SERVICE/`: the files that are mounted in the image of a service.
//! - `services/`, `start-order`, `agent` and `upgraded`, which belong to the [services](super::service).

pub(super) mod directories;
pub(super) mod host_names;
pub(super) mod replaced_files;

use std::fs::{self, DirBuilder};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use directories::{Directory, DirectoryKind};
pub use host_names::HostNames;
use serde::{Deserialize, Serialize};

use super::id::DeploymentId;
use crate::session::Session;
use crate::sys::{files, rooted};
use crate::{AgentError, Request, Result};

/// The time limit of a step that may have to delete a large directory on a slow disk.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Changes the node, and the record of a deployment with it.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The change.
    pub change: RecordChange,
}

/// A change that a deployment's record keeps track of.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordChange {
    /// Leaves each directory empty and recorded as deposed's own. Parents must come first.
    TakeDirectories(Vec<Directory>),
    /// Saves whatever is at a path, which the controller is about to write.
    BackUpFile(PathBuf),
    /// Notes the contents of a file that has been written, so that later edits can be told.
    SealFile(PathBuf),
    /// Gives a lab node its host names. On a real host they are only checked.
    NameHosts(HostNames),
    /// Selects one of the store's two builds.
    SelectBuild {
        /// Whether it is the second.
        is_new: bool,
    },
    /// Makes the whole record durable, with the files that are staged in it.
    Sync,
    /// Stops the services, restores the files, and deletes the data. Logs stay until the next setup.
    TearDown,
}

impl Request for ChangeRecord {
    type Reply = ();
    const TIME_LIMIT: Duration = TIME_LIMIT;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let record = Record::of(&self.deployment);
        match self.change {
            RecordChange::TakeDirectories(directories) => {
                let _lock = lock()?;
                directories.iter().try_for_each(|directory| directory.take(&record))
            }
            RecordChange::BackUpFile(path) => {
                let _lock = lock()?;
                replaced_files::back_up(&record, &path)
            }
            RecordChange::SealFile(path) => {
                let _lock = lock()?;
                replaced_files::seal(&record, &path)
            }
            RecordChange::NameHosts(names) => {
                let _lock = lock()?;
                names.apply(&record)
            }
            RecordChange::SelectBuild { is_new: true } => {
                files::sync(&record.directory)?;
                files::save(&self.deployment.upgrade_marker(), &())
            }
            RecordChange::SelectBuild { is_new: false } => {
                files::remove(&self.deployment.upgrade_marker())?;
                files::sync(&record.directory)
            }
            RecordChange::Sync => files::sync_tree(&record.directory),
            RecordChange::TearDown => super::teardown::tear_down(session.state(), &self.deployment),
        }
    }
}

/// Takes the lock on all records, which nodes that share a machine would otherwise change at once.
pub(super) fn lock() -> Result<files::Lock> {
    files::lock("/run/deposed/records.lock".as_ref())
}

/// The record of one deployment.
pub(super) struct Record {
    pub(super) directory: PathBuf,
}

impl Record {
    pub(super) fn of(deployment: &DeploymentId) -> Self {
        Self { directory: deployment.record_directory() }
    }

    /// Lists the records of the machine.
    pub(super) fn all() -> Vec<Self> {
        DeploymentId::all().iter().map(Self::of).collect()
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.directory.join(relative)
    }

    /// Returns the place of the entry about `subject` in one of the record's directories.
    fn entry(&self, kind: &str, subject: &Path) -> PathBuf {
        let key = files::sha256(subject.as_os_str().as_bytes()).unwrap_or_default();
        self.path(kind).join(&key[..32])
    }

    /// Creates the record, unless it exists, and returns its [sequence number](Self::sequence).
    pub(super) fn open(&self) -> Result<u64> {
        if let Some(sequence) = self.sequence() {
            return Ok(sequence);
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        created.map_err(AgentError::at("create", &self.directory))?;
        let sequence = Self::all().iter().filter_map(Self::sequence).max().unwrap_or(0) + 1;
        files::save(&self.path("sequence"), &sequence)?;
        self.directory.ancestors().skip(1).take(3).try_for_each(files::sync)?;
        Ok(sequence)
    }

    /// Returns the position of the setup among those on the machine. Clock faults do not affect it.
    pub(super) fn sequence(&self) -> Option<u64> {
        files::read_json(&self.path("sequence"))
    }

    /// Creates the missing directories above `path`, and records them.
    fn make_parents(&self, path: &Path) -> Result<()> {
        let missing =
            Vec::from_iter(path.ancestors().skip(1).take_while(|parent| !parent.is_dir()));
        if missing.is_empty() {
            return Ok(());
        }
        let mut parents = self.parents();
        parents.extend(missing.iter().rev().map(PathBuf::from));
        files::save(&self.path("parents"), &parents)?;
        fs::create_dir_all(missing[0]).map_err(AgentError::at("create", missing[0]))
    }

    fn parents(&self) -> Vec<PathBuf> {
        files::read_json(&self.path("parents")).unwrap_or_default()
    }

    /// Removes those of the parents that are empty.
    pub(super) fn remove_parents(&self) -> Result<()> {
        for parent in self.parents().iter().rev() {
            let _ = fs::remove_dir(parent);
        }
        files::remove(&self.path("parents"))
    }
}

/// Resolves the links in a path, whose end need not exist.
fn real_path(path: &Path) -> Result<PathBuf> {
    rooted::resolve("/".as_ref(), path).map_err(AgentError::at("resolve", path))
}
