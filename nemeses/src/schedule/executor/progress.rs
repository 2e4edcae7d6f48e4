//! The waits that give a store long enough to show whether it makes progress.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_agent::watch::FileQuery;
use deposed_core::recovery::{QUIET_TIME, STABLE_READS, is_noisy};
use deposed_core::{EventSender, FaultContext, Remote, StateDetail, sample_states};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::assignment::POLL_INTERVAL;

/// The longest pause between two samples of a replica that is behind.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The length of a short log line. Logs are measured in bytes, which does not read them.
const LINE_BYTES: u64 = 50;

/// The nodes that a store has been seen to do without.
///
/// A store that needs some or all of its nodes would keep the experiments waiting at every outage. So once
/// it has not served during one, only those are awaited that it has got through before.
#[derive(Default)]
pub(super) struct Tolerance {
    served_without: Vec<BTreeSet<String>>,
    may_need_nodes: bool,
}

impl Tolerance {
    /// Returns whether the store should serve without a minority. It must do without its leader.
    pub(super) fn expects_service(
        &self,
        absent: &BTreeSet<String>,
        leader: Option<&String>,
    ) -> bool {
        !self.may_need_nodes || absent.iter().eq(leader) || self.has_served(absent)
    }

    /// Notes whether it did.
    pub(super) fn observe(&mut self, absent: BTreeSet<String>, served: bool) {
        match (self.has_served(&absent), served) {
            (true, _) => {}
            (false, true) => self.served_without.push(absent),
            (false, false) => self.may_need_nodes = true,
        }
    }

    fn has_served(&self, absent: &BTreeSet<String>) -> bool {
        absent.is_empty() || self.served_without.iter().any(|other| other.is_superset(absent))
    }
}

/// Waits until `nodes` have reached the highest position that any of `remotes` has at first. Unless
/// it `awaits_answers`, it does not wait for a node that does not tell its position.
pub(super) async fn until_caught_up(
    cx: &FaultContext,
    events: &EventSender,
    remotes: Vec<&dyn Remote>,
    nodes: &[String],
    awaits_answers: bool,
) {
    let Some(source) = cx.system.state_source() else { return };
    let mut target = None;
    let mut pause = POLL_INTERVAL;
    loop {
        let states = sample_states(source, remotes.clone(), StateDetail::Position, events).await;
        target = target.or(states.iter().map(|state| state.position).max());
        let is_done = |node: &String| match states.iter().find(|state| state.node == *node) {
            Some(state) => Some(state.position) >= target,
            None => !awaits_answers,
        };
        if nodes.iter().all(is_done) {
            return;
        }
        sleep(pause).await;
        pause = (pause * 2).min(BACKOFF_MAX);
    }
}

/// The result of comparing the digests of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    /// They kept giving different digests at one position. The history has those answers, and the analysis
    /// makes a finding of them.
    Different,
    NoDigests,
}

/// Pauses the clients, and waits until `remotes` give their digests at the same position.
pub(super) async fn compare_digests(
    cx: &FaultContext,
    events: &EventSender,
    mut remotes: Vec<&dyn Remote>,
) -> Comparison {
    let Some(source) = cx.system.state_source() else { return Comparison::NoDigests };
    remotes.retain(|remote| source.covers(*remote));
    let _paused = events.activity().pause();
    let mut pause = POLL_INTERVAL;
    let mut differences = Vec::new();
    while remotes.len() > 1 {
        sleep(pause).await;
        let states = sample_states(source, remotes.clone(), StateDetail::Digest, events).await;
        if states.iter().any(|state| state.digest.is_none()) {
            break;
        }
        if states.len() == remotes.len() && states.is_sorted_by(|a, b| a.position == b.position) {
            if states.is_sorted_by(|a, b| a.digest == b.digest) {
                return Comparison::Equal;
            }
            differences.retain(|&position| position == states[0].position);
            differences.push(states[0].position);
            if differences.len() == STABLE_READS {
                return Comparison::Different;
            }
        }
        pause = (pause * 3 / 2).min(BACKOFF_MAX);
    }
    Comparison::NoDigests
}

/// Waits until the logs on `remotes` have been quiet for [`QUIET_TIME`], and returns the number of
/// lines in that time. Without the `least` number that an earlier wait returned, any is quiet.
pub(super) async fn until_quiet(
    cx: &FaultContext,
    remotes: Vec<&dyn Remote>,
    least: Option<u64>,
) -> u64 {
    let mut before = log_bytes(cx, &remotes).await;
    loop {
        sleep(QUIET_TIME).await;
        let after = log_bytes(cx, &remotes).await;
        let lines = after.saturating_sub(before) / LINE_BYTES;
        if least.is_none_or(|least| !is_noisy(lines, least)) {
            return lines;
        }
        before = after;
    }
}

/// Returns the total size of the store's logs on some nodes.
async fn log_bytes(cx: &FaultContext, remotes: &[&dyn Remote]) -> u64 {
    let mut asking = Vec::new();
    for remote in remotes {
        let mut files = FileQuery::default();
        for service in cx.system.services(remote.node()) {
            files.paths.push(service.log_file());
            files.patterns.extend(service.logs);
        }
        asking.push(remote.ask(files));
    }
    let reports = join_all(asking).await.into_iter().flatten();
    reports.flat_map(|report| report.stamps.into_values()).map(|stamp| stamp.size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_may_need_a_node_is_awaited_only_where_it_has_served() {
        let absent = |nodes: &str| nodes.split_whitespace().map(String::from).collect();
        let mut tolerance = Tolerance::default();
        tolerance.observe(absent("n1 n2"), true);
        tolerance.observe(absent("n1"), false);
        assert!(tolerance.expects_service(&absent("n3"), None));
        tolerance.observe(absent("n3"), false);
        let expected =
            ["", "n2", "n3", "n4"].map(|name| tolerance.expects_service(&absent(name), None));
        assert_eq!(expected, [true, true, false, false]);
        assert!(tolerance.expects_service(&absent("n3"), Some(&"n3".into())));
    }
}
