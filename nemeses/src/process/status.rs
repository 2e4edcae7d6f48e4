//! The scheduling state of a service's processes, read from `/proc` without the agent.

use std::collections::BTreeMap;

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
    let found = node.grep_processes("task/*/status", "^State:|ctxt_switches:").await?;
    let parse = |lines: Vec<String>| {
        let values = || lines.iter().filter_map(|line| line.split_whitespace().nth(1));
        Status {
            stopped: values().any(|value| matches!(value, "T" | "t"))
                && !values().any(|value| matches!(value, "R" | "S" | "D" | "I")),
            held: values().any(|value| value == "t"),
            switches: values().filter_map(|value| value.parse::<u64>().ok()).sum(),
        }
    };
    Ok(found.into_iter().map(|(pid, lines)| (pid, parse(lines))).collect())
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
