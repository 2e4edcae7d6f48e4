//! The unordered queue checker, after Jepsen's `total-queue`: every acknowledged element is
//! dequeued, and only enqueued elements are. The linearizable `fifo-queue` model also checks order.
//!
//! It counts, for each element, how often it went in and came out. If 1, 2 and 3 are enqueued and a
//! drain then returns `[1, 1, 4]`, 1 is a `duplicate-delivery`, 4 is an `unexpected-element`, and 2
//! and 3 are each a `lost-element`. Had a dequeue timed out, only one of the two would count as lost.

use deposed_history::{Call, History, Outcome, Position, ValueRef};

use super::{ByValue, LISTED_MAX, classify, count_losses, is_f, verify};
use crate::analysis::{counted, introduction};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Edge, EdgeKind, Guarantees, Occurrences,
    Undecided,
};

/// Checks `enqueue v`, `dequeue` (returns `v`) and `drain` (returns a list).
///
/// An element is lost only if the queue was found empty after it was enqueued: by a drain, or by a
/// dequeue that returned `nil` or failed with `empty` or `exhausted`. An indeterminate dequeue
/// explains one missing element and an indeterminate drain any number; a list in the drain's `info`
/// event counts as dequeued.
#[derive(Debug, Clone, Copy, Default)]
pub struct TotalQueue {
    /// The setting `writes_once`. A second delivery is a violation only if it is `Some(true)`.
    pub delivers_once: Option<bool>,
}

/// The history of one element.
#[derive(Debug, Clone, Copy, Default)]
struct Element {
    /// Enqueues that may have happened.
    attempts: u64,
    /// Enqueues that happened.
    acknowledged: u64,
    /// Acknowledged enqueues after which the queue was found empty.
    due: u64,
    /// The number of times it was dequeued.
    dequeued: u64,
    /// The invocations of its first enqueue and first due enqueue.
    enqueue: Option<Position>,
    due_enqueue: Option<Position>,
    /// The completion and invocation of the first operation that returned it.
    first_delivery: Option<(Position, Position)>,
    /// The invocations of the first and the last operation that returned it.
    deliveries: Option<[Position; 2]>,
}

impl Element {
    fn record_dequeue(&mut self, call: Call) {
        self.dequeued += 1;
        self.deliveries = Some([
            self.deliveries.map_or(call.invocation(), |[first, _]| first),
            call.invocation(),
        ]);
        let completion = call.last_event();
        self.first_delivery =
            self.first_delivery.into_iter().chain([(completion, call.invocation())]).min();
    }

    /// Returns how many times it was certainly dequeued before being enqueued.
    fn unexpected(&self) -> u64 {
        match (self.enqueue, self.first_delivery) {
            (None, _) => self.dequeued,
            (Some(enqueue), Some((completion, _))) => u64::from(completion < enqueue),
            _ => 0,
        }
    }
}

impl Checker for TotalQueue {
    fn name(&self) -> &str {
        "total-queue"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(history, PrefixViolation::Final, |history| {
            let result = self.analyze(history, budget);
            Checked::by_functions(&["enqueue", "dequeue", "drain"], history, result)
        })
    }
}

impl TotalQueue {
    /// Creates a checker that follows `writes_once`.
    pub const fn new(guarantees: &Guarantees) -> Self {
        Self { delivers_once: guarantees.writes_once }
    }

