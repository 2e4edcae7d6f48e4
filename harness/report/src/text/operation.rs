//! Descriptions of client operations, such as `write 5`, `read → 4` and `cas [3 4] → ?`.

use deposed_analysis::split;
use deposed_checkers::transactions::txn_text;
use deposed_core::Function;
use deposed_history::fencing::FencedWrite;
use deposed_history::{Call, History, LogEvent, OpRef, Outcome, Process, ValueRef};

use super::cut;

/// The number of elements shown of a list or map.
const ELEMENTS_MAX: usize = 5;
const CHARS_MAX: usize = 140;

/// Returns `process 3`, `nemesis` or `log`.
pub(crate) fn process_name(process: Process) -> String {
    process.client_id().map_or_else(|| process.to_string(), |id| format!("process {id}"))
}

/// Returns `ok`, `fail` or `info`.
pub(crate) const fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "fail",
        Outcome::Info => "info",
    }
}

const fn has_steps(function: Option<Function>) -> bool {
    matches!(function, Some(Function::Txn | Function::Send | Function::Poll | Function::Commit))
}

/// Returns the key of an operation, or all keys of a transaction.
pub(crate) fn keys(history: &History, op: &Call) -> Vec<String> {
    let (key, payload) = split(history, op.invocation());
    match payload.as_list().filter(|_| has_steps(Function::of(history, op))) {
        Some(steps) => steps.iter().filter_map(|step| step.as_list()?.get(1)).map(brief).collect(),
        None => key.into_iter().map(brief).collect(),
    }
}

/// Describes an operation and its result on one line.
pub(crate) fn describe(history: &History, op: &Call, with_key: bool) -> String {
    let f = history.op(op.invocation()).f();
    let (key, argument) = split(history, op.invocation());
    let reply = op.acknowledgement();
    let reply = reply.map(|position| split(history, position).1);
    let fenced = FencedWrite::parse(argument);
    let token = fenced
        .as_ref()
        .and_then(|write| Some(format!("token {}: write {}", write.token?, write.id)));
    let function = Function::named(f);
    let mut words = vec![f.to_owned()];
    words.extend(key.filter(|_| with_key).map(brief));
    match reply {
        _ if has_steps(function) => words = vec![txn_text(reply.unwrap_or(argument))],
        // The token comes first, because a diagram cuts long labels short.
        _ if token.is_some() => words[0] = token.unwrap_or_default(),
        // A reply to a write repeats its id and adds to it.
        Some(reply) if argument.as_map().is_some() && reply.as_map().is_some() => {
            words.push(brief(reply));
        }
        _ => {
            words.extend((!argument.is_nil()).then(|| brief(argument)));
            let informative =
                reply.filter(|reply| *reply != argument || function == Some(Function::Read));
            words.extend(informative.map(|reply| format!("→ {}", brief(reply))));
        }
    }
    let suffix = match op.outcome() {
        Outcome::Ok => "",
        Outcome::Fail => " → failed",
        Outcome::Info => " → ?",
    };
    cut(&words.join(" "), CHARS_MAX) + suffix
}

/// Describes an entry of a collected log as its author and what it says, the token first.
pub(crate) fn log_entry(op: OpRef<'_>) -> Option<(String, String)> {
    let (author, entry) = match LogEvent::parse(op)? {
        LogEvent::Write { resource, token, id, accepted, .. } => {
            let token = token.map_or("a write".into(), |token| format!("token {token}"));
            let id = id.map_or(String::new(), |id| format!(" ({id})"));
            (resource, format!("{token} {}{id}", if accepted { "accepted" } else { "rejected" }))
        }
        LogEvent::Granted { resource, token, .. } => (resource, format!("token {token} granted")),
        LogEvent::Ended { resource, token, revoked, .. } => {
            (resource, format!("token {token} {}", if revoked { "revoked" } else { "expired" }))
        }
        LogEvent::LeaderPeriod { node, epoch, .. } => (node, format!("leads in epoch {epoch}")),
        LogEvent::Snapshot { resource, node, .. } => {
            (node.unwrap_or("replica"), format!("{resource} after recovery"))
        }
        LogEvent::FinalPhase => ("run", "the final reads begin".into()),
    };
    Some((cut(author, CHARS_MAX), cut(&entry, CHARS_MAX)))
}

/// Returns the error of a failed or indeterminate operation.
pub(crate) fn error(history: &History, op: &Call) -> Option<String> {
    let error = history.op(op.completion()?).error();
    (!error.is_nil()).then(|| brief(error))
}

/// Formats a value without quotes, and abbreviates large collections.
fn brief(value: ValueRef<'_>) -> String {
    let text = if let Some(list) = value.as_list() {
        match list.len() {
            0..=ELEMENTS_MAX => format!("[{}]", Vec::from_iter(list.iter().map(brief)).join(" ")),
            length => format!("[{length} elements]"),
        }
    } else if let Some(text) = with_server(value) {
        text
    } else if let Some(map) = value.as_map() {
        let mut fields: Vec<_> = map
            .iter()
            .take(ELEMENTS_MAX)
            .map(|(k, v)| format!("{} {}", brief(k), brief(v)))
            .collect();
        fields.extend(map.iter().nth(ELEMENTS_MAX).map(|_| "…".into()));
        fields.join(", ")
    } else {
        value.as_str().map_or_else(|| value.to_string(), str::to_owned)
    };
    cut(&text, CHARS_MAX)
}

/// Words the record of a log's request or reply: `a55 by n1 in epoch 0`. Returns `None` if it has
/// any other field.
fn with_server(value: ValueRef<'_>) -> Option<String> {
    const FIELDS: [(&str, &str); 5] =
        [("id", ""), ("value", ""), ("values", ""), ("node", "by "), ("epoch", "in epoch ")];
    let map = value.as_map()?;
    let word = |&(name, lead): &(&str, &str)| {
        let (_, value) = map.iter().find(|(key, _)| key.as_str() == Some(name))?;
        Some(format!("{lead}{}", brief(value)))
    };
    let words: Vec<_> = FIELDS.iter().filter_map(word).collect();
    (words.len() == map.iter().count()).then(|| words.join(" "))
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, OpType, Value};

    use super::*;

    #[test]
    fn descriptions_show_the_argument_and_the_result() {
        for (f, argument, kind, reply, expected) in [
            ("read", Value::Nil, OpType::Ok, Value::Int(4), "read k → 4"),
            ("read", Value::Nil, OpType::Ok, Value::Nil, "read k → nil"),
            ("write", Value::Int(5), OpType::Ok, Value::Int(5), "write k 5"),
            ("write", Value::Int(5), OpType::Info, Value::Int(5), "write k 5 → ?"),
            ("cas", Value::pair(3, 4), OpType::Fail, Value::Nil, "cas k [3 4] → failed"),
        ] {
            let ops = [(OpType::Invoke, argument), (kind, reply)]
                .map(|(kind, value)| Op::new(kind, Process::Client(0), f, Value::pair("k", value)));
            let history = History::from_ops(Header { keyed: true, ..Header::default() }, &ops);
            assert_eq!(describe(&history, &history.calls()[0], true), expected);
        }
    }
}
