//! Periods in which several nodes reported leading the same group.
//!
//! That alone is no defect: a leader that is cut off often still reports leading but cannot commit. It
//! matters if more than one of them acknowledged writes, unless the epochs in their replies show that one had
//! stopped when the other began.

use deposed_history::{Leadership, groups};

use super::AcknowledgedWrite;
use crate::Interval;

/// A period in which the same two or more nodes reported leading one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderOverlap {
    /// The group, if the store has several.
    pub group: Option<String>,
    /// The reported leaders.
    pub nodes: Vec<String>,
    /// The time from the first poll that showed them to the last.
    pub time: Interval,
    /// The reported leaders that acknowledged writes within that time, and how many. A reply that names no
    /// primary counts for the node of its client.
    pub writes: Vec<(String, u64)>,
    /// Whether all those replies named their primary.
    pub is_named: bool,
    /// Whether all those replies gave an epoch, and in none of them another of the nodes had already taken over.
    pub(crate) is_handover: bool,
    /// The time in which replies show that two reported leaders were both acknowledging writes.
    pub(crate) both_writing: Option<Interval>,
}

/// Returns the overlaps of all groups in order of time. `end` is the end of the history.
pub(crate) fn leader_overlaps(
    polls: &[Leadership],
    writes: &[AcknowledgedWrite<'_>],
    end: u64,
) -> Vec<LeaderOverlap> {
    let mut overlaps = Vec::new();
    let groups = Vec::from_iter(groups(polls));
    for &group in &groups {
        let writes = &Vec::from_iter(
            writes.iter().copied().filter(|write| write.may_belong_to(group, &groups)),
        );
        let nodes = |poll: &Leadership| -> Vec<String> {
            poll.of_group(group).iter().map(|leader| leader.node.clone()).collect()
        };
        let mut periods = polls.chunk_by(|a, b| nodes(a) == nodes(b)).peekable();
        while let Some([first, ..]) = periods.next() {
            let to = periods.peek().map_or(end, |next| next[0].earliest());
            let time = Interval { from: first.time, to: to.max(first.time) };
            let nodes = Some(nodes(first)).filter(|nodes| nodes.len() > 1);
            overlaps.extend(nodes.map(|nodes| LeaderOverlap::new(group, nodes, time, writes)));
        }
    }
    overlaps.sort_by_key(|overlap| overlap.time);
    overlaps
}

impl LeaderOverlap {
    fn new(
        group: Option<&str>,
        nodes: Vec<String>,
        time: Interval,
        writes: &[AcknowledgedWrite<'_>],
    ) -> Self {
        let [first, last] =
            [time.from, time.to].map(|at| writes.partition_point(|write| write.time.from < at));
        let mut counts = Vec::new();
        let mut active = Vec::new();
        let mut is_named = true;
        let mut is_handover = true;
        for node in &nodes {
            let own = writes[first..last].iter().filter(|w| w.node == node && w.time.to <= time.to);
            // The checkers judge what a late renewal or deletion has done.
            let own = Vec::from_iter(own.filter(|write| !write.may_be_local));
            counts.extend((!own.is_empty()).then(|| (node.clone(), own.len() as u64)));
            is_named &= own.iter().all(|write| write.primary.is_some());
            let is_rival = |other: &&AcknowledgedWrite<'_>| {
                other.node != node && nodes.iter().any(|leader| leader == other.node)
            };
            is_handover &= precede_successors(&own, writes[..last].iter().filter(is_rival));
            let from = own.iter().map(|write| write.time.to).min();
            active.extend(from.zip(own.last()).map(|(from, w)| Interval { from, to: w.time.from }));
        }
        let pairs = (0..active.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
        let overlaps = pairs.map(|(a, b)| Interval {
            from: active[a].from.max(active[b].from),
            to: active[a].to.min(active[b].to),
        });
        let longest = overlaps.max_by_key(|overlap| overlap.length());
        let both_writing =
            longest.filter(|overlap| is_named && !is_handover && overlap.length() > 0);
        let group = group.map(Into::into);
        Self { group, nodes, time, writes: counts, is_named, is_handover, both_writing }
    }
}

/// Returns whether each of one node's writes has an epoch that no rival has, and began before any rival had acknowledged a
/// write in a later one. The writes are in order of invocation.
fn precede_successors<'w, 'h: 'w>(
    own: &[&AcknowledgedWrite<'h>],
    rivals: impl Iterator<Item = &'w AcknowledgedWrite<'h>> + Clone,
) -> bool {
    let epoch = |write: &AcknowledgedWrite<'_>| write.primary.and_then(|primary| primary.epoch);
    own.chunk_by(|a, b| epoch(a) == epoch(b)).filter_map(|term| term.last()).all(|last| {
        let is_in_order = |rival: &AcknowledgedWrite<'_>| match epoch(rival).zip(epoch(last)) {
            Some((theirs, ours)) if theirs > ours => last.time.from < rival.time.to,
            Some((theirs, ours)) => theirs < ours,
            None => false,
        };
        rivals.clone().all(is_in_order)
    })
}

#[cfg(test)]
mod tests {
    use deposed_history::{leadership, read_str};

    use super::super::acknowledged_writes;
    use super::*;

    #[test]
    fn a_send_counts_only_for_the_leaders_of_its_partition() {
        let text = r#"{"schema":1}
            {"time":1,"process":"nemesis","type":"info","f":"leaders","value":{"leaders":[{"node":"n1","group":"a"},{"node":"n2","group":"a"},{"node":"n1","group":"b"}]}}
            {"time":2,"process":1,"type":"invoke","f":"send","value":[["send","b",1]]}
            {"time":3,"process":1,"type":"ok","f":"send","value":[["send","b",[0,1]]],"server":{"node":"n1"}}
            {"time":4,"process":1,"type":"invoke","f":"send","value":[["send","a",2]]}
            {"time":5,"process":1,"type":"ok","f":"send","value":[["send","a",[0,2]]],"server":{"node":"n2"}}
        "#;
        let history = read_str(text).unwrap().history;
        let overlaps = leader_overlaps(&leadership(&history), &acknowledged_writes(&history), 9);
        assert_eq!(overlaps[0].writes, [("n2".to_owned(), 1)]);
    }
}
