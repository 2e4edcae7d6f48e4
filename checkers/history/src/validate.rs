//! Well-formedness checks on a history.

use rustc_hash::FxHashMap;

use crate::storage::event::{Event, repeated_indices};
use crate::{
    ClientId, Diagnostic, Diagnostics, History, OpRef, OpType, Position, Process, ValueRef,
};

/// The strictness of validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rules {
    /// For histories that deposed recorded, where any irregularity means a bug or a corrupt file.
    Own,
    /// For histories from other tools. Irregular times and indices, and a process reused after
    /// `info`, are warnings. The reader then puts the events into the order of their times.
    Foreign,
}

/// Checks that a history is well-formed and returns `(errors, warnings)`.
///
/// - A client has at most one outstanding operation, completes it with the same function, and is
///   not reused after an `info`.
/// - Times do not decrease.
/// - No index is repeated or missing.
/// - In a keyed history, values are `[key, value]` and a completion keeps the key of its
///   invocation.
pub(crate) fn validate(history: &History, rules: Rules) -> (Diagnostics, Diagnostics) {
    let mut check =
        Validator { errors: Diagnostics::default(), warnings: Diagnostics::default(), rules };
    // Lost lines explain other errors, so report them first.
    check.missing_indices(history);
    check.processes(history);
    check.times(history);
    check.order_of_indices(history);
    if rules == Rules::Own {
        check.repeated_indices(history);
    }
    if history.header().keyed {
        check.keys(history);
    }
    (check.errors, check.warnings)
}

struct Validator {
    errors: Diagnostics,
    warnings: Diagnostics,
    rules: Rules,
}

fn diagnostic(op: OpRef<'_>, message: String, hint: &str) -> Diagnostic {
    Diagnostic::at(op.location(), message, hint)
}

/// "line 7", and the column unless it is the first; or "event 6" if there are no lines.
fn location(op: OpRef<'_>) -> String {
    match op.location() {
        (0, _) => format!("event {}", op.position()),
        (line, 1) => format!("line {line}"),
        (line, column) => format!("line {line}, column {column}"),
    }
}

/// The message suffix for further occurrences of a problem.
fn again(more: usize) -> String {
    match more {
        0 => String::new(),
        1 => ", and once more".into(),
        _ => format!(", and {more} times more"),
    }
}

impl Validator {
    fn error_if_own(&mut self, diagnostic: Diagnostic) {
        match self.rules {
            Rules::Own => self.errors.push(diagnostic),
            Rules::Foreign => self.warnings.push(diagnostic),
        }
    }

    fn processes(&mut self, history: &History) {
        let mut last = FxHashMap::default();
        for op in history.ops() {
            let Some(client) = op.process().client_id() else { continue };
            let before = last.insert(client, op.position());
            let before_is = |kind| {
                before.map(|before| history.op(before)).filter(|before| before.kind() == kind)
            };
            let diagnostic = match (op.kind(), before_is(OpType::Invoke)) {
                (OpType::Invoke, Some(invoke)) => concurrent_invocation(op, invoke, client),
                (OpType::Invoke, None) => {
                    if let Some(info) = before_is(OpType::Info) {
                        self.error_if_own(reused_process(op, info, client));
                    }
                    continue;
                }
                (_, Some(invoke)) if op.f() == invoke.f() => continue,
                (_, Some(invoke)) => function_mismatch(op, invoke, client),
                (_, None) => unmatched_completion(op, client),
            };
            self.errors.push(diagnostic);
        }
    }

    fn times(&mut self, history: &History) {
        let events = history.events();
        let mut positions = (1..history.len()).filter(|&at| events[at].time < events[at - 1].time);
        let Some(first) = positions.next() else { return };
        let before = events[first - 1].time;
        let time = events[first].time;
        let again = again(positions.count());
        let message = format!("the time goes backwards from {before} to {time} here{again}");
        let hint = "list events in the order in which they happened";
        self.error_if_own(diagnostic(history.op(Position::new(first)), message, hint));
    }

