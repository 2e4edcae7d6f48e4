//! The grow-only set checker, after Jepsen's `set-full`.
//!
//! `add e` adds an element and `read` returns all of them. An element is *known* once its add is
//! acknowledged or a read returns it. It is then:
//!
//! - *lost* if a later read misses it, and no concurrent or subsequent read has it;
//! - *stale* if a later read misses it, but a concurrent or subsequent read has it;
//! - *stable* if no later read misses it;
//! - *never read* if no read has it or was invoked after it became known.
//!
//! The history is undecided if a known element is never read, if it has a final phase without a
//! successful read, or if the last read misses an element that only a concurrent read has.
//!
//! An element is *duplicated* if one read has it twice, and *unexpected* if a read returns it
//! before any add of it is invoked.

use std::collections::BTreeMap;

use deposed_history::fencing::final_phase;
use deposed_history::{History, Outcome, ValueRef};

use super::by_value::ByValue;
use super::{LISTED_MAX, classify_loss, is_f, verify};
use crate::analysis::{counted, introduction};
use crate::budget::Reservation;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Edge, EdgeKind, Exhausted, Figures,
    Guarantees, Undecided,
};

/// Checks a grow-only set against all of its reads.
#[derive(Debug, Clone, Copy, Default)]
pub struct SetFull {
    /// Whether a stale element is a violation, as it is for a linearizable set.
    pub linearizable: bool,
    /// Whether durability is waived, so that lost elements are reported but permitted.
    pub permits_loss: bool,
}

/// The history of one element.
#[derive(Debug, Clone, Default)]
struct Element {
    /// The invocation of its first add that did not fail.
    add: Option<u32>,
    /// Position of the event that made it known.
    known: Option<u32>,
    /// The indices of the reads that saw it, ascending.
    seen: Vec<u32>,
    /// A read that saw it more than once.
    duplicated_in: Option<u32>,
}

/// A completed read: the positions of its invocation and completion.
#[derive(Debug, Clone, Copy)]
struct Read {
    invoke: u32,
    complete: u32,
}

/// The verdict on one element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    NeverRead,
    Stable,
    /// Missed by the read with this index, but seen by a concurrent or later one.
    Stale(u32),
    /// Missed by the read with this index and by every concurrent or later one.
    Lost(u32),
}

impl Element {
    /// Returns a read that saw the element and completed before it was added.
    fn unexpected_in(&self, reads: &[Read]) -> Option<u32> {
        let add = self.add.unwrap_or(u32::MAX);
        let mut began = self.seen.iter().copied().take_while(|&at| reads[at as usize].invoke < add);
        began.find(|&at| reads[at as usize].complete < add)
    }
}

/// The functions that this checker understands.
const FUNCTIONS: &[&str] = &["add", "read"];

impl Checker for SetFull {
    fn name(&self) -> &str {
        "set-full"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let (property, whole) = ("show only what was added", history.len());
        with_prefix(history, property, PrefixViolation::Final, budget, |history, budget| {
            // An element missing from a prefix may be seen later.
            let result = self.analyze(history, history.len() == whole, budget);
            Checked::by_functions(self.name(), FUNCTIONS, history, result)
        })
    }
}

/// The memory per element and read that saw it, allowing for vector growth.
const BYTES_PER_SEEN: u64 = 2 * size_of::<u32>() as u64;

impl SetFull {
    /// Creates a checker that follows `linearizable_reads` and `durability`.
    pub const fn new(guarantees: &Guarantees) -> Self {
        Self { linearizable: guarantees.linearizable_reads, permits_loss: !guarantees.durability }
    }

