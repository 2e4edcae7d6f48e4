//! Leadership: the primaries that the harness polled, and the servers that replies name.
//!
//! A poll is an `info` event of [`Process::Nemesis`] with the function `leaders`, recorded at the
//! first poll and then on every change. Polls lag reality, and a node can report leading without
//! being able to commit, so no violation is derived from their times.
//!
//! ```json
//! {"leaders": [{"node": "n1", "epoch": 3, "group": "a"}], "silent": ["n2"], "within_ns": 1000}
//! ```
//!
//! [`Process::Nemesis`]: crate::Process::Nemesis

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::monitor::{event, payload};
use crate::{Effect, History, Injection, Op, OpRef, Value, ValueRef, injections};

const LEADERS: &str = "leaders";

/// A node that reports being a primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The node's name.
    pub node: String,
    /// The term, timeline or epoch in which it leads, if the store reports one. Epochs of
    /// different groups are not comparable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The shard or replication group that it leads. `None` in a store that has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The primaries from one moment until the next observation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// The end of the poll, in nanoseconds since the start of the run.
    #[serde(skip)]
    pub time: u64,
    /// The primaries that the poll found. A paused or unreachable primary is absent.
    pub leaders: Vec<Leader>,
    /// The nodes that did not answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// The change happened at most this many nanoseconds before `time`.
    #[serde(default)]
    pub within_ns: u64,
}

impl Leadership {
    /// Creates the event that records this poll. The recorder sets its time.
    pub fn to_op(&self) -> Op {
        event(LEADERS, self)
    }

    /// Decodes an event, or returns `None` if it is of another kind.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        Some(Self { time: op.time(), ..payload(op, LEADERS)? })
    }

    /// Returns the last time at which the previous observation is known to have been true.
    pub const fn earliest(&self) -> u64 {
        self.time.saturating_sub(self.within_ns)
    }

    /// Returns the primaries of one group.
    pub fn of_group(&self, group: Option<&str>) -> Vec<&Leader> {
        self.leaders.iter().filter(|leader| leader.group.as_deref() == group).collect()
    }
}

/// Returns all leadership observations in order. Empty if the system cannot report its primaries.
pub fn leadership(history: &History) -> Vec<Leadership> {
    history.ops().filter_map(Leadership::parse).collect()
}

/// Returns the observations that held at some time from `from` to `to`, in nanoseconds. Empty if
/// there was none yet at `from`.
pub fn polls_during(polls: &[Leadership], from: u64, to: u64) -> &[Leadership] {
    let Some(first) = polls.iter().rposition(|poll| poll.time <= from) else { return &[] };
    let later = polls[first..].iter().take_while(|poll| poll.earliest() <= to);
    &polls[first..first + later.count()]
}

/// Returns the groups that had a primary in any of the observations.
pub fn groups(polls: &[Leadership]) -> BTreeSet<Option<&str>> {
    polls.iter().flat_map(|poll| &poll.leaders).map(|leader| leader.group.as_deref()).collect()
}

/// A change of primary within one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// The time at which the new primary was first seen, in nanoseconds since the start of the run.
    pub time: u64,
    /// The last time at which it is known not to have taken over.
    pub earliest: u64,
    /// The previous primary.
    pub from: Leader,
    /// The new primary.
    pub to: Leader,
}

/// Derives the failovers of all groups from a history's polls, in order of time.
///
/// A primary that disappears and returns, or is re-elected, has not failed over. Nor does a deposed
/// primary count that still reports leading, or does so again when its fault ends. Its report is a new
/// takeover only with a later epoch, or once it has been seen to step down.
pub fn failovers(history: &History) -> Vec<Failover> {
    let polls = leadership(history);
    let mut faults = injections(history);
    faults.retain(|fault| fault.effect() != Effect::Skipped);
    let of_group = |group| failovers_of(group, &polls, &faults);
    let mut failovers: Vec<Failover> = groups(&polls).into_iter().flat_map(of_group).collect();
    failovers.sort_by_key(|failover| failover.time);
    failovers
}

