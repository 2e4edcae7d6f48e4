//! Observations that the harness makes by polling the cluster: leadership and service liveness.
//!
//! Both are `info` events of [`Process::Nemesis`], recorded at the first poll and then on every
//! change. They lag reality by up to one polling round, so no checker derives an anomaly from them.
//!
//! | `f`       | value                                                                  |
//! |-----------|------------------------------------------------------------------------|
//! | `leaders` | `[{"node": "n1", "epoch": 3}]`; `epoch` is optional, the list may be empty |
//! | `service` | `{"node": "n1", "service": "db", "running": false, "within_ns": 1000}` |

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{History, Op, OpRef, OpType, Process, ValueRef};

const LEADERS: &str = "leaders";
const SERVICE: &str = "service";

/// A node that claims to be a primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The node's name.
    pub node: String,
    /// The term, timeline or epoch in which it leads, if the store reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
}

/// The primaries from one moment until the next observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// The primaries that answered the poll. A paused or unreachable primary is absent.
    pub leaders: Vec<Leader>,
}

impl Leadership {
    /// Creates the event that records a set of primaries.
    pub fn op(leaders: &[Leader]) -> Op {
        event(LEADERS, leaders)
    }

    /// Decodes an event, or returns `None` if it is of another kind.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        let leader = |value: ValueRef<'_>| {
            let map = value.as_map()?;
            let epoch = map.get("epoch").and_then(unsigned);
            Some(Leader { node: map.get("node")?.as_str()?.to_owned(), epoch })
        };
        let leaders = payload(op, LEADERS)?.as_list()?.iter().map(leader).collect::<Option<_>>()?;
        Some(Self { time: op.time(), leaders })
    }
}

/// A change of primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failover {
    /// The time at which the new primary was first seen, in nanoseconds since the start of the run.
    pub time: u64,
    /// The previous primary.
    pub from: Leader,
    /// The new primary.
    pub to: Leader,
}

/// Returns all leadership observations in order. Empty if the system cannot report its primaries.
pub fn leadership(history: &History) -> Vec<Leadership> {
    history.ops().filter_map(Leadership::parse).collect()
}

/// Derives the failovers from leadership observations.
///
/// A primary that disappears and returns, or is re-elected, has not failed over. Nor does a deposed
/// primary that still claims to lead count: it is recognized by its older epoch or, without epochs,
/// by having led before while its successor is still present.
pub fn failovers(observations: &[Leadership]) -> Vec<Failover> {
    let mut failovers = Vec::new();
    let mut current: Option<&Leader> = None;
    let mut has_led = BTreeSet::new();
    for Leadership { time, leaders } in observations {
        if let Some(previous) = current {
            let incumbent = leaders.iter().find(|leader| leader.node == previous.node);
            let from = incumbent.unwrap_or(previous);
            let succeeds = |leader: &&Leader| match (from.epoch, leader.epoch) {
                _ if leader.node == from.node => false,
                (Some(old), Some(new)) if old != new => new > old,
                _ => incumbent.is_none() || !has_led.contains(&leader.node),
            };
            let to = leaders.iter().filter(succeeds).max_by_key(|leader| leader.epoch);
            failovers.extend(to.map(|to| Failover {
                time: *time,
                from: from.clone(),
                to: to.clone(),
            }));
            current = to.or(Some(from));
        } else {
            current = leaders.iter().max_by_key(|leader| leader.epoch);
        }
        has_led.extend(leaders.iter().map(|leader| &leader.node));
    }
    failovers
}

/// A service was found stopped, or running again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServiceChange {
    /// The node's name.
    pub node: String,
    /// The service's name.
    pub service: String,
    /// Whether the service now has any process.
    pub running: bool,
    /// The change happened at most this many nanoseconds before the event.
    pub within_ns: u64,
}

impl ServiceChange {
    /// Creates the event that records this change.
    pub fn to_op(&self) -> Op {
        event(SERVICE, self)
    }

    /// Decodes an event, or returns `None` if it is of another kind.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        let map = payload(op, SERVICE)?.as_map()?;
        Some(Self {
            node: map.get("node")?.as_str()?.to_owned(),
            service: map.get("service")?.as_str()?.to_owned(),
            running: matches!(map.get("running")?, ValueRef::Bool(true)),
            within_ns: unsigned(map.get("within_ns")?)?,
        })
    }
}

fn event(f: &str, value: impl Serialize) -> Op {
    Op::new(OpType::Info, Process::Nemesis, f, serde_json::json!(value).into())
}

fn payload<'h>(op: OpRef<'h>, f: &str) -> Option<ValueRef<'h>> {
    (op.process() == Process::Nemesis && op.f() == f).then(|| op.value())
}

fn unsigned(value: ValueRef<'_>) -> Option<u64> {
    value.as_int()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Header;

    #[test]
    fn only_a_new_primary_is_a_failover() {
        // Polls are separated by commas; `b2` is node b in epoch 2.
        for (polls, successors) in [
            (",a,,a", ""),
            ("a1,a2", ""),
            ("a,,b,,a", "ba"),
            ("a,a b", "b"),
            ("a,,b,a b,b", "b"),
            ("a1,a1 b2,a1,b2,a3 b2", "ba"),
        ] {
            let leader =
                |word: &str| Leader { node: word[..1].into(), epoch: word[1..].parse().ok() };
            let poll = |text: &str| {
                Leadership::op(&text.split_whitespace().map(leader).collect::<Vec<_>>())
            };
            let ops: Vec<Op> = polls.split(',').map(poll).collect();
            let found = failovers(&leadership(&History::from_ops(Header::default(), &ops)));
            assert_eq!(
                found.into_iter().map(|f| f.to.node).collect::<String>(),
                successors,
                "{polls}"
            );
        }
    }
}
