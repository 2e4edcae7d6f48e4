//! The grow-only set checker, after Jepsen's `set-full`.
//!
//! `add e` adds an element and `read` returns all of them. An element is *known* once its add is
//! acknowledged or a read returns it. Its fate depends on the last read that misses it after that:
//!
//! ```text
//! add 1, add 2, add 3: ok      add 4: timeout
//! read [1, 4]                  1 is stable: no read misses it
//! read [1, 2]                  2 is stale: it was missed, but a concurrent or later read has it
//!                              3 is lost: no concurrent or later read has it
//!                              4 is rolled back: like 3, but its add was never acknowledged
//! ```
//!
//! An element is *never read* if no read has it or was invoked after it became known. It is
//! *duplicated* if one read has it twice, and *unexpected* if a read returns it before any add of it
//! is invoked.
//!
//! If reads are only regular, an element is stale or lost only if a read misses it after its acknowledgement.
//!
//! The history is undecided if a known element is never read, if it has a final phase without a
//! successful read, or if the last read misses an element that only a concurrent read has.

use deposed_history::fencing::final_phase;
use deposed_history::{History, Outcome, Position, ValueRef};
use index_vec::IndexVec;
use serde::Serialize;

use super::{ByValue, LISTED_MAX, classify, count_losses, is_f, successes, verify};
use crate::AnomalyKind::{
    DuplicateElements, LostElement, RolledBackRead, StaleElement, UnexpectedElement,
};
use crate::analysis::{counted, introduction};
use crate::id::id_type;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Edge, EdgeKind, Figures, Guarantees,
    Occurrences, Undecided, Waived,
};

/// Checks a grow-only set against all of its reads.
#[derive(Debug, Clone, Copy, Default)]
pub struct SetFull {
    /// Whether a stale element is a violation, as it is for a linearizable set.
    pub linearizable: bool,
}

id_type! {
    /// A read that returned a list, in order of invocation.
    struct ReadId;
}

/// An operation that succeeded.
#[derive(Clone, Copy)]
struct Success {
    invocation: Position,
    completion: Position,
}

type Reads = IndexVec<ReadId, Success>;

/// The history of one element.
#[derive(Default)]
struct Element {
    /// The invocation of its first add that did not fail.
    first_add: Option<Position>,
    /// The invocation of the add that was acknowledged first.
    acknowledged_add: Option<Position>,
    /// The add or read whose completion made it known.
    known_by: Option<Success>,
    /// The reads that saw it, ascending.
    seen_by: Vec<ReadId>,
    duplicated_in: Option<ReadId>,
}

/// The fate of a known element, with the last read that missed it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    NeverRead,
    Stable,
    Stale(ReadId),
    /// Lost or rolled back.
    Gone(ReadId),
}

/// The number of elements in each class.
#[derive(Default, Serialize)]
struct Counts {
    stable: u64,
    stale: u64,
    lost: u64,
    rolled_back: u64,
    never_read: u64,
    duplicated: u64,
    unexpected: u64,
    worst_stale_ns: u64,
}

impl Checker for SetFull {
    fn name(&self) -> &str {
        "set-full"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let analysis = with_prefix(history, PrefixViolation::Final, |history| {
            let result = self.analyze(history, waived.has_regular_reads(), budget);
            Checked::by_functions(&["add", "read"], history, result)
        });
        analysis.waive(&waived.for_rolled_back_reads())
    }
}

impl SetFull {
    /// Creates a checker that follows `linearizable_reads`.
    pub const fn new(guarantees: &Guarantees) -> Self {
        Self { linearizable: guarantees.linearizable_reads }
    }

