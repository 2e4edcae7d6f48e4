//! A host's record of the stores that deposed has brought up through an orchestrator.
//!
//! It holds no command, since a controller must not run one that a host gives it.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::sys::files;
use crate::{Request, Result, claim};

/// A store that has not been taken down. As a request, it adds to the host's record of that store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BroughtUp {
    /// A random number, which differs each time that a store is brought up.
    pub id: u64,
    /// The name of the system.
    pub system: String,
    /// Its namespace or project.
    pub namespace: String,
    /// The labels of its members.
    pub selector: String,
    /// The orchestrator's ids of all objects that have been seen to belong to it.
    pub objects: BTreeSet<String>,
}

impl Request for BroughtUp {
    type Reply = ();

    fn execute(mut self, session: &Session, _: Vec<u8>) -> Result<()> {
        let _lock = files::lock(&session.state().volatile().join("brought-up.lock"))?;
        let file = file(session, self.id);
        self.objects.extend(files::read_json(&file).into_iter().flat_map(|old: Self| old.objects));
        files::save(&file, &self)
    }
}

/// Lists the records.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListBroughtUp;

impl Request for ListBroughtUp {
    type Reply = Vec<BroughtUp>;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Vec<BroughtUp>> {
        let mut paths = files::entries(&directory(session));
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        Ok(paths.iter().filter_map(|path| files::read_json(path)).collect())
    }
}

/// Removes the record with this id, and the claim of its store if that was kept.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForgetBroughtUp(pub u64);

impl Request for ForgetBroughtUp {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let file = file(session, self.0);
        if let Some(BroughtUp { system, .. }) = files::read_json(&file) {
            claim::give_up_store(session.state(), &system)?;
        }
        files::remove(&file)
    }
}

fn directory(session: &Session) -> PathBuf {
    session.state().persistent().join("brought-up")
}

fn file(session: &Session, id: u64) -> PathBuf {
    directory(session).join(format!("{id:016x}.json"))
}