fn failovers_of(group: Option<&str>, polls: &[Leadership], faults: &[Injection]) -> Vec<Failover> {
    let mut failovers = Vec::new();
    let mut current: Option<&Leader> = None;
    // The nodes that have reported leading and not stepped down, and whether they did in the last poll.
    let mut reporters: BTreeMap<&str, bool> = BTreeMap::new();
    for (index, poll) in polls.iter().enumerate() {
        let leaders = poll.of_group(group);
        let report = |node: &str| leaders.iter().copied().find(|leader| leader.node == node);
        if let Some(previous) = current {
            let incumbent = report(&previous.node);
            let from = incumbent.unwrap_or(previous);
            let succeeds = |leader: &&Leader| {
                let earlier_report = reporters.get(&*leader.node);
                match (from.epoch, leader.epoch) {
                    _ if leader.node == from.node => false,
                    (Some(old), Some(new)) if new > old => true,
                    // The store has forgotten its epochs.
                    (Some(old), Some(new)) if new < old => {
                        incumbent.is_none() && earlier_report.is_none()
                    }
                    _ => match earlier_report {
                        None => true,
                        Some(false) => incumbent.is_none(),
                        // One missed answer does not hand the group back to a standing report.
                        Some(true) => incumbent.is_none() && !poll.silent.contains(&from.node),
                    },
                }
            };
            let to = leaders.iter().copied().filter(succeeds).max_by_key(|leader| leader.epoch);
            failovers.extend(to.map(|to| Failover {
                time: poll.time,
                earliest: poll.earliest(),
                from: from.clone(),
                to: to.clone(),
            }));
            current = to.or(Some(from));
        } else {
            current = leaders.iter().copied().max_by_key(|leader| leader.epoch);
        }
        let until = polls.get(index + 1).map_or(poll.time, Leadership::earliest).max(poll.time);
        reporters.retain(|&node, is_current| {
            *is_current = false;
            poll.silent.iter().any(|silent| silent == node)
                || is_faulty_throughout(node, poll.time, until, faults)
        });
        reporters.extend(leaders.iter().map(|leader| (&*leader.node, true)));
    }
    failovers
}

/// Returns whether faults affected a node from `from` to `to`. A status query fails in the same way on a
/// stopped primary as on a replica, so only a node without a fault can be seen to step down.
fn is_faulty_throughout(node: &str, from: u64, to: u64, faults: &[Injection]) -> bool {
    let mut covered = from;
    for fault in faults.iter().filter(|fault| fault.nodes.iter().any(|name| name == node)) {
        let end = fault.healed.map_or(u64::MAX, |healed| healed.time);
        if fault.begin.time <= covered && end >= to {
            return true;
        } else if fault.begin.time <= covered {
            covered = covered.max(end);
        }
    }
    false
}

/// The node that served an operation, according to the reply: `{"node": "n2", "epoch": 5}`, with
/// `"role": "follower"` if it did not act as a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Server<'a> {
    /// The node's name.
    pub node: &'a str,
    /// The epoch in which it served, if the reply gives one.
    pub epoch: Option<u64>,
    /// Whether it served as a primary.
    pub leader: bool,
}

impl<'h> Server<'h> {
    /// Returns the server that a completion names in [`Op::server`], or else in its result, as the
    /// replies of logs and volumes do.
    pub fn of(completion: OpRef<'h>) -> Option<Self> {
        Self::parse(completion.server()).or_else(|| Self::parse(completion.pair()?.1))
    }

    /// Does the same as [`Server::of`] for an owned event.
    pub fn of_op(completion: &'h Op) -> Option<Self> {
        let result = completion.value.as_list().and_then(|pair| pair.get(1));
        let mut maps = [&completion.server].into_iter().chain(result);
        maps.find_map(|map| {
            Some(Self {
                node: map.get("node")?.as_str()?,
                epoch: map.get("epoch").and_then(|epoch| epoch.as_int()?.try_into().ok()),
                leader: map.get("role").and_then(Value::as_str).is_none_or(|r| r == "leader"),
            })
        })
    }

    /// Encodes the value of [`Op::server`].
    pub fn to_value(self) -> Value {
        let epoch = self.epoch.and_then(|epoch| i64::try_from(epoch).ok());
        let mut fields = vec![("node".into(), self.node.into())];
        fields.extend(epoch.map(|epoch| ("epoch".into(), epoch.into())));
        fields.extend((!self.leader).then(|| ("role".into(), "follower".into())));
        Value::Map(fields)
    }

