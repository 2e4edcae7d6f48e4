//! The scheduling state of a service's processes.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_agent::ThreadStatus;

use crate::Result;
use crate::evidence::{SETTLE_TIME, ensure, eventually};
use crate::node_fault::TargetNode;

/// The time that a tracer gets to take all threads into a pause.
const REST_TIME: Duration = Duration::from_secs(10);

/// The scheduling state of one process.
#[derive(PartialEq, Eq)]
pub(crate) struct Status {
    /// Whether a signal has stopped every live thread.
    pub(super) stopped: bool,
    /// Whether a thread is in a tracer's stop, which SIGCONT does not end.
    held: bool,
    /// Whether a tracer is at work, and may be about to resume a thread.
    has_busy_tracer: bool,
    /// Context switches of all threads. The count grows whenever a thread runs, however briefly.
    pub(super) switches: u64,
}

/// Returns the status of each current process, by pid.
pub(super) async fn statuses(node: &TargetNode) -> Result<BTreeMap<u32, Status>> {
    let status = |threads: &[ThreadStatus]| Status {
        stopped: threads.iter().all(|thread| thread.is_stopped),
        held: threads.iter().any(|thread| thread.is_held),
        has_busy_tracer: threads.iter().any(|thread| thread.has_busy_tracer),
        switches: threads.iter().map(|thread| thread.switches).sum(),
    };
    Ok(node
        .inspect_processes()
        .await?
        .iter()
        .map(|process| (process.pid, status(&process.threads)))
        .collect())
}

/// Waits until traced processes have come to rest.
///
/// A tracer takes each thread through several stops on its way into a pause. So all threads can be found stopped,
/// and yet be scheduled once more. With hundreds of threads, that lasts longer than a request to the node.
pub(crate) async fn await_rest(node: &TargetNode) -> Result<()> {
    eventually(REST_TIME, || async {
        let first = statuses(node).await?;
        let is_at_rest = first.values().all(|status| status.stopped && !status.has_busy_tracer);
        ensure!(
            is_at_rest && first == statuses(node).await?,
            "the store's threads did not come to rest"
        );
        Ok(())
    })
    .await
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