    /// Reports holes in ascending indices, which are the only sign that whole lines were lost.
    fn missing_indices(&mut self, history: &History) {
        let events = history.events();
        let mut next = match self.rules {
            Rules::Own => 0,
            Rules::Foreign => history.ops().next().map_or(0, OpRef::index),
        };
        let mut first = None;
        let mut missing = 0_u64;
        for (at, &Event { index, .. }) in events.iter().enumerate() {
            if index < next {
                return;
            }
            if index > next {
                first.get_or_insert((at, next, index - 1));
                missing = missing.saturating_add(index - next);
            }
            next = index.saturating_add(1);
        }
        let Some((at, from, to)) = first else { return };
        let mut message = match to - from {
            0 => format!("index {from} is missing before this one"),
            _ => format!("the indices {from} to {to} are missing before this one"),
        };
        let more = missing.saturating_sub(to - from + 1);
        if more > 0 {
            message += &format!(", and {more} more later");
        }
        let hint = match self.rules {
            Rules::Own => {
                "lines were lost: copy the file again, or remove \"plan\" from its header if they were \
                 left out on purpose"
            }
            Rules::Foreign => "make sure the missing lines were filtered out on purpose",
        };
        self.error_if_own(diagnostic(history.op(Position::new(at)), message, hint));
    }

    fn repeated_indices(&mut self, history: &History) {
        let events = history.events();
        for (at, before) in repeated_indices(events) {
            let index = events[at].index;
            let before = location(history.op(Position::new(before)));
            let message = format!("index {index} was used before, on {before}");
            let hint = "number the events, or leave indices out";
            self.errors.push(diagnostic(history.op(Position::new(at)), message, hint));
        }
    }

    /// Warns if the indices of client events contradict file order.
    fn order_of_indices(&mut self, history: &History) {
        let events = history.events();
        let of_client = |at: &usize| matches!(events[*at].process, Process::Client(_));
        let mut last = 0;
        let mut positions = (0..history.len()).filter(of_client).filter_map(|at| {
            let before = std::mem::replace(&mut last, events[at].index);
            (events[at].index < before).then_some((at, before))
        });
        let Some((first, before)) = positions.next() else { return };
        let index = events[first].index;
        let again = again(positions.count());
        let message = format!(
            "the index goes backwards from {before} to {index} here{again}: file order is used"
        );
        let hint = "sort the events by their index, if they happened in that order";
        self.warnings.push(diagnostic(history.op(Position::new(first)), message, hint));
    }

    fn keys(&mut self, history: &History) {
        let unkeyed = |op: OpRef<'_>| {
            let message = format!("the value is not [key, value] but {}", op.value());
            diagnostic(op, message, "do not read this history as keyed")
        };
        for call in history.calls() {
            let invoke = history.op(call.invocation());
            let Some((key, argument)) = invoke.pair() else {
                self.errors.push(unkeyed(invoke));
                continue;
            };
            // The value of a `fail` or `info` may be an error instead of a pair.
            let completion = call.completion().map(|at| history.op(at));
            let Some(complete) = completion.filter(|op| op.kind() == OpType::Ok) else { continue };
            if complete.value().is_nil() {
                continue;
            }
            match complete.pair() {
                Some((other, _)) if other == key => {}
                Some((other, _)) => self.errors.push(key_mismatch(complete, other, invoke, key)),
                // Only the result of a read has to repeat the key.
                None if argument.is_nil() => self.errors.push(unkeyed(complete)),
                None => {}
            }
        }
    }
}

fn concurrent_invocation(op: OpRef<'_>, before: OpRef<'_>, client: ClientId) -> Diagnostic {
    let before = location(before);
    let message = format!(
        "process {client} invokes {:?} while its operation from {before} is outstanding",
        op.f()
    );
    diagnostic(op, message, "give concurrent operations different processes")
}

fn reused_process(op: OpRef<'_>, before: OpRef<'_>, client: ClientId) -> Diagnostic {
    let before = location(before);
    let message = format!("process {client} is reused after the info on {before}");
    diagnostic(op, message, "an indeterminate operation stays open, so continue with a new process")
}

fn unmatched_completion(op: OpRef<'_>, client: ClientId) -> Diagnostic {
    let message = format!("process {client} completes {:?}, but has invoked nothing", op.f());
    diagnostic(op, message, "the invocation must come first")
}

fn function_mismatch(op: OpRef<'_>, invoke: OpRef<'_>, client: ClientId) -> Diagnostic {
    let f = op.f();
    let before = location(invoke);
    let invoked = invoke.f();
    let message = format!("process {client} completes {f:?}, but invoked {invoked:?} on {before}");
    diagnostic(op, message, "")
}

fn key_mismatch(
    op: OpRef<'_>,
    key: ValueRef<'_>,
    invoke: OpRef<'_>,
    invoked: ValueRef<'_>,
) -> Diagnostic {
    let process = op.process();
    let before = location(invoke);
    let message =
        format!("process {process} completes key {key}, but invoked key {invoked} on {before}");
    diagnostic(op, message, "a completion must have the key of its invocation")
}
