//! Removing a deployment, at the end of its run or long after it.
//!
//! This works from the record alone, never from the present configuration. So it cannot touch a path
//! that the setup did not take over.

use std::cmp::Reverse;
use std::fs;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::id::DeploymentId;
use super::record::directories::{OwnedDirectory, check_leftover_data};
use super::record::{self, Record, host_names, replaced_files};
use super::{Service, data_disk};
use crate::session::Session;
use crate::sys::files;
use crate::{Request, Result, StateDir, claim};

pub(super) fn tear_down(state: &StateDir, deployment: &DeploymentId) -> Result<()> {
    let record = Record::of(deployment);
    if !record.directory.is_dir() {
        return Ok(());
    }
    claim::give_up_store(state, deployment.system())?;
    release_services(deployment)?;
    remove_files(deployment, |_| true)
}

/// Stops the services, the last one first. Attached units are left running.
fn release_services(deployment: &DeploymentId) -> Result<()> {
    Service::all(deployment).iter().rev().try_for_each(Service::release)
}

/// Restores the files, and gives back those of the data directories that are `selected`.
fn remove_files(deployment: &DeploymentId, selected: fn(&OwnedDirectory) -> bool) -> Result<()> {
    data_disk::mount()?;
    let _lock = record::lock()?;
    let record = Record::of(deployment);
    for name in ["start-order", "agent", "upgraded"] {
        files::remove(&record.path(name))?;
    }
    for name in ["services", "faults", "initialized"] {
        files::remove_tree(&record.path(name))?;
    }
    replaced_files::restore_all(&record)?;
    host_names::restore(&record)?;
    for (entry, directory) in OwnedDirectory::all_data(&record) {
        if selected(&directory) {
            directory.give_back()?;
            files::remove(&entry)?;
        }
    }
    record.remove_parents()?;
    files::remove_tree(&record.path("staged"))?;
    files::remove_tree(&deployment.run_directory())?;
    files::remove(&record.path("sequence"))?;
    // These stay if they still have entries, such as that of a log directory.
    let own = ["files", "data", "log", ""].map(|name| record.path(name));
    let shared = [&record.directory, &deployment.run_directory()]
        .map(|path| files::parent_of(path).to_owned());
    for directory in own.iter().chain(&shared) {
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}

/// Lists the deployments on the machine that have not been torn down, the newest first.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListLeftovers;

/// A deployment that has not been torn down.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Leftover {
    /// The deployment.
    pub deployment: DeploymentId,
    /// Whether it is attached to a store that deposed did not set up.
    pub is_attached: bool,
}

impl Request for ListLeftovers {
    type Reply = Vec<Leftover>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<Leftover>> {
        let mut deployments = DeploymentId::all();
        deployments.sort_by_key(|deployment| Reverse(Record::of(deployment).sequence()));
        let leftover = |deployment: DeploymentId| {
            let record = Record::of(&deployment);
            let services = Service::all(&deployment);
            let data = OwnedDirectory::all_data(&record);
            let has_own_data = data.iter().any(|(_, directory)| directory.is_below_data_root());
            let is_left = !services.is_empty() || replaced_files::has_any(&record) || has_own_data;
            is_left.then(|| Leftover {
                deployment,
                is_attached: services.iter().any(Service::is_attached),
            })
        };
        Ok(deployments.into_iter().filter_map(leftover).collect())
    }
}

/// Tears down what a run has left, without the user's consent to destroy any data. If a directory was
/// handed over to that run or is in use again, this only stops the services.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemoveLeftover {
    /// The deployment.
    pub deployment: DeploymentId,
}

impl Request for RemoveLeftover {
    /// The reason why files have stayed, if any have.
    type Reply = Option<String>;
    const TIME_LIMIT: Duration = record::TIME_LIMIT;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Option<String>> {
        // Nodes that share a machine find the same leftovers.
        let _lock = files::lock(&session.state().volatile().join("leftovers.lock"))?;
        let record = Record::of(&self.deployment);
        claim::give_up_store(session.state(), self.deployment.system())?;
        release_services(&self.deployment)?;
        if let Err(reason) = check_leftover_data(&record, false, |_| false) {
            return Ok(Some(reason));
        }
        // Nobody has asked for this store, and its owner may have filled a directory of theirs since.
        remove_files(&self.deployment, OwnedDirectory::is_below_data_root)?;
        let stays = |(_, directory): (_, OwnedDirectory)| {
            format!("its data in {} stays until its next run", directory.real.display())
        };
        let reasons = Vec::from_iter(OwnedDirectory::all_data(&record).into_iter().map(stays));
        Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
    }
}
