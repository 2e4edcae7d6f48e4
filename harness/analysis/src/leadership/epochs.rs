//! Nodes whose epoch went back. A store that forgets its term can elect two leaders for one.

use std::collections::BTreeMap;
use std::fmt;

use deposed_history::{History, Leadership};

use super::AcknowledgedWrite;
use crate::SECOND;

/// A node led in one epoch, and later in an earlier one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochRegression {
    /// The node's name.
    pub node: String,
    /// The greatest epoch in which it had led.
    pub from: u64,
    /// The epoch in which it then led.
    pub to: u64,
    /// The time at which that was seen, in nanoseconds since the start of the run.
    pub time: u64,
}

impl fmt::Display for EpochRegression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, from, to, time } = self;
        let seconds = time / SECOND;
        write!(f, "{node}'s epoch went back from {from} to {to} about {seconds} s into the run")
    }
}

/// Returns the first regression of each node. Polls are compared within a group, and replies within
/// a key, because shards count their epochs separately.
pub(crate) fn epoch_regressions(
    history: &History,
    polls: &[Leadership],
    writes: &[AcknowledgedWrite<'_>],
) -> Vec<EpochRegression> {
    let mut found = Vec::new();
    let mut polled = BTreeMap::new();
    for (time, leader) in polls.iter().flat_map(|p| p.leaders.iter().map(|l| (p.time, l))) {
        let Some(to) = leader.epoch else { continue };
        let from = polled.entry((&leader.node, &leader.group)).or_insert(to);
        if to < *from {
            found.push(EpochRegression { node: leader.node.clone(), from: *from, to, time });
        }
        *from = to.max(*from);
    }
    // The first completion in each epoch, by node and key.
    let mut replied: BTreeMap<_, BTreeMap<u64, u64>> = BTreeMap::new();
    for write in writes.iter().filter(|write| history.op(write.call.invocation()).is_keyed()) {
        let Some(to) = write.primary.and_then(|primary| primary.epoch) else { continue };
        let epochs = replied.entry((write.node, write.key(history))).or_default();
        let mut later = epochs.iter().rev().take_while(|(epoch, _)| **epoch > to);
        if let Some((&from, _)) = later.find(|(_, completed)| **completed < write.time.from) {
            found.push(EpochRegression { node: write.node.into(), from, to, time: write.time.to });
        }
        let completed = epochs.entry(to).or_insert(write.time.to);
        *completed = write.time.to.min(*completed);
    }
    found.sort_by(|a, b| (&a.node, a.time).cmp(&(&b.node, b.time)));
    found.dedup_by(|next, first| next.node == first.node);
    found
}
