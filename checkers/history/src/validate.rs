//! Whether a history can be judged at all.

use crate::pairing::PerClient;
use crate::{Flaw, Flaws, History, OpRef, OpType, Process, ValueRef};

/// How strict to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    /// Our own recorder keeps every rule: what breaks one shows a bug or a damaged file.
    Own,
    /// Other recorders number processes and stamp times as they like. Checkers go by the order of
    /// events, so two things are only worth a warning: times that run backwards (Knossos's own data
    /// have them), and a process that goes on after an `info`.
    Foreign,
}

/// Looks for everything that contradicts what a history is. The first result is what makes it
/// unfit to be judged, the second what is merely odd.
///
/// - A client has one operation outstanding at a time, and completes what it invoked, under the
///   same function. After an `info` it is never heard of again.
/// - Times do not run backwards. (Two events with the same time are concurrent.)
/// - Our own recorder uses no index twice and leaves none out; others' histories may have been filtered, or number
///   other things. (Events of clients that are not in the order of their indices are odd.)
/// - In a keyed history the value of an invocation is `[key, value]`, and that of an `ok` too, if it was asked
///   for one and has one; its key is that of the invocation.
pub fn validate(history: &History, rules: Rules) -> (Flaws, Flaws) {
    look(history, rules, false, &[])
}

/// [`validate()`]; of clients that are orderly, as [pairing](crate::pairing::Pairing::is_orderly) shows, nothing
/// is to be found. `gaps` are the positions, ascending, before which events are missing that could not be read:
/// what those may explain is no flaw.
pub(crate) fn look(history: &History, rules: Rules, orderly: bool, gaps: &[u32]) -> (Flaws, Flaws) {
    let mut check = Check { flaws: Flaws::default(), warnings: Flaws::default(), rules, gaps };
    // First, for lines that were lost explain what else is wrong.
    check.holes(history);
    if !orderly {
        check.processes(history);
    }
    check.times(history);
    check.indices(history);
    if history.header().keyed {
        check.keys(history);
    }
    (check.flaws, check.warnings)
}

struct Check<'g> {
    flaws: Flaws,
    warnings: Flaws,
    rules: Rules,
    gaps: &'g [u32],
}

fn flaw(op: OpRef<'_>, what: String, mend: &str) -> Flaw {
    match op.place() {
        Some(place) => Flaw::at(place, what, mend),
        None => Flaw::of_line(0, what, mend),
    }
}

/// "line 7", and the column unless it is the first; or "event 6" if there are no lines.
fn place(op: OpRef<'_>) -> String {
    match op.place() {
        Some((line, 1)) => format!("line {line}"),
        Some((line, column)) => format!("line {line}, column {column}"),
        None => format!("event {}", op.position()),
    }
}

/// How often something was found after the first time.
fn again(more: usize) -> String {
    match more {
        0 => String::new(),
        1 => ", and once more".into(),
        _ => format!(", and {more} times more"),
    }
}