    /// Checks a history, which is a prefix unless `is_whole`.
    fn analyze(
        &self,
        history: &History,
        is_whole: bool,
        budget: &Budget,
    ) -> Result<Analysis, Exhausted> {
        let _reads = budget.hold((2 * size_of::<Read>() * history.calls().len()) as u64)?;
        let mut memory = Reservation::new(budget);
        let Reads { reads, malformed } = reads(history, budget)?;
        let elements = elements(history, &reads, budget, &mut memory)?;
        let mut counts: BTreeMap<&str, u64> =
            ["stable", "stale", "lost", "never_read", "duplicated", "unexpected"]
                .map(|name| (name, 0))
                .into();
        let mut count = |name| *counts.entry(name).or_default() += 1;
        let mut anomalies: Vec<Anomaly> = Vec::new();
        let mut found = [0u64; 2];
        let (mut figures, mut unconfirmed) = (Figures::default(), 0);
        let (final_phase, last_read) = (final_phase(history), reads.last().map(|read| read.invoke));
        let mut worst_stale_ns = 0u64;
        // The first stale element that the last read misses.
        let mut doubtful = None;
        for element in budget.pace(elements.iter()) {
            let (value, element) = element?;
            let mut report = |is_loss: bool, anomaly: &dyn Fn() -> Anomaly| {
                // Losses are listed separately, so that waived ones cannot crowd out violations.
                let found = &mut found[usize::from(is_loss)];
                *found += 1;
                if *found <= LISTED_MAX as u64 {
                    anomalies.push(anomaly());
                }
            };
            if let Some(read) = element.unexpected_in(&reads) {
                count("unexpected");
                report(false, &|| unexpected(history, reads[read as usize], value));
                if element.add.is_none() {
                    continue;
                }
            }
            if let Some(read) = element.duplicated_in {
                count("duplicated");
                report(false, &|| duplicated(history, &reads, value, read));
            }
            let status = match status(element, &reads) {
                // A later or malformed read may have seen it again.
                Status::Lost(read)
                    if !is_whole
                        || malformed
                            .is_some_and(|(_, last)| last > reads[read as usize].invoke) =>
                {
                    Status::Stale(read)
                }
                status => status,
            };
            if element.known.is_some() {
                figures.acknowledged_writes += 1;
                unconfirmed += usize::from(status == Status::NeverRead || last_read < final_phase);
            }
            match status {
                Status::NeverRead => count("never_read"),
                Status::Stable => count("stable"),
                Status::Stale(read) => {
                    count("stale");
                    if is_whole && read as usize + 1 == reads.len() {
                        doubtful.get_or_insert((value, reads[read as usize].invoke));
                    }
                    let late = history.op(reads[read as usize].invoke).time();
                    let known = element.known.map_or(late, |known| history.op(known).time());
                    worst_stale_ns = worst_stale_ns.max(late.saturating_sub(known));
                    if self.linearizable {
                        report(false, &|| {
                            missed(history, &reads, value, element, read, "stale-element")
                        });
                    }
                }
                Status::Lost(read) => {
                    count("lost");
                    figures.lost_writes.extend(element.add);
                    report(true, &|| missed(history, &reads, value, element, read, "lost-element"));
                }
            }
        }
        let decided = counts["stable"] + counts["stale"] + counts["lost"];
        let mut undecided = Vec::new();
        if let Some((invoke, _)) = malformed {
            let op = history.op(invoke);
            let reason = format!("the read of op {} did not return a list", op.index());
            undecided.push(Undecided::since(history, invoke, reason));
        } else if let Some((value, invoke)) = doubtful.filter(|_| anomalies.is_empty()) {
            let index = history.op(invoke).index();
            let reason = format!(
                "{value} may be lost: the last read (op {index}) misses it, and only reads that began \
                 earlier show it; end the test with a read after all others have completed"
            );
            undecided.push(Undecided::since(history, invoke, reason));
        } else if decided == 0 && anomalies.is_empty() {
            let none = "no element was both acknowledged and read afterwards";
            undecided.push(Undecided::untested(history, none));
        } else if is_whole && unconfirmed > 0 && !self.permits_loss {
            let elements = counted(unconfirmed, "acknowledged element");
            let reason = format!("{elements} may be lost: no final read succeeded");
            undecided.push(Undecided::whole(history, reason));
        }
        let mut summary = format!(
            "{}, {}: {} stable, {} stale, {} lost, {} never read",
            counted(elements.len(), "element"),
            counted(reads.len(), "read"),
            counts["stable"],
            counts["stale"],
            counts["lost"],
            counts["never_read"]
        );
        if counts["duplicated"] > 0 {
            summary += &format!(", {} duplicated", counts["duplicated"]);
        }
        if worst_stale_ns > 0 {
            summary += &format!("; stale for {:.3} ms at worst", worst_stale_ns as f64 / 1e6);
        }
        let mut details = serde_json::json!(counts);
        details["worst_stale_ns"] = worst_stale_ns.into();
        let analysis = Analysis {
            anomaly_count: found.iter().sum(),
            figures,
            details,
            ..Analysis::from_findings(self.name(), summary, anomalies, undecided)
        };
        let analysis = analysis.verified(history, budget, |anomaly| verify::set(history, anomaly));
        Ok(classify_loss(analysis, counts["lost"], self.permits_loss))
    }
}

