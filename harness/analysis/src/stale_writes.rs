//! The writes that put fencing to the test: those that carried a superseded token.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::Function;
use deposed_history::fencing::{FencedWrite, LogEvent};
use deposed_history::{Call, History, Outcome, Value};

use crate::{is_served, reply_field, split};

/// Returns the writes that a resource had to refuse, whether or not it did.
///
/// A newer grant alone is not enough, because a resource learns of it only from a newer write. So a
/// write counts if the resource's log shows it after a write with a greater token, or if it was
/// sent after such a write had been acknowledged, and the resource answered it.
pub(crate) fn stale_writes(history: &History) -> Vec<&Call> {
    let logged = stale_in_log(history);
    let writes = (history.calls().iter())
        .filter(|call| Function::of(history, call) == Some(Function::FencedWrite));
    let mut acknowledged: Vec<_> =
        writes.clone().filter(|call| call.outcome() == Outcome::Ok).collect();
    acknowledged.sort_by_key(|call| call.completion());
    let mut acknowledged = acknowledged.into_iter().peekable();

    let mut newest = BTreeMap::new();
    let mut stale = Vec::new();
    for call in writes {
        let is_earlier = |other: &&Call| other.completion() < Some(call.invocation());
        while let Some(earlier) = acknowledged.next_if(is_earlier) {
            let highest = newest.entry(resource(history, earlier)).or_insert(None);
            *highest = token(history, earlier).max(*highest);
        }
        let highest = newest.get(&resource(history, call)).copied().flatten();
        let is_superseded = token(history, call).is_some_and(|token| Some(token) < highest);
        let is_logged = argument(history, call).is_some_and(|write| logged.contains(write.id));
        if is_logged || is_superseded && is_served(history, call) {
            stale.push(call);
        }
    }
    stale
}

/// Returns the ids of the logged writes that follow an accepted one with a greater token.
fn stale_in_log(history: &History) -> BTreeSet<&str> {
    let mut log = Vec::new();
    for event in history.ops().filter_map(LogEvent::parse) {
        if let LogEvent::Write { resource, seq, token: Some(token), id, accepted, .. } = event {
            log.push((resource, seq, token, id, accepted));
        }
    }
    log.sort_unstable();
    let mut newest = BTreeMap::new();
    let mut stale = BTreeSet::new();
    for (resource, _, token, id, accepted) in log {
        if newest.get(resource).is_some_and(|&newest| token < newest) {
            stale.extend(id);
        } else if accepted {
            newest.insert(resource, token);
        }
    }
    stale
}

fn resource(history: &History, call: &Call) -> Option<Value> {
    split(history, call.invocation()).0.map(|key| key.to_value())
}

/// Returns whether the holder of a lock wrote under its own token. That goes straight to the resource, so it
/// says nothing about the node of its client.
pub(crate) fn is_write_of_holder(history: &History, call: &Call) -> bool {
    Function::of(history, call) == Some(Function::FencedWrite)
        && argument(history, call).is_some_and(|write| write.token.is_some())
}

fn argument<'h>(history: &'h History, call: &Call) -> Option<FencedWrite<'h>> {
    FencedWrite::parse(split(history, call.invocation()).1)
}

/// Returns the token that the client sent, or else the epoch of the primary that wrote for it.
fn token(history: &History, call: &Call) -> Option<i64> {
    let sent = argument(history, call).and_then(|write| write.token);
    sent.or_else(|| reply_field(history, call, "epoch")?.as_int())
}

#[cfg(test)]
mod tests {
    use deposed_history::fencing::STALE_TOKEN;
    use deposed_history::{Header, Op, OpType, Process};
    use serde_json::json;

    use super::*;

    /// Counts the stale writes of a script. `a2(` invokes a write to `a` with the token 2, and `a2)`
    /// acknowledges it. `a2!` refuses it as stale, `a2?` fails otherwise, and `a2=` logs it.
    fn count(script: &str) -> usize {
        let event = |(seq, word): (u64, &str)| {
            let resource = &word[..1];
            let id = &word[..2];
            let token = word[1..2].parse().unwrap();
            let (kind, error) = match &word[2..] {
                "(" => (OpType::Invoke, ""),
                ")" => (OpType::Ok, ""),
                "!" => (OpType::Fail, STALE_TOKEN),
                "?" => (OpType::Fail, "connect"),
                _ => {
                    let token = Some(token);
                    let id = Some(id);
                    let value = Value::Nil;
                    let at = None;
                    let accepted = true;
                    return LogEvent::Write { resource, seq, token, id, value, accepted, at }
                        .to_op();
                }
            };
            let value = json!([resource, { "token": token, "id": id, "value": 0 }]).into();
            let process = Process::Client(token.try_into().unwrap());
            Op { error: error.into(), ..Op::new(kind, process, "fenced-write", value) }
        };
        let ops = Vec::from_iter((0..).zip(script.split(' ')).map(event));
        stale_writes(&History::from_ops(Header { keyed: true, ..Header::default() }, &ops)).len()
    }

    #[test]
    fn only_a_write_that_the_resource_had_to_refuse_tests_fencing() {
        for (script, expected) in [
            ("a1( a1) a2( a2)", 0),
            ("a2( a2) a1( a1!", 1),
            ("a2( a2) a1( a1)", 1),
            ("a2( a2) a1( a1?", 0),
            ("a2( a2) b1( b1)", 0),
            ("a2( a2? a1( a1)", 0),
            ("a2( a1( a2) a1)", 0),
            ("a2( a1( a2) a1) a1= a2=", 0),
            ("a2( a1( a2) a1? a2= a1=", 1),
        ] {
            assert_eq!(count(script), expected, "{script}");
        }
    }
}