impl Check<'_> {
    /// A flaw of our own histories, odd in others.
    fn own_flaw(&mut self, flaw: Flaw) {
        match self.rules {
            Rules::Own => self.flaws.push(flaw),
            Rules::Foreign => self.warnings.push(flaw),
        }
    }

    /// Whether every event between two was read; without a first one, from the beginning on.
    fn is_whole(&self, before: Option<u32>, position: u32) -> bool {
        let from = self.gaps.partition_point(|&gap| before.is_some_and(|before| gap <= before));
        self.gaps.get(from).is_none_or(|&gap| gap > position)
    }

    fn processes(&mut self, history: &History) {
        let mut last = PerClient::default();
        for op in history.ops() {
            let Process::Client(client) = op.process() else { continue };
            let before = last.insert(client, op.position());
            let before_is = |kind| {
                before.map(|before| history.op(before)).filter(|before| before.kind() == kind)
            };
            let flaw = match (op.kind(), before_is(OpType::Invoke)) {
                (OpType::Invoke, Some(invoke)) => twice(op, invoke, client),
                (OpType::Invoke, None) => {
                    // Whatever happened in between.
                    if let Some(info) = before_is(OpType::Info) {
                        self.own_flaw(goes_on(op, info, client));
                    }
                    continue;
                }
                (_, Some(invoke)) if op.f_symbol() == invoke.f_symbol() => continue,
                (_, Some(invoke)) => other_function(op, invoke, client),
                (_, None) => orphan(op, client),
            };
            if self.is_whole(before, op.position()) {
                self.flaws.push(flaw);
            }
        }
    }

    fn times(&mut self, history: &History) {
        if !history.is_timed() {
            return;
        }
        let columns = history.columns();
        let mut places = columns.turned_back();
        let Some(first) = places.next() else { return };
        let (before, time) = (columns.time(first - 1), columns.time(first));
        let again = again(places.count());
        let what = format!("the time runs back from {before} to {time} here{again}");
        let mend = "events are in the order in which they happened";
        self.own_flaw(flaw(history.op(first as u32), what, mend));
    }

    /// Indices that are missing where they ascend, as they do unless something else is to be said of them.
    /// Nothing else shows that whole lines were lost.
    fn holes(&mut self, history: &History) {
        let columns = history.columns();
        // Of indices that count up, only the first can be wrong.
        let len = if columns.has_own_indices() { history.len() } else { history.len().min(1) };
        let mut next = match self.rules {
            Rules::Own => 0,
            Rules::Foreign => columns.index(0),
        };
        let (mut first, mut missing) = (None, 0_u64);
        for at in 0..len {
            let index = columns.index(at);
            if index < next {
                return;
            }
            if index > next && self.is_whole((at as u32).checked_sub(1), at as u32) {
                first.get_or_insert((at, next, index - 1));
                missing = missing.saturating_add(index - next);
            }
            next = index.saturating_add(1);
        }
        let Some((at, from, to)) = first else { return };
        let mut what = match to - from {
            0 => format!("index {from} is missing before this one"),
            _ => format!("the indices {from} to {to} are missing before this one"),
        };
        let more = missing.saturating_sub(to - from + 1);
        if more > 0 {
            what += &format!(", and {more} more later");
        }
        let mend = match self.rules {
            Rules::Own => {
                "lines were lost: copy the file anew, or take \"plan\" out of its header if they were \
                 left out on purpose"
            }
            Rules::Foreign => "see that no lines were lost, unless they were left out on purpose",
        };
        self.own_flaw(flaw(history.op(at as u32), what, mend));
    }

    fn indices(&mut self, history: &History) {
        let columns = history.columns();
        if !columns.has_own_indices() {
            return;
        }
        self.order_of_indices(history);
        if self.rules == Rules::Foreign {
            return;
        }
        for (at, before) in columns.repeated_indices() {
            let (index, before) = (columns.index(at), place(history.op(before as u32)));
            let what = format!("index {index} was used before, on {before}");
            let mend = "number the events, or leave indices out";
            self.flaws.push(flaw(history.op(at as u32), what, mend));
        }
    }

    /// Clients' events whose indices say that they happened in another order than they stand in.
    fn order_of_indices(&mut self, history: &History) {
        let columns = history.columns();
        let of_client = |at: &usize| matches!(columns.process(*at), Process::Client(_));
        let mut last = 0;
        let mut places = (0..history.len()).filter(of_client).filter_map(|at| {
            let before = std::mem::replace(&mut last, columns.index(at));
            (columns.index(at) < before).then_some((at, before))
        });
        let Some((first, before)) = places.next() else { return };
        let (index, again) = (columns.index(first), again(places.count()));
        let what = format!(
            "the index runs back from {before} to {index} here{again}: what happened when is told by the \
             order of the file"
        );
        let mend = "sort the events by their index, if they happened in that order";
        self.warnings.push(flaw(history.op(first as u32), what, mend));
    }

    fn keys(&mut self, history: &History) {
        let unkeyed = |op: OpRef<'_>| {
            let what = format!("the value is not [key, value] but {}", op.value());
            flaw(op, what, "read the file as one object's, not keyed")
        };
        for call in history.calls() {
            let invoke = history.op(call.invoke);
            let Some((key, asked)) = history.word_pair(invoke.word()) else {
                self.flaws.push(unkeyed(invoke));
                continue;
            };
            // What others end with may say why, and not what they did.
            let answered = call.complete().map(|at| history.op(at));
            let Some(complete) = answered.filter(|op| op.kind() == OpType::Ok) else { continue };
            let answer = complete.word();
            let is_whole = self.is_whole(Some(invoke.position()), complete.position());
            if answer == invoke.word() || answer.is_nil() || !is_whole {
                continue;
            }
            match history.word_pair(answer) {
                Some((other, _)) if other == key => {}
                Some((other, _)) => {
                    let (key, other) = (history.view(key), history.view(other));
                    if other != key {
                        self.flaws.push(other_key(complete, other, invoke, key));
                    }
                }
                // Only who asked for a value, and got one, has to be told whose it is.
                None if asked.is_nil() => self.flaws.push(unkeyed(complete)),
                None => {}
            }
        }
    }
}

