//! The nodes whose data a run has damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use deposed_core::{Activity, DamageOutcome};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// A run's memory of the damage that it has done. Clones share it.
#[derive(Clone, Default)]
pub struct DamageLog(Arc<Mutex<Log>>);

#[derive(Default)]
pub(crate) struct Log {
    /// The nodes that count as damaged.
    pub(crate) nodes: BTreeSet<String>,
    /// Those among them that were [`DamageOutcome::Kept`]. Undoing a later fault does not help them.
    kept: BTreeSet<String>,
    /// As [`FaultPlan::corruptions`](deposed_core::FaultPlan::corruptions), with those of this run.
    pub(crate) corruptions: BTreeMap<String, u32>,
    pub(crate) activity: Activity,
}

impl DamageLog {
    /// The writes that the other nodes must acknowledge before a damaged one is started.
    pub const WRITES_WITHOUT_NODE: usize = 3;

    pub(crate) fn new(corruptions: BTreeMap<String, u32>) -> Self {
        Self(Arc::new(Mutex::new(Log { corruptions, ..Log::default() })))
    }

    /// Lets the faults see the writes of the run's clients. Until then, they wait for none.
    pub(crate) fn watch(&self, activity: &Activity) {
        self.log().activity = activity.clone();
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        crate::lock(&self.0)
    }

    pub(crate) fn note_outcome(&self, node: &str, outcome: DamageOutcome) {
        let mut log = self.log();
        match outcome {
            DamageOutcome::Kept => _ = log.kept.insert(node.to_owned()),
            DamageOutcome::CaughtUp => _ = log.kept.remove(node),
            _ => {}
        }
        if !log.kept.contains(node) {
            log.nodes.remove(node);
        }
    }

    /// Begins to wait for writes without a node that is down. The task tells if they came in time.
    pub(crate) fn await_writes(&self, limit: Duration) -> JoinHandle<bool> {
        let activity = self.log().activity.clone();
        tokio::spawn(async move {
            let writes = activity.writes_through(None, &[], Self::WRITES_WITHOUT_NODE);
            timeout(limit, writes).await.is_ok()
        })
    }
}