    fn analyze(&self, history: &History, budget: &Budget) -> Analysis {
        // An element missing from a prefix may be dequeued later.
        let is_whole = !history.header().is_prefix;
        let (elements, unknowns) = collect(history);
        let mut lost = 0;
        let mut unexpected = 0;
        let mut duplicated = 0;
        let mut acknowledged = 0;
        let mut still_queued = 0;
        let mut lost_witness = Vec::new();
        let mut anomalies = Vec::new();
        for (&value, element) in &elements {
            acknowledged += element.acknowledged;
            if is_whole {
                let missed = element.due.saturating_sub(element.dequeued);
                still_queued += element.acknowledged.saturating_sub(element.dequeued) - missed;
                lost += missed;
                lost_witness.extend((missed > 0).then_some((value, *element)));
            }
            if element.unexpected() > 0 {
                unexpected += element.unexpected();
                if anomalies.len() < LISTED_MAX {
                    anomalies.push(explain_unexpected(history, value, element));
                }
            } else {
                duplicated += element.dequeued.saturating_sub(element.attempts);
            }
        }
        let mut undecided = Vec::new();
        let certainly_lost = unknowns.at_least_lost(lost);
        if certainly_lost > 0 {
            let listed = lost_witness.iter().take(LISTED_MAX);
            anomalies.extend(listed.map(|(value, element)| {
                explain_lost(history, *value, element, certainly_lost, lost)
            }));
        } else if lost > 0 {
            let reason = format!(
                "{} never dequeued, but {} and {} had unknown results and may have taken them",
                counted(lost as usize, "acknowledged element"),
                counted(unknowns.dequeues as usize, "dequeue"),
                counted(unknowns.drains as usize, "drain")
            );
            let others = acknowledged - lost - still_queued;
            let mut known = format!("the other {others} acknowledged elements were dequeued");
            if unexpected == 0 {
                known.push_str(", and nothing that was not enqueued");
            }
            undecided.push(Undecided { known: Some(known), ..Undecided::whole(history, reason) });
        }
        if still_queued > 0 && anomalies.is_empty() {
            let elements = counted(still_queued as usize, "acknowledged element");
            undecided.push(Undecided::whole(history, format!(
                "{elements} never dequeued, but the queue was never found empty afterwards: end the test with a drain"
            )).for_lack_of_reads());
        }
        if let Some(enqueue) = unknowns.nil_enqueue {
            let op = history.op(enqueue);
            let reason = format!(
                "op {} enqueues nil, which a dequeue cannot distinguish from an empty queue",
                op.index()
            );
            undecided.push(Undecided::since(history, enqueue, reason));
        } else if anomalies.is_empty() && acknowledged == 0 {
            undecided.push(Undecided::vacuous(history, "no enqueue succeeded"));
        }
        let repeated =
            elements.iter().filter(|(_, e)| e.unexpected() == 0 && e.dequeued > e.attempts);
        anomalies.extend(
            repeated.take(LISTED_MAX).map(|(value, e)| explain_duplicate(history, *value, e)),
        );
        let count = unexpected + certainly_lost + duplicated;
        let bound = if certainly_lost < lost { "at least " } else { "" };
        let summary = format!(
            "{acknowledged} acknowledged, {bound}{certainly_lost} lost, {unexpected} unexpected, {duplicated} duplicated"
        );
        let mut analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided)
            .counting(count)
            .verified(history, budget, |anomaly| verify::queue(history, anomaly));
        analysis.figures.acknowledged_writes = acknowledged;
        analysis.figures.lost_writes =
            lost_witness.iter().filter_map(|(_, element)| element.due_enqueue).collect();
        let waived = (self.delivers_once == Some(false)).then(|| "writes_once".into());
        let repeats = Occurrences { count: duplicated, waived, ..Occurrences::default() };
        let permitted = self.delivers_once != Some(true);
        let analysis = classify(analysis, AnomalyKind::DuplicateDelivery, repeats, permitted);
        count_losses(analysis, certainly_lost)
    }
}

/// Operations whose effect on the queue is unknown.
#[derive(Debug, Clone, Copy, Default)]
struct Unknowns {
    dequeues: u64,
    drains: u64,
    /// The first enqueue of `nil`, which cannot be distinguished from an empty queue.
    nil_enqueue: Option<Position>,
}

impl Unknowns {
    /// Returns how many of the missing elements indeterminate operations cannot explain.
    const fn at_least_lost(self, lost: u64) -> u64 {
        if self.drains > 0 { 0 } else { lost.saturating_sub(self.dequeues) }
    }
}

/// Whether a dequeue says that the queue was empty. Most that fail do so for other reasons.
fn found_empty_queue(history: &History, dequeue: &Call) -> bool {
    let Some(answer) = dequeue.completion().map(|completion| history.op(completion)) else {
        return false;
    };
    match dequeue.outcome() {
        Outcome::Ok => answer.value().is_nil(),
        Outcome::Fail => [answer.error(), answer.value()]
            .iter()
            .any(|why| matches!(why.as_str(), Some("empty" | "exhausted"))),
        Outcome::Info => false,
    }
}

/// Returns the last invocation that found the queue empty or may have emptied it.
fn last_emptied(history: &History) -> Option<Position> {
    let is_dequeue = is_f(history, "dequeue");
    let is_drain = is_f(history, "drain");
    let mut calls = history.calls().iter().rev().filter(|call| {
        let drained = is_drain(call.invocation()) && call.outcome() != Outcome::Fail;
        drained || is_dequeue(call.invocation()) && found_empty_queue(history, call)
    });
    calls.next().map(|call| call.invocation())
}

