//! The writes to one group of a sharded store. The other groups keep serving while it fails over,
//! so the writes of the whole store say nothing about its downtime.

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::{History, Leadership, Position};

use super::AcknowledgedWrite;
use super::writes::key_of;
use crate::service::{IDLE_MIN, waits};
use crate::{Interval, is_served, is_write};

/// The times at which one group served writes, and at which clients tried to write to it.
#[derive(Debug)]
pub(crate) struct GroupWrites {
    /// The waits for a write to the group that survives, in order.
    pub(crate) gaps: Vec<Interval>,
    /// The disjoint periods in which a write was pending, each extended by [`IDLE_MIN`].
    attempts: Vec<Interval>,
}

impl GroupWrites {
    /// Attributes writes to `group` by the primaries that their replies name. Returns `None` if no
    /// reply names one, or if one of the group's primaries has also led another group.
    pub(crate) fn new(
        history: &History,
        group: Option<&str>,
        polls: &[Leadership],
        writes: &[AcknowledgedWrite<'_>],
        lost: &BTreeSet<Position>,
        load_end: u64,
    ) -> Option<Self> {
        let (own, others): (Vec<_>, Vec<_>) = (polls.iter().flat_map(|poll| &poll.leaders))
            .partition(|leader| leader.group.as_deref() == group);
        let nodes: BTreeSet<&str> = own.iter().map(|leader| &*leader.node).collect();
        if others.iter().any(|leader| nodes.contains(&*leader.node)) {
            return None;
        }
        let mut served = Vec::new();
        let mut attempts = Vec::new();
        // Whether the group holds each key that was written.
        let mut holds: BTreeMap<Option<String>, bool> = BTreeMap::new();
        for write in writes.iter().filter(|write| write.primary.is_some()) {
            let is_own = nodes.contains(write.node);
            *holds.entry(write.key(history)).or_default() |= is_own;
            attempts.extend(is_own.then_some(write.time));
            let survived = is_own && !lost.contains(&write.call.invocation());
            served.extend(survived.then_some(write.time).filter(|time| time.to < load_end));
        }
        if served.is_empty() {
            return None;
        }
        let unserved = history.calls().iter().filter(|call| {
            !is_served(history, call)
                && is_write(history, call)
                && holds.get(&key_of(history, call)) != Some(&false)
        });
        attempts.extend(unserved.map(|call| Interval::of_operation(history, call)));
        let attempts = Interval::union(attempts);
        let gaps = waits(&served, &attempts, load_end).collect();
        let extended = |time: Interval| Interval { to: time.to.saturating_add(IDLE_MIN), ..time };
        Some(Self { gaps, attempts: Interval::union(attempts.into_iter().map(extended)) })
    }

    /// Returns whether clients tried to write to the group throughout `gap`, so that it is an
    /// outage and not a time in which they used other shards.
    pub(crate) fn is_outage(&self, gap: Interval) -> bool {
        self.attempts.iter().any(|tried| tried.from <= gap.from && gap.to <= tried.to)
    }
}
