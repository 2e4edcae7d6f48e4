//! The rules by which deposed takes down only what it has brought up.
//!
//! A store is brought up only where its selector matches nothing. The hosts record that first, and then the id
//! of each object that appears. A later command takes the store down only if all that the selector matches has
//! one of those ids. The command for that stays on the controller, since no host may choose what runs there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;

use deposed_agent::brought_up::{BroughtUp, ForgetBroughtUp, ListBroughtUp};
use deposed_core::{Cluster, Containers, OrchestratorError, RemoteError};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::backend::Backend;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Lists the stores that any of the hosts has a record of.
pub(crate) async fn list_brought_up(hosts: &Cluster) -> Result<Vec<BroughtUp>, OrchestratorError> {
    let lists = join_all(hosts.remotes().iter().map(|host| host.ask(ListBroughtUp))).await;
    let mut stores = BTreeMap::<u64, BroughtUp>::new();
    for store in of_all_hosts(lists)?.concat() {
        stores.entry(store.id).or_insert_with(|| store.clone()).objects.extend(store.objects);
    }
    Ok(stores.into_values().collect())
}

/// Records a store that is about to be brought up, or more of its objects.
pub(super) async fn record(store: &BroughtUp, hosts: &Cluster) -> Result<(), OrchestratorError> {
    let replies = join_all(hosts.remotes().iter().map(|host| host.ask(store.clone()))).await;
    of_all_hosts(replies).map(drop)
}

/// A store that this run is bringing up.
#[derive(Clone)]
pub(super) struct OwnStore {
    pub(super) record: BroughtUp,
    /// The ids of the objects that were in its namespace before.
    pub(super) neighbours: BTreeSet<String>,
}

impl OwnStore {
    /// Fails if `up` has made a neighbour one of the store's `objects`.
    pub(super) fn ensure_new(
        &self,
        objects: &BTreeMap<String, String>,
    ) -> Result<(), OrchestratorError> {
        let mut old = objects.clone();
        old.retain(|id, _| self.neighbours.contains(id));
        if old.is_empty() {
            return Ok(());
        }
        Err(OrchestratorError::new(
            "the store is neither tested nor taken down",
            format!(
                "it uses {}, which existed before `up`; undo `up` yourself and use an empty namespace, or attach",
                names(old)
            ),
        ))
    }

    /// Records the store's objects, if they are all its own.
    pub(super) async fn add(
        &self,
        objects: BTreeMap<String, String>,
        hosts: &Cluster,
    ) -> Result<(), OrchestratorError> {
        self.ensure_new(&objects)?;
        record(&BroughtUp { objects: objects.into_keys().collect(), ..self.record.clone() }, hosts)
            .await
    }
}

pub(super) async fn forget(store: &BroughtUp, hosts: &Cluster) -> Result<(), OrchestratorError> {
    let requests = hosts.remotes().iter().map(|host| host.ask(ForgetBroughtUp(store.id)));
    of_all_hosts(join_all(requests).await)?;
    let _ = note_of(store).map(fs::remove_file);
    Ok(())
}

fn of_all_hosts<T>(replies: Vec<Result<T, RemoteError>>) -> Result<Vec<T>, OrchestratorError> {
    let all = Result::from_iter(replies);
    all.map_err(|error| OrchestratorError::new("keep the record of what was brought up", error))
}

/// Fails if the selector matches anything.
pub(super) async fn ensure_vacant(
    containers: &Containers,
    backend: &dyn Backend,
) -> Result<(), OrchestratorError> {
    let objects = backend.objects().await?;
    if objects.is_empty() {
        return Ok(());
    }
    Err(OrchestratorError::new(
        format!("bring the store up in {}", containers.namespace),
        format!(
            "the selector already matches {}, which `down` could destroy; remove that yourself, choose another \
             namespace or project, or leave out `up` and `down` to attach to it",
            names(objects)
        ),
    ))
}

/// Runs `down`, waits until the selector matches nothing, and forgets the store.
pub(super) async fn take_down(
    store: &BroughtUp,
    containers: &Containers,
    backend: &dyn Backend,
    hosts: &Cluster,
) -> Result<(), OrchestratorError> {
    let down = containers.down.as_deref().unwrap_or_default();
    let ran = backend.script("containers.down", down, containers.timeout).await;
    let deadline = Instant::now() + containers.timeout;
    loop {
        let left = backend.objects().await?;
        if left.is_empty() {
            return forget(store, hosts).await.and(ran.map(drop));
        }
        ran.clone()?;
        if Instant::now() >= deadline {
            let reason = format!("it has left {}; make it delete that too", names(left));
            return Err(OrchestratorError::new("`containers.down`", reason));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Takes down the store of an earlier run, if it is provably that one. Otherwise it forgets the store, and
/// returns the reason.
pub(super) async fn take_down_leftover(
    store: &BroughtUp,
    containers: &Containers,
    backend: &dyn Backend,
    hosts: &Cluster,
) -> Result<Option<String>, OrchestratorError> {
    let mut doubt = doubt(&store.objects, backend.objects().await?);
    if doubt.is_none() {
        doubt = backend.risk_of_down().await?;
    }
    let Some(doubt) = doubt else {
        return take_down(store, containers, backend, hosts).await.map(|()| None);
    };
    forget(store, hosts).await?;
    let BroughtUp { system, namespace, .. } = store;
    Ok(Some(format!(
        "an earlier run brought {system} up in {namespace}, but `down` was not run: {doubt}"
    )))
}

/// Says why the `present` objects may not be those of the store that had the `recorded` ones.
fn doubt(recorded: &BTreeSet<String>, mut present: BTreeMap<String, String>) -> Option<String> {
    if present.is_empty() {
        return Some("its selector matches nothing now".into());
    }
    present.retain(|id, _| !recorded.contains(id));
    (!present.is_empty()).then(|| format!("{} may be somebody else's", names(present)))
}

fn names(objects: BTreeMap<String, String>) -> String {
    Vec::from_iter(BTreeSet::from_iter(objects.into_values())).join(", ")
}

/// Keeps the way to take a store down in the user's cache, for a command that lacks its description.
pub(super) fn write_note(store: &BroughtUp, containers: &Containers) -> io::Result<()> {
    let file = note_of(store).ok_or(io::ErrorKind::NotFound)?;
    DirBuilder::new().recursive(true).mode(0o700).create(file.with_file_name(""))?;
    let dir = std::env::current_dir()?.join(containers.dir.as_deref().unwrap_or("/".as_ref()));
    let note = Containers { up: None, update: None, dir: Some(dir), ..containers.clone() };
    fs::write(file, serde_json::to_vec(&note)?)
}

pub(super) fn read_note(store: &BroughtUp) -> Option<Containers> {
    serde_json::from_slice(&fs::read(note_of(store)?).ok()?).ok()
}

fn note_of(store: &BroughtUp) -> Option<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    Some(cache.join(format!("deposed/brought-up/{:016x}.json", store.id)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_leftover_is_taken_down_only_if_something_is_there_and_all_of_it_was_recorded() {
        let doubt = |present: &[&str]| {
            let present = present.iter().map(|&id| (id.into(), format!("pod/{id}"))).collect();
            super::doubt(&["a".into(), "b".into()].into(), present)
        };
        assert_eq!(doubt(&["a"]), None);
        assert_eq!(doubt(&["a", "c"]).unwrap(), "pod/c may be somebody else's");
        assert!(doubt(&[]).is_some());
    }
}