#[cold]
fn twice(op: OpRef<'_>, before: OpRef<'_>, client: u32) -> Flaw {
    let before = place(before);
    let what = format!(
        "process {client} invokes {:?} while its operation from {before} is outstanding",
        op.f()
    );
    flaw(op, what, "a process does one thing at a time: give each its own number")
}

#[cold]
fn goes_on(op: OpRef<'_>, before: OpRef<'_>, client: u32) -> Flaw {
    let before = place(before);
    let what = format!("process {client} goes on after the info on {before}");
    flaw(op, what, "an operation of unknown outcome is never over: go on under a new process")
}

#[cold]
fn orphan(op: OpRef<'_>, client: u32) -> Flaw {
    let what = format!("process {client} completes {:?}, but has invoked nothing", op.f());
    flaw(op, what, "the invocation must come first")
}

#[cold]
fn other_function(op: OpRef<'_>, invoke: OpRef<'_>, client: u32) -> Flaw {
    let (f, before, invoked) = (op.f(), place(invoke), invoke.f());
    let what = format!("process {client} completes {f:?}, but invoked {invoked:?} on {before}");
    flaw(op, what, "")
}

#[cold]
fn other_key(op: OpRef<'_>, key: ValueRef<'_>, invoke: OpRef<'_>, invoked: ValueRef<'_>) -> Flaw {
    let (process, before) = (op.process(), place(invoke));
    let what =
        format!("process {process} completes key {key}, but invoked key {invoked} on {before}");
    flaw(op, what, "a completion has the key of its invocation")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::pairing::Pairing;
    use crate::{Header, HistoryBuilder, Op, Value};

    proptest! {
        /// Pairing and validation have the same notion of clients that are orderly.
        #[test]
        fn who_is_orderly(events in prop::collection::vec((0_usize..4, 0_u32..3, 0_usize..9), 0..12)) {
            let mut builder = HistoryBuilder::new(Header::default());
            for (kind, client, f) in events {
                let kind = [OpType::Invoke, OpType::Ok, OpType::Fail, OpType::Info][kind];
                let f = if f == 0 { "write" } else { "read" };
                builder.push(&Op::new(kind, Process::Client(client), f, Value::Nil));
            }
            let mut pairing = Pairing::default();
            pairing.go_on(&mut builder.columns);
            let orderly = pairing.is_orderly();
            let history = builder.paired(pairing);
            let rules = Rules::Own;
            let mut check = Check { flaws: Flaws::default(), warnings: Flaws::default(), rules, gaps: &[] };
            check.processes(&history);
            prop_assert_eq!(orderly, check.flaws.is_empty());
        }
    }
}