    fn parse(map: ValueRef<'h>) -> Option<Self> {
        Some(Self {
            node: map.get("node")?.as_str()?,
            epoch: map.get("epoch").and_then(|epoch| epoch.as_int()?.try_into().ok()),
            leader: map.get("role").and_then(ValueRef::as_str).is_none_or(|role| role == "leader"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Evidence, FaultAction, FaultEvent, Header, OpType, Process, jsonl, read_str};

    /// Builds a history from steps that are separated by commas. A step is a poll, in which `b2/x`
    /// leads group x in epoch 2 and `?b` is silent, or it pauses a node (`+b`) or resumes it (`-b`).
    fn history(script: &str) -> History {
        let mut ops = Vec::new();
        for step in script.split(',') {
            if let Some(node) = step.strip_prefix(['+', '-']) {
                let begins = step.starts_with('+');
                let proven = Evidence {
                    effect: Effect::Proven,
                    summary: String::new(),
                    figures: Value::Nil,
                };
                ops.extend([None, Some(proven)].map(|evidence| {
                    let fault = "pause".into();
                    let spec = "pause".into();
                    let action = if begins { FaultAction::Inject } else { FaultAction::Heal };
                    let choice = Value::Nil;
                    let nodes = vec![node.into()];
                    FaultEvent {
                        disturbances: Default::default(),
                        fault,
                        id: 1,
                        spec,
                        action,
                        choice,
                        nodes,
                        evidence,
                    }
                    .to_op()
                }));
                continue;
            }
            // Each change is seen soon after it happens, but for one that follows a healing.
            let within_ns =
                if ops.last().is_some_and(|op: &Op| &*op.f != LEADERS) { 25 } else { 5 };
            let mut poll = Leadership { within_ns, ..Leadership::default() };
            for word in step.split_whitespace() {
                let (report, group) = word.split_once('/').unzip();
                match report.unwrap_or(word).split_at(1) {
                    ("?", node) => poll.silent.push(node.into()),
                    (node, epoch) => poll.leaders.push(Leader {
                        node: node.into(),
                        epoch: epoch.parse().ok(),
                        group: group.map(Into::into),
                    }),
                }
            }
            ops.push(poll.to_op());
        }
        (0..).zip(&mut ops).for_each(|(index, op)| (op.index, op.time) = (index, index * 10));
        History::from_ops(Header::default(), &ops)
    }

    #[track_caller]
    fn assert_failovers(cases: &[(&str, &str)]) {
        for (script, expected) in cases {
            let found = failovers(&history(script)).into_iter();
            let found: Vec<String> = found.map(|f| f.from.node + &f.to.node).collect();
            assert_eq!(found.join(" "), *expected, "{script}");
        }
    }

    #[test]
    fn only_a_new_primary_is_a_failover() {
        assert_failovers(&[
            (",a,,a", ""),
            ("a1,a2", ""),
            ("a,,b,,a", "ab ba"),
            ("a,a b", "ab"),
            ("a,?a,?a b,a b,b", "ab"),
            ("a,+a,,b,-a,a b,b", "ab"),
            ("a,a b,a ?b,a b,b", "ab"),
            ("a1,a1 b2,a1,b2,a3 b2", "ab ba"),
        ]);
    }

    #[test]
    fn every_takeover_counts() {
        assert_failovers(&[
            ("a,a b,a,a b,a", "ab ba ab ba"),
            ("a,b,a b,a", "ab ba"),
            ("a5,,b1", "ab"),
        ]);
    }

    #[test]
    fn groups_fail_over_independently() {
        assert_failovers(&[
            ("a5/x b1/y,a5/x,a5/x c2/y", "bc"),
            ("a/x b/y,b/y,a/x b/y", ""),
            ("a1/x a1/y,b2/x c2/y", "ab ac"),
        ]);
    }

    #[test]
    fn the_server_of_a_reply_survives_both_file_formats() {
        let server = Server { node: "n2", epoch: Some(5), leader: false };
        let op = |kind| Op::new(kind, Process::Client(0), "write", 3.into());
        let ops =
            [op(OpType::Invoke), Op { index: 1, server: server.to_value(), ..op(OpType::Ok) }];
        assert_eq!(Server::of_op(&ops[1]), Some(server));
        let history = History::from_ops(Header::default(), &ops);
        let mut as_json = Vec::new();
        jsonl::write(&mut as_json, &history).unwrap();
        let as_edn = format!(
            "{{:type :invoke, :f :write}} {{:type :ok, :f :write, :server {}}}",
            server.to_value()
        );
        for bytes in [as_json, as_edn.into_bytes()] {
            let loaded = read_str(std::str::from_utf8(&bytes).unwrap()).unwrap().history;
            assert_eq!(Vec::from_iter(loaded.ops().map(Server::of)), [None, Some(server)]);
        }
    }
}
