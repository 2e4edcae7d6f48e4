//! Decides when to free the clients that still wait for a leader that has been replaced.
//!
//! A paused or isolated leader answers nothing, so within moments every client waits for it. If they
//! all waited for their timeout, the fault could end before the successor had taken a single write,
//! the old leader would have nothing to overwrite, and no lease would be renewed with the successor.

use std::collections::BTreeMap;

use deposed_core::AcknowledgedWrite;
use deposed_history::Leadership;

/// The time for which a store may still answer the requests that it held during the election.
const GRACE_NS: u64 = 200_000_000;
/// The age from which an operation is given up at first. It doubles with each further attempt, so
/// that a store that is merely slow can finish its operations.
const PATIENCE_NS: u64 = 500_000_000;

/// The takeovers of a run, as far as they concern waiting clients.
#[derive(Debug, Default)]
pub(super) struct Takeovers {
    /// The nodes that reported leading each group when it last had a primary.
    primaries: BTreeMap<Option<String>, Vec<String>>,
    /// The next order for the latest takeover.
    next: Option<Release>,
    /// Whether its successor has acknowledged a write. That shows only that one client has found it,
    /// so the first order is given all the same.
    is_used: bool,
}

/// The order to give up operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) successor: String,
    /// The replaced primaries. Their own clients keep waiting, to see what they do on their return.
    pub(super) former: Vec<String>,
    /// Operations that have waited at least this many nanoseconds are given up.
    pub(super) patience: u64,
    due: u64,
}

impl Takeovers {
    /// Notes a poll of the primaries.
    pub(super) fn observe(&mut self, poll: &Leadership) {
        let mut primaries: BTreeMap<Option<String>, Vec<String>> = BTreeMap::new();
        for leader in &poll.leaders {
            primaries.entry(leader.group.clone()).or_default().push(leader.node.clone());
        }
        for (group, nodes) in primaries {
            let Some(former) = self.primaries.insert(group, nodes.clone()) else { continue };
            if let Some(successor) = nodes.into_iter().find(|node| !former.contains(node)) {
                let due = poll.time + GRACE_NS;
                self.next = Some(Release { successor, former, patience: PATIENCE_NS, due });
                self.is_used = false;
            }
        }
    }

    /// Notes an acknowledged write.
    pub(super) fn acknowledge(&mut self, write: &AcknowledgedWrite) {
        // A write to another shard does not show that clients have found the successor.
        if let Some(Release { successor, former, .. }) = &self.next {
            self.is_used |= write.went_through(Some(successor), former);
        }
    }

    /// Returns the order that is due at `now`, in nanoseconds since the start of the run.
    pub(super) fn due(&mut self, now: u64) -> Option<Release> {
        self.next.take_if(|release| self.is_used && release.patience > PATIENCE_NS);
        let next = self.next.as_mut().filter(|release| release.due <= now)?;
        let release = next.clone();
        next.patience = next.patience.saturating_mul(2);
        next.due = now.saturating_add(next.patience + GRACE_NS);
        Some(release)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use deposed_history::Leader;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn one_client_that_has_found_the_successor_does_not_leave_the_others_waiting() {
        let mut takeovers = Takeovers::default();
        for node in ["n1", "n2"] {
            let leaders = vec![Leader { node: node.into(), ..Leader::default() }];
            takeovers.observe(&Leadership { leaders, ..Default::default() });
        }
        let client_node = "n3".into();
        let primary = Some("n2".into());
        takeovers.acknowledge(&AcknowledgedWrite { invoked: Instant::now(), client_node, primary });
        assert!(takeovers.due(SECOND).is_some() && takeovers.due(60 * SECOND).is_none());
    }

    #[test]
    fn clients_are_freed_after_a_takeover_until_a_write_succeeds() {
        let mut takeovers = Takeovers::default();
        let mut poll = |seconds: u64, nodes: &str| {
            let leader = |node: &str| Leader { node: node.into(), ..Leader::default() };
            let leaders = nodes.split_whitespace().map(leader).collect();
            takeovers.observe(&Leadership {
                time: seconds * SECOND,
                leaders,
                ..Default::default()
            });
            takeovers.due((seconds + 1) * SECOND).map(|release| (release.former, release.patience))
        };
        assert_eq!([poll(0, "n1"), poll(1, ""), poll(2, "n1"), poll(3, "")], [const { None }; 4]);
        assert_eq!(poll(4, "n2"), Some((vec!["n1".into()], SECOND / 2)));
        assert_eq!(poll(5, "n2"), None);
        assert_eq!(poll(6, "n2"), Some((vec!["n1".into()], SECOND)));
        for (primary, seconds, is_due) in [("n1", 20, true), ("n4", 30, true), ("n2", 40, false)] {
            let client_node = "n3".into();
            let primary = Some(primary.into());
            let write = AcknowledgedWrite { invoked: Instant::now(), client_node, primary };
            takeovers.acknowledge(&write);
            assert_eq!(takeovers.due(seconds * SECOND).is_some(), is_due);
        }
    }
}