/// Completed reads.
struct Reads {
    /// The reads that returned a list, in invocation order.
    reads: Vec<Read>,
    /// The first invocation and last completion among the reads that did not.
    malformed: Option<(u32, u32)>,
}

fn reads(history: &History, budget: &Budget) -> Result<Reads, Exhausted> {
    let is_read = is_f(history, "read");
    let (mut reads, mut malformed) = (Vec::new(), None);
    for call in budget.pace(history.calls()) {
        let call = call?;
        let ok = call.outcome() == Outcome::Ok && is_read(call.invoke);
        let Some(complete) = call.complete().filter(|_| ok) else { continue };
        let value = history.op(complete).value();
        if value.is_nil() || value.as_list().is_some() {
            reads.push(Read { invoke: call.invoke, complete });
        } else {
            let (first, last) = malformed.unwrap_or((call.invoke, complete));
            malformed = Some((first, last.max(complete)));
        }
    }
    Ok(Reads { reads, malformed })
}

/// Every element that was added or seen, in the order of its first appearance.
fn elements<'h>(
    history: &'h History,
    reads: &[Read],
    budget: &Budget,
    memory: &mut Reservation,
) -> Result<ByValue<'h, Element>, Exhausted> {
    let mut seen_count = 0;
    let adds = is_f(history, "add");
    let mut elements: ByValue<'_, Element> = ByValue::new(history, budget);
    for call in budget.pace(history.calls()) {
        let call = call?;
        let failed = call.outcome() == Outcome::Fail;
        if failed || !adds(call.invoke) {
            continue;
        }
        let element = elements.of(history.op(call.invoke).word())?;
        element.add.get_or_insert(call.invoke);
        if call.outcome() == Outcome::Ok {
            let end = call.complete();
            let known = end.into_iter().chain(element.known).min();
            element.known = known;
        }
    }
    for (number, read) in (0u32..).zip(reads) {
        budget.check()?;
        let seen = history.word_list(history.op(read.complete).word());
        for value in seen.into_iter().flat_map(|list| list.iter()) {
            let element = elements.of(value)?;
            if element.seen.last() == Some(&number) {
                element.duplicated_in.get_or_insert(number);
                continue;
            }
            element.seen.push(number);
            let can_be_seen = element.add.is_some_and(|add| add < read.complete);
            let seen = can_be_seen.then_some(read.complete);
            element.known = [element.known, seen].into_iter().flatten().min();
            seen_count += 1;
            memory.hold(seen_count * BYTES_PER_SEEN)?;
        }
    }
    Ok(elements)
}

/// Decides one element. The last read that missed it is found by walking back over the reads that
/// saw it, so all elements together cost no more than the reads are long.
fn status(element: &Element, reads: &[Read]) -> Status {
    let Some(known) = element.known else { return Status::NeverRead };
    let first_after = reads.partition_point(|read| read.invoke <= known) as u32;
    let end = reads.len() as u32;
    let mut last_missed = end;
    for &seen in element.seen.iter().rev() {
        if seen + 1 == last_missed {
            last_missed = seen;
        } else {
            break;
        }
    }
    // `last_missed` is now the first of the unbroken run of reads at the end that saw it.
    if last_missed <= first_after {
        return if first_after == end && element.seen.is_empty() {
            Status::NeverRead
        } else {
            Status::Stable
        };
    }
    let missed = last_missed - 1;
    let mut seen = element.seen.iter().map(|&at| reads[at as usize].complete);
    let seen_again = seen.any(|complete| complete > reads[missed as usize].invoke);
    if seen_again { Status::Stale(missed) } else { Status::Lost(missed) }
}

