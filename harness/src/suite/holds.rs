//! The claims of a night or a validation on the clusters of its pool.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use deposed_agent::claim::Claimant;

use crate::cluster::claim::Hold;
use crate::cluster::inventory::{ClusterArgs, ControllerEnv};

/// Keeps each cluster claimed from its first cell on. Dropping this releases all.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    claimant: OnceLock<Claimant>,
    by_file: Mutex<BTreeMap<PathBuf, Hold>>,
    /// The clusters that could not be healed. Cycling a host again would not help it.
    unhealed: Mutex<BTreeSet<PathBuf>>,
}

impl Holds {
    /// Holds the cluster in a file, under the claimant that `name` gives at the first call.
    pub(super) fn hold(&self, file: &Path, name: impl FnOnce() -> Claimant) {
        let claimant = self.claimant.get_or_init(name);
        self.held().entry(file.into()).or_insert_with(|| {
            let flags = ClusterArgs { cluster: Some(file.into()), ..ClusterArgs::default() };
            // The cell's own process reports a file that has become unreadable.
            let nodes = flags.inventory(&ControllerEnv::here()).map(|inventory| inventory.nodes);
            Hold::new(&nodes.unwrap_or_default(), claimant)
        });
    }

    pub(super) fn release(&self, file: &Path) {
        let hold = self.held().remove(file);
        drop(hold);
    }

    /// Returns the name under which child processes must claim nodes, once any cluster has been held.
    pub(super) fn claimant(&self) -> Option<&Claimant> {
        self.claimant.get()
    }

    pub(super) fn note_failure_to_heal(&self, file: &Path) {
        self.unhealed.lock().unwrap_or_else(PoisonError::into_inner).insert(file.into());
    }

    pub(super) fn has_failed_to_heal(&self, file: &Path) -> bool {
        self.unhealed.lock().unwrap_or_else(PoisonError::into_inner).contains(file)
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Hold>> {
        self.by_file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