    fn analyze(&self, history: &History, is_regular: bool, budget: &Budget) -> Analysis {
        let is_whole = !history.header().is_prefix;
        let (reads, malformed) = collect_reads(history);
        let elements = collect_elements(history, &reads, is_regular);
        let mut counts = Counts::default();
        let mut figures = Figures::default();
        let mut anomalies = Vec::new();
        // Each kind is listed separately, so that waived ones cannot crowd out violations.
        let mut report = |count: &mut u64, explain: &dyn Fn() -> Option<Anomaly>| {
            *count += 1;
            anomalies.extend((*count <= LISTED_MAX as u64).then(explain).flatten());
        };
        let lacks_final_read =
            reads.iter().last().map(|read| read.invocation) < final_phase(history);
        // The known elements that no final read covers, and the acknowledged ones among them.
        let mut unconfirmed = 0;
        let mut unconfirmed_acknowledged = 0;
        // The first stale element that the last read misses.
        let mut doubtful = None;
        for (&value, element) in &elements {
            if let Some(read) = element.unexpected_in(&reads) {
                report(&mut counts.unexpected, &|| Some(explain_unexpected(history, read, value)));
                if element.first_add.is_none() {
                    continue;
                }
            }
            if let Some(read) = element.duplicated_in {
                report(&mut counts.duplicated, &|| {
                    Some(explain_duplicate(history, reads[read], value))
                });
            }
            let fate = element.fate(&reads);
            let is_acknowledged = element.acknowledged_add.is_some();
            figures.acknowledged_writes += u64::from(is_acknowledged);
            if element.known_by.is_some() && (fate == Fate::NeverRead || lacks_final_read) {
                unconfirmed += 1;
                unconfirmed_acknowledged += usize::from(is_acknowledged);
            }
            let explain = |kind, read| explain_miss(history, &reads, value, element, read, kind);
            // A read after the prefix, or a malformed one, may have seen it again.
            let is_final = |read: ReadId| {
                is_whole && malformed.is_none_or(|span| span.completion < reads[read].invocation)
            };
            match fate {
                Fate::NeverRead => counts.never_read += 1,
                Fate::Stable => counts.stable += 1,
                Fate::Gone(read) if is_final(read) && is_acknowledged => {
                    figures.lost_writes.extend(element.acknowledged_add);
                    // A read that may be stale does not show that the element was gone by then.
                    let first = element.first_miss(&reads).filter(|_| self.linearizable);
                    figures
                        .loss_windows
                        .extend(first.and_then(|miss| element.loss_window(history, &reads, miss)));
                    report(&mut counts.lost, &|| explain(LostElement, first.unwrap_or(read)));
                }
                Fate::Gone(read) if is_final(read) => {
                    report(&mut counts.rolled_back, &|| explain(RolledBackRead, read));
                }
                Fate::Stale(_) | Fate::Gone(_) if is_regular && !is_acknowledged => {
                    counts.stable += 1
                }
                Fate::Stale(read) | Fate::Gone(read) => {
                    let miss = reads[read].invocation;
                    if is_whole && read.index() + 1 == reads.len() {
                        doubtful.get_or_insert((value, miss));
                    }
                    let known = element.known_by.map_or(miss, |op| op.completion);
                    let stale_ns = history.op(miss).time().saturating_sub(history.op(known).time());
                    counts.worst_stale_ns = counts.worst_stale_ns.max(stale_ns);
                    report(&mut counts.stale, &|| {
                        self.linearizable.then(|| explain(StaleElement, read))?
                    });
                }
            }
        }
        let Counts { stable, stale, lost, rolled_back, duplicated, unexpected, .. } = counts;
        // Stale and uncommitted reads may be waived later, and then must not have hidden a doubt.
        let may_be_waived = anomalies
            .iter()
            .all(|anomaly: &Anomaly| matches!(anomaly.kind, StaleElement | RolledBackRead));
        let undecided = if let Some(Success { invocation, .. }) = malformed {
            let reason =
                format!("the read of op {} did not return a list", history.op(invocation).index());
            Some(Undecided::since(history, invocation, reason))
        } else if let Some((value, miss)) = doubtful.filter(|_| may_be_waived) {
            let index = history.op(miss).index();
            let reason = format!(
                "{value} may be lost: the last read (op {index}) misses it, and only reads that began \
                 earlier show it; end the test with a read after all others have completed"
            );
            Some(Undecided::since(history, miss, reason))
        } else if stable + stale == 0 && may_be_waived {
            let missing = "no element was both acknowledged and read afterwards";
            Some(Undecided::unread(history, missing, figures.acknowledged_writes > 0))
        } else if is_whole && unconfirmed > 0 {
            let elements = match unconfirmed_acknowledged {
                0 => counted(unconfirmed, "element"),
                count => counted(count, "acknowledged element"),
            };
            let reason = format!("{elements} may be lost: no final read succeeded");
            Some(Undecided::whole(history, reason).for_lack_of_reads())
        } else {
            None
        };
        let summary = counts.summary(elements.len(), reads.len());
        let forbidden_stale = if self.linearizable { stale } else { 0 };
        let analysis = Analysis {
            anomaly_count: lost + rolled_back + duplicated + unexpected + forbidden_stale,
            figures,
            details: serde_json::json!(counts),
            ..Analysis::from_findings(self.name(), summary, anomalies, Vec::from_iter(undecided))
        };
        let verify = if is_regular { verify::regular_set } else { verify::set };
        let mut analysis = analysis.verified(history, budget, |anomaly| verify(history, anomaly));
        for (kind, count) in [
            (RolledBackRead, rolled_back),
            (StaleElement, stale),
            (DuplicateElements, duplicated),
            (UnexpectedElement, unexpected),
        ] {
            analysis = classify(analysis, kind, Occurrences { count, ..Default::default() }, false);
        }
        count_losses(analysis, lost)
    }
}