fn missed(
    history: &History,
    reads: &[Read],
    value: ValueRef<'_>,
    element: &Element,
    read: u32,
    name: &str,
) -> Anomaly {
    let miss = reads[read as usize].invoke;
    let mut add = element.add.unwrap_or(miss);
    let known = element.known.unwrap_or(add);
    let observer =
        element.seen.iter().map(|&seen| reads[seen as usize]).find(|r| r.complete == known);
    if observer.is_none() {
        // Of several adds, use the one that was acknowledged first.
        let returned = history.calls().iter().find(|call| call.complete() == Some(known));
        add = returned.map_or(add, |call| call.invoke);
    }
    let observer = observer.map(|observer| observer.invoke);
    let mut witness: Vec<u32> = [add, miss].into_iter().chain(observer).collect();
    witness.sort_unstable();
    let mut sentences: Vec<String> = (1..)
        .zip(&witness)
        .map(|(number, &at)| {
            let did = match at {
                at if at == add => format!("added {value}"),
                at if at == miss => format!("read a set without {value}"),
                _ => format!("read a set with {value}"),
            };
            introduction(history, number, at, &did)
        })
        .collect();
    let called = |at: u32| {
        let number = witness.iter().position(|&other| other == at).unwrap_or(0) + 1;
        format!("T{number}")
    };
    let mut edges = Vec::new();
    let mut step = |from, to, kind, because: String| {
        sentences.push(format!(
            "Then {} comes before {}, because {because}.",
            called(from),
            called(to)
        ));
        edges.push(Edge { from, to, kind, because });
    };
    let (adder, reader) = (called(add), called(miss));
    if let Some(observer) = observer {
        let because = format!("{} saw the {value} that {adder} added", called(observer));
        step(add, observer, EdgeKind::WriteRead, because);
    }
    let before = observer.unwrap_or(add);
    let because = format!("{} had returned before {reader} was invoked", called(before));
    step(before, miss, EdgeKind::RealTime, because);
    let because = format!("{reader} read the set without the {value} that {adder} added");
    step(miss, add, EdgeKind::ReadWrite, because);
    let mut later = element.seen.iter().map(|&at| reads[at as usize].complete);
    let end = if name == "lost-element" {
        format!("No read that completed later saw {value}: it was lost.")
    } else if later.any(|complete| complete > miss) {
        format!("A read that completed later saw {value}: this one was stale.")
    } else {
        format!("It is not known whether a later read saw {value}.")
    };
    sentences.push(format!("Each comes before the other: a contradiction. {end}"));
    let (adder, reader) = (history.op(add).process(), history.op(miss).process());
    Anomaly {
        kind: name.into(),
        key: None,
        summary: format!(
            "process {adder} added {value}, and a later read of process {reader} missed it"
        ),
        sentences,
        witness,
        edges,
    }
}

fn duplicated(history: &History, reads: &[Read], value: ValueRef<'_>, read: u32) -> Anomaly {
    let invoke = reads[read as usize].invoke;
    let process = history.op(invoke).process();
    Anomaly {
        kind: AnomalyKind::DuplicateElements,
        key: None,
        summary: format!("a read of process {process} contains {value} more than once"),
        sentences: vec![
            introduction(history, 1, invoke, &format!("read {value} twice in one read of a set")),
            "A set has each element once: a contradiction.".into(),
        ],
        witness: vec![invoke],
        edges: Vec::new(),
    }
}

fn unexpected(history: &History, read: Read, value: ValueRef<'_>) -> Anomaly {
    let process = history.op(read.invoke).process();
    Anomaly {
        kind: AnomalyKind::UnexpectedElement,
        key: None,
        summary: format!("process {process} read {value}, which no add can have added"),
        sentences: vec![
            introduction(history, 1, read.invoke, &format!("read a set with {value}")),
            format!(
                "When T1 completed, no add of {value} had been invoked, or all had failed: a contradiction."
            ),
        ],
        witness: vec![read.invoke],
        edges: Vec::new(),
    }
}
