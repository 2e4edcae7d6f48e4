//! The scheduling state of a service's processes.

use std::collections::BTreeMap;

use deposed_agent::ThreadStatus;

use crate::Result;
use crate::evidence::{SETTLE_TIME, ensure, eventually};
use crate::node_fault::TargetNode;

/// The scheduling state of one process.
pub(crate) struct Status {
    /// Whether a signal has stopped every live thread.
    pub(super) stopped: bool,
    /// Whether a thread is in a tracer's stop, which SIGCONT does not end.
    held: bool,
    /// Context switches of all threads. The count grows whenever a thread runs, however briefly.
    pub(super) switches: u64,
}

/// Returns the status of each current process, by pid.
pub(super) async fn statuses(node: &TargetNode) -> Result<BTreeMap<u32, Status>> {
    let status = |threads: &[ThreadStatus]| Status {
        stopped: threads.iter().all(|thread| thread.is_stopped),
        held: threads.iter().any(|thread| thread.is_held),
        switches: threads.iter().map(|thread| thread.switches).sum(),
    };
    Ok(node
        .inspect_processes()
        .await?
        .iter()
        .map(|process| (process.pid, status(&process.threads)))
        .collect())
}

/// Fails if a process stays stopped. Returns the final statuses.
pub(super) async fn ensure_resumed(node: &TargetNode) -> Result<BTreeMap<u32, Status>> {
    eventually(SETTLE_TIME, || async {
        let statuses = statuses(node).await?;
        for (pid, status) in &statuses {
            ensure!(!status.stopped || status.held, "pid {pid} is still stopped");
        }
        Ok(statuses)
    })
    .await
}