impl Counts {
    fn summary(&self, elements: usize, reads: usize) -> String {
        let Self { stable, stale, lost, never_read, .. } = self;
        let elements = counted(elements, "element");
        let reads = counted(reads, "read");
        let mut summary = format!(
            "{elements}, {reads}: {stable} stable, {stale} stale, {lost} lost, {never_read} never read"
        );
        for (count, class) in [(self.rolled_back, "rolled back"), (self.duplicated, "duplicated")] {
            summary.extend((count > 0).then(|| format!(", {count} {class}")));
        }
        if self.worst_stale_ns > 0 {
            summary += &format!("; stale for {:.3} ms at worst", self.worst_stale_ns as f64 / 1e6);
        }
        summary
    }
}

impl Element {
    /// Records an operation that shows the element. Returns whether it is the first to complete.
    fn learn_from(&mut self, op: Success) -> bool {
        let is_first = self.known_by.is_none_or(|known| op.completion < known.completion);
        self.known_by = if is_first { Some(op) } else { self.known_by };
        is_first
    }

    /// Returns a read that saw the element and completed before it was added.
    fn unexpected_in(&self, reads: &Reads) -> Option<Success> {
        let add = self.first_add.unwrap_or(Position::NEVER);
        let observers = self.seen_by.iter().map(|&read| reads[read]);
        observers.take_while(|read| read.invocation < add).find(|read| read.completion < add)
    }

    fn is_seen_after(&self, position: Position, reads: &Reads) -> bool {
        self.seen_by.iter().any(|&read| reads[read].completion > position)
    }

    /// The last read that missed the element is found by walking back over the reads that saw it, so
    /// all elements together cost no more than the reads are long.
    fn fate(&self, reads: &Reads) -> Fate {
        let Some(known) = self.known_by.map(|op| op.completion) else { return Fate::NeverRead };
        let mut observers = self.seen_by.iter().copied().rev();
        let last_miss = reads.indices().rev().find(|&read| observers.next() != Some(read));
        match last_miss.filter(|&read| reads[read].invocation > known) {
            Some(read) if self.is_seen_after(reads[read].invocation, reads) => Fate::Stale(read),
            Some(read) => Fate::Gone(read),
            None if self.seen_by.is_empty() => Fate::NeverRead,
            None => Fate::Stable,
        }
    }

    /// Returns the first read that should have had the element, after the last that had it.
    fn first_miss(&self, reads: &Reads) -> Option<ReadId> {
        let known = self.known_by?.completion;
        let later = reads.raw.partition_point(|read| read.invocation < known);
        let last_seen = self.seen_by.iter().map(|&read| reads[read].completion).max();
        let unseen = reads.raw.partition_point(|read| Some(read.invocation) < last_seen);
        reads.indices().nth(later.max(unseen))
    }

    /// Returns the times between which a lost element vanished.
    fn loss_window(
        &self,
        history: &History,
        reads: &Reads,
        first_miss: ReadId,
    ) -> Option<(u64, u64)> {
        let last_sign = self.seen_by.last().map_or(self.known_by?, |&read| reads[read]);
        let miss = reads[first_miss];
        Some((history.op(last_sign.invocation).time(), history.op(miss.completion).time()))
    }
}

/// Returns the successful reads of a list, and the span of those that returned something else.
fn collect_reads(history: &History) -> (Reads, Option<Success>) {
    let mut reads = Reads::default();
    let mut malformed = None;
    for (invocation, completion) in successes(history, "read") {
        let read = Success { invocation, completion };
        let value = history.op(completion).value();
        if value.is_nil() || value.as_list().is_some() {
            reads.push(read);
        } else {
            let span = malformed.get_or_insert(read);
            span.completion = span.completion.max(completion);
        }
    }
    (reads, malformed)
}

