//! Gives each trial a cluster that neither another trial nor anybody else has.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use deposed_agent::claim::{CLAIM_TIME, Claimant};

use super::dir::try_lock;
use crate::Failure;
use crate::cluster::Hosts;
use crate::cluster::claim::Hold;

/// The longest wait of a night for hosts. A person waits only for the claim of a killed command to run out.
const UNATTENDED_WAIT: Duration = Duration::from_hours(12);

/// The claims of one process. A cluster stays claimed between its trials.
pub(super) struct Pool {
    holds: Vec<Hold>,
    /// For each cluster, whether it could not be healed. Cycling a host again would not help it.
    pub(super) is_unhealed: Vec<bool>,
    patience: Duration,
    /// The time since which others have had all clusters.
    waiting_since: Option<Instant>,
}

/// One trial's use of a cluster. The lock keeps other workers away, also those in other processes.
pub(super) struct Lease {
    pub(super) cluster: usize,
    _lock: File,
}

impl Pool {
    pub(super) fn new(clusters: &[Hosts], claimant: &Claimant) -> Result<Self, Failure> {
        let holds = clusters.iter().map(|hosts| Hold::new(&hosts.nodes, claimant));
        Ok(Self {
            holds: holds.collect::<Result<_, _>>().map_err(Failure::infrastructure)?,
            is_unhealed: vec![false; clusters.len()],
            patience: if claimant.is_unattended { UNATTENDED_WAIT } else { CLAIM_TIME * 3 / 2 },
            waiting_since: None,
        })
    }

    /// Gives up the clusters that no trial of the campaign in `dir` is using.
    pub(super) fn release_idle(&mut self, dir: &Path) {
        for (cluster, hold) in self.holds.iter_mut().enumerate() {
            if let Ok(Some(_lock)) = lock(dir, cluster) {
                hold.release();
            }
        }
    }

    /// Leases a cluster for a trial of the campaign in `dir`, unless none is free now. One that `is_avoided` is
    /// taken only if no better one is about to become free.
    ///
    /// # Errors
    /// If others have had all clusters for too long, or the campaign `is_late`.
    pub(super) fn lease(
        &mut self,
        dir: &Path,
        is_avoided: impl Fn(usize) -> bool,
        is_late: bool,
        note: impl Fn(&str),
    ) -> Result<Option<Lease>, Failure> {
        let mut clusters = Vec::from_iter(0..self.holds.len());
        clusters.sort_by_key(|&cluster| (is_avoided(cluster), !self.holds[cluster].is_taken()));
        let waiting_since = self.waiting_since.take();
        let mut rivals = Vec::new();
        let mut has_better = false;
        for cluster in clusters {
            if has_better && is_avoided(cluster) {
                break;
            }
            let Some(_lock) = lock(dir, cluster)? else {
                has_better |= !is_avoided(cluster);
                continue;
            };
            match self.holds[cluster].take() {
                Ok(()) => return Ok(Some(Lease { cluster, _lock })),
                Err(claims) => rivals.push(claims),
            }
        }
        if rivals.len() < self.holds.len() {
            return Ok(None);
        }
        let rivals = rivals.join("; ");
        if waiting_since.is_none() {
            note(&format!("waiting for hosts: {rivals}"));
        }
        let since = self.waiting_since.insert(waiting_since.unwrap_or_else(Instant::now));
        if is_late || since.elapsed() > self.patience {
            return Err(Failure::infrastructure(anyhow!(
                "{rivals}; wait for that, or see `deposed heal --help`"
            )));
        }
        Ok(None)
    }
}

fn lock(dir: &Path, cluster: usize) -> Result<Option<File>, Failure> {
    try_lock(&dir.join(format!(".cluster-{cluster}.lock")))
}
