//! Definitions of recovery on which the end of a run and the analysis of its history agree.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_history::{Op, OpType, Value};

use crate::{Answer, CONFLICT, Function, WITHHELD};

/// The number of identical answers, besides enough time, that show a replica to be at rest.
pub const STABLE_READS: usize = 3;

/// The number of writes, none of them failed, that show a store to serve every write. Fewer could be
/// luck in a store that aborts some writes by design.
pub const BASELINE_WRITES_MIN: usize = 10;

/// The time without a failed write that shows such a store to have recovered, in nanoseconds.
pub const STEADY_WRITES_NS: u64 = 1_000_000_000;

/// The time over which the logs of an idle store are measured.
pub const QUIET_TIME: Duration = Duration::from_secs(2);

/// Returns whether an idle store that logs so many `lines` in [`QUIET_TIME`] is still at work: it
/// logs an order of magnitude more than the `least` that it has been seen to.
pub const fn is_noisy(lines: u64, least: u64) -> bool {
    lines >= 10 * (least + 1)
}

/// The number of writes that a serving node may refuse in a row, for example because of conflicts.
const REFUSED_WRITES_MAX: u32 = 5;

/// Returns whether a completion is a refusal: a definite failure that is not the store's answer to
/// the request, as a failed precondition is.
pub fn is_refusal(event: &Op) -> bool {
    event.kind == OpType::Fail && Answer::of_completion(event) == Answer::Unserved
}

/// Returns whether a completion is an abort that the store asks its client to retry.
pub fn is_conflict(event: &Op) -> bool {
    event.kind == OpType::Fail
        && event.error.as_str().is_some_and(|error| error.starts_with(CONFLICT))
}

/// Tells a store in which every node serves clients from one in which only the primary does.
///
/// Only the first operations on each node count, because after enough failovers every node has
/// served in both kinds. `N` identifies a node.
#[derive(Debug, Clone, Default)]
pub struct ServingNodes<N>(BTreeMap<N, Start>);

#[derive(Debug, Clone, Copy, Default)]
struct Start {
    serves: Option<bool>,
    refused_writes: u32,
}

impl<N: Ord> ServingNodes<N> {
    /// Returns whether further operations on a node can change the result.
    pub fn is_open(&self, node: &N) -> bool {
        self.0.get(node).is_none_or(|start| start.serves.is_none())
    }

    /// Notes the next event of a client of `node`.
    pub fn observe(&mut self, node: N, event: &Op) {
        let start = self.0.entry(node).or_default();
        let is_withheld = event.error.as_str() == Some(WITHHELD);
        if event.kind == OpType::Invoke || is_withheld || start.serves.is_some() {
            return;
        }
        let served = Answer::of_completion(event) != Answer::Unserved;
        let may_write = Function::named(&event.f).is_none_or(|f| f.writes(&event.value));
        match (may_write, served) {
            (false, _) => start.serves = Some(served),
            // After many refusals, this is a standby that was promoted.
            (true, true) => start.serves = Some(start.refused_writes < REFUSED_WRITES_MAX),
            // A replica may yet serve reads.
            (true, false) => start.refused_writes += 1,
        }
    }

    /// Returns whether each of the cluster's `nodes` is meant to serve, which is so if most of them
    /// did from the start. The others may have been hit by an early fault.
    pub fn all_serve(&self, nodes: usize) -> bool {
        2 * self.0.values().filter(|start| start.serves == Some(true)).count() > nodes
    }
}

/// The state of one object as a read found it, in a form that can be compared between replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The object's key, or nil if the workload has a single object.
    pub key: Value,
    /// The value. An empty collection is nil, and the elements of a set or log are sorted.
    pub contents: Value,
}

impl Observation {
    /// Decodes a successful `read`, or a successful transaction that consists of one read.
    pub fn of(event: &Op) -> Option<Self> {
        let (key, contents) = match (event.kind, Function::named(&event.f)?, event.value.as_list())
        {
            (OpType::Ok, Function::Txn, Some([step])) => match step.as_list()? {
                [f, key, value] if f.as_str() == Some("r") => (key.clone(), value.clone()),
                _ => return None,
            },
            (OpType::Ok, Function::Read, Some([key @ Value::Str(_), result])) => {
                (key.clone(), unordered(result))
            }
            (OpType::Ok, Function::Read, _) => (Value::Nil, unordered(&event.value)),
            _ => return None,
        };
        let is_empty = contents.as_list().is_some_and(<[Value]>::is_empty);
        Some(Self { key, contents: if is_empty { Value::Nil } else { contents } })
    }
}

/// Strips a result of the node and epoch that served it, and of the order of its elements.
fn unordered(result: &Value) -> Value {
    let mut contents = match result {
        Value::Map(_) => result.get("values").or(result.get("last")).cloned().unwrap_or_default(),
        other => other.clone(),
    };
    if let Value::List(elements) = &mut contents {
        elements.sort_unstable();
    }
    contents
}

#[cfg(test)]
mod tests {
    use deposed_history::Process;
    use serde_json::json;

    use super::*;

    #[test]
    fn replicas_that_serve_are_told_from_standbys_that_refuse() {
        // One word per node: `r` and `w` are served, `R` and `W` refused.
        for (nodes, all_serve) in [
            ("w r WWw", true),
            ("w WWWWWWr WWWWWWr", true),
            ("w r R", true),
            ("w Rr Rw", false),
            ("w WWWWWwr WWWWWwr", false),
            ("w R", false),
        ] {
            let mut serving = ServingNodes::default();
            for (node, word) in nodes.split(' ').enumerate() {
                for letter in word.chars() {
                    let kind = if letter.is_lowercase() { OpType::Ok } else { OpType::Fail };
                    let f = if letter.eq_ignore_ascii_case(&'r') { "read" } else { "write" };
                    serving.observe(node, &Op::new(kind, Process::Client(0), f, Value::Nil));
                }
            }
            assert_eq!(serving.all_serve(nodes.split(' ').count()), all_serve, "{nodes}");
        }
    }

    #[test]
    fn observations_differ_only_in_what_the_store_holds() {
        let of = |f, value: serde_json::Value| {
            Observation::of(&Op::new(OpType::Ok, Process::Client(0), f, value.into())).unwrap()
        };
        assert_eq!(
            of("read", json!(["log-0", { "values": ["b", "a"], "node": "n1" }])),
            of("read", json!(["log-0", { "values": ["a", "b"], "node": "n2" }]))
        );
        assert_eq!(of("txn", json!([["r", 1, []]])), of("txn", json!([["r", 1, null]])));
        assert_ne!(of("txn", json!([["r", 1, [1, 2]]])), of("txn", json!([["r", 1, [2, 1]]])));
    }
}