/// Returns every element that was added or seen, in the order of its first appearance.
fn collect_elements<'h>(
    history: &'h History,
    reads: &Reads,
    is_regular: bool,
) -> ByValue<'h, Element> {
    let is_add = is_f(history, "add");
    let mut elements: ByValue<'_, Element> = ByValue::default();
    for call in history.calls() {
        let invocation = call.invocation();
        if call.outcome() == Outcome::Fail || !is_add(invocation) {
            continue;
        }
        let element = elements.entry(history.op(invocation).value()).or_default();
        element.first_add.get_or_insert(invocation);
        if let Some(completion) = call.acknowledgement()
            && element.learn_from(Success { invocation, completion })
        {
            element.acknowledged_add = Some(invocation);
        }
    }
    for (id, &read) in reads.iter_enumerated() {
        for value in history.op(read.completion).value().items() {
            let element = elements.entry(value).or_default();
            if element.seen_by.last() == Some(&id) {
                element.duplicated_in.get_or_insert(id);
                continue;
            }
            element.seen_by.push(id);
            let awaits_acknowledgement = is_regular && element.acknowledged_add.is_some();
            if !awaits_acknowledgement && element.first_add.is_some_and(|add| add < read.completion)
            {
                element.learn_from(read);
            }
        }
    }
    elements
}

/// Explains why a read should not have missed a known element.
fn explain_miss(
    history: &History,
    reads: &Reads,
    value: ValueRef<'_>,
    element: &Element,
    read: ReadId,
    kind: AnomalyKind,
) -> Option<Anomaly> {
    let miss = reads[read].invocation;
    let known_by = element.known_by?.invocation;
    let add =
        if element.acknowledged_add == Some(known_by) { known_by } else { element.first_add? };
    let mut witness = vec![add, known_by, miss];
    witness.sort_unstable();
    witness.dedup();
    let introduce = |(number, &at)| {
        let did = match at {
            _ if at == add => format!("added {value}"),
            _ if at == miss => format!("read a set without {value}"),
            _ => format!("read a set with {value}"),
        };
        introduction(history, number, at, &did)
    };
    let sentences = (1..).zip(&witness).map(introduce).collect();
    let [adder, reader] = [add, miss].map(|at| history.op(at).process());
    let summary =
        format!("process {adder} added {value}, and a later read of process {reader} missed it");
    let mut anomaly = Anomaly::new(kind, summary, sentences, witness);
    let adder = anomaly.name_of(add)?;
    let knower = anomaly.name_of(known_by)?;
    let reader = anomaly.name_of(miss)?;
    let saw = format!("{knower} saw the {value} that {adder} added");
    let returned = format!("{knower} had returned before {reader} was invoked");
    let missed = format!("{reader} read the set without the {value} that {adder} added");
    let edges = [
        (add, known_by, EdgeKind::WriteRead, saw),
        (known_by, miss, EdgeKind::RealTime, returned),
        (miss, add, EdgeKind::ReadWrite, missed),
    ];
    for (from, to, kind, because) in edges.into_iter().filter(|(from, to, ..)| from != to) {
        let a = anomaly.name_of(from)?;
        let b = anomaly.name_of(to)?;
        anomaly.sentences.push(format!("Then {a} comes before {b}, because {because}."));
        anomaly.edges.push(Edge { from, to, kind, because });
    }
    let end = match anomaly.kind {
        LostElement => format!("No read that completed later saw {value}: it was lost."),
        RolledBackRead => format!(
            "No read that completed later saw {value}: the add, which was never acknowledged, was \
             rolled back."
        ),
        _ if element.is_seen_after(miss, reads) => {
            format!("A read that completed later saw {value}: this one was stale.")
        }
        _ => format!("It is not known whether a later read saw {value}."),
    };
    anomaly.sentences.push(format!("Each comes before the other: a contradiction. {end}"));
    Some(anomaly)
}

fn explain_duplicate(history: &History, read: Success, value: ValueRef<'_>) -> Anomaly {
    let process = history.op(read.invocation).process();
    let read = read.invocation;
    let summary = format!("a read of process {process} contains {value} more than once");
    let sentences = vec![
        introduction(history, 1, read, &format!("read {value} twice in one read of a set")),
        "A set has each element once: a contradiction.".into(),
    ];
    Anomaly::new(DuplicateElements, summary, sentences, vec![read])
}

fn explain_unexpected(history: &History, read: Success, value: ValueRef<'_>) -> Anomaly {
    let process = history.op(read.invocation).process();
    let read = read.invocation;
    let summary = format!("process {process} read {value}, which no add can have added");
    let sentences = vec![
        introduction(history, 1, read, &format!("read a set with {value}")),
        format!(
            "When T1 completed, no add of {value} had been invoked, or all had failed: a contradiction."
        ),
    ];
    Anomaly::new(UnexpectedElement, summary, sentences, vec![read])
}