fn collect<'h>(history: &'h History) -> (ByValue<'h, Element>, Unknowns) {
    let is_enqueue = is_f(history, "enqueue");
    let is_dequeue = is_f(history, "dequeue");
    let is_drain = is_f(history, "drain");
    let mut elements: ByValue<'_, Element> = ByValue::default();
    let mut unknowns = Unknowns::default();
    let last_emptied = last_emptied(history);
    for call in history.calls() {
        let result = call.completion().map(|completion| history.op(completion).value());
        if is_enqueue(call.invocation()) {
            if call.outcome() == Outcome::Fail {
                continue;
            }
            let value = history.op(call.invocation()).value();
            if value.is_nil() {
                unknowns.nil_enqueue.get_or_insert(call.invocation());
                continue;
            }
            let element = elements.entry(value).or_default();
            element.attempts += 1;
            if call.outcome() == Outcome::Ok {
                element.acknowledged += 1;
                let is_due = call.completion() < last_emptied;
                if is_due {
                    element.due += 1;
                    element.due_enqueue.get_or_insert(call.invocation());
                }
            }
            element.enqueue.get_or_insert(call.invocation());
        } else if is_dequeue(call.invocation()) {
            match (call.outcome(), result) {
                (Outcome::Ok, Some(value)) if !value.is_nil() => {
                    elements.entry(value).or_default().record_dequeue(*call)
                }
                (Outcome::Info, _) => unknowns.dequeues += 1,
                _ => {}
            }
        } else if is_drain(call.invocation()) {
            let list = result.and_then(ValueRef::as_list);
            let has_result = list.is_some() || result.is_some_and(ValueRef::is_nil);
            let is_unreported = call.outcome() == Outcome::Ok && !has_result;
            if call.outcome() == Outcome::Info || is_unreported {
                unknowns.drains += 1;
            }
            if call.outcome() == Outcome::Fail {
                continue;
            }
            let values = list.into_iter().flat_map(|list| list.iter());
            for value in values.filter(|value| !value.is_nil()) {
                elements.entry(value).or_default().record_dequeue(*call);
            }
        }
    }
    (elements, unknowns)
}

fn explain_lost(
    history: &History,
    value: ValueRef<'_>,
    element: &Element,
    certainly: u64,
    lost: u64,
) -> Anomaly {
    let because = "T1 had returned before T2 was invoked";
    let (from, to) = element.due_enqueue.zip(last_emptied(history)).unwrap_or_default();
    let mut sentences = vec![
        introduction(history, 1, from, &format!("enqueued {value}")),
        introduction(history, 2, to, "left the queue empty"),
        format!("Then T1 comes before T2, because {because}."),
        match element.dequeued {
            0 => format!("But no dequeue or drain ever returned {value}: a contradiction."),
            dequeued => format!(
                "But {value} was enqueued {} before T2, each acknowledged, and dequeued {}: a contradiction.",
                counted(element.due as usize, "time"),
                counted(dequeued as usize, "time")
            ),
        },
    ];
    if certainly < lost {
        sentences.push(format!(
            "Crashed dequeues may have taken {} of the {lost} missing elements, not all of them.",
            lost - certainly
        ));
    }
    let summary = match element.dequeued {
        0 => format!("the acknowledged element {value} was never dequeued"),
        _ => format!("the element {value} was dequeued less often than it was enqueued"),
    };
    let edges = vec![Edge { from, to, kind: EdgeKind::RealTime, because: because.into() }];
    Anomaly { edges, ..Anomaly::new(AnomalyKind::LostElement, summary, sentences, vec![from, to]) }
}

fn explain_unexpected(history: &History, value: ValueRef<'_>, element: &Element) -> Anomaly {
    let delivery = element.first_delivery.map(|(_, invocation)| invocation);
    let got = |at| introduction(history, 1, at, &format!("got {value}"));
    let why =
        "When T1 completed, no enqueue of it had been invoked, or all had failed: a contradiction.";
    let summary = format!("the element {value} was dequeued before it can have been enqueued");
    let sentences = delivery.map(got).into_iter().chain([why.into()]).collect();
    Anomaly::new(AnomalyKind::UnexpectedElement, summary, sentences, Vec::from_iter(delivery))
}

fn explain_duplicate(history: &History, value: ValueRef<'_>, element: &Element) -> Anomaly {
    let mut witness = Vec::from(element.deliveries.unwrap_or_default());
    witness.dedup();
    let got = |(number, &at)| introduction(history, number, at, &format!("got {value}"));
    let [dequeued, enqueued] =
        [element.dequeued, element.attempts].map(|n| counted(n as usize, "time"));
    let why = format!("But {value} was enqueued only {enqueued}: a contradiction.");
    let summary = format!("the element {value} was enqueued {enqueued} and dequeued {dequeued}");
    let sentences = (1..).zip(&witness).map(got).chain([why]).collect();
    Anomaly::new(AnomalyKind::DuplicateDelivery, summary, sentences, witness)
}
