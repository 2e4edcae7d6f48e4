//! The unordered queue checker, after Jepsen's `total-queue`: every acknowledged element is
//! dequeued, and only enqueued elements are. The linearizable `fifo-queue` model also checks order.

use std::collections::BTreeMap;

use deposed_history::{Call, History, Outcome, ValueRef, Word};

use super::by_value::ByValue;
use super::{LISTED_MAX, classify, classify_loss, is_f, untested, verify};
use crate::analysis::{counted, introduction};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Edge, EdgeKind, Exhausted, Figures,
    Guarantees, Occurrences, Undecided,
};

/// Checks `enqueue v`, `dequeue` (returns `v`) and `drain` (returns a list).
///
/// An element is lost only if the queue was found empty after it was enqueued: by a drain, or by a
/// dequeue that returned `nil` or failed with `empty` or `exhausted`. An indeterminate dequeue
/// explains one missing element and an indeterminate drain any number; a list in the drain's `info`
/// event counts as dequeued.
#[derive(Debug, Clone, Copy, Default)]
pub struct TotalQueue {
    /// Whether durability is waived, so that lost elements are reported but permitted.
    pub permits_loss: bool,
    /// The setting `writes_once`. A second delivery is a violation only if it is `Some(true)`.
    pub delivers_once: Option<bool>,
}

/// The history of one element.
#[derive(Debug, Clone, Copy, Default)]
struct Status {
    /// Enqueues that may have happened.
    attempts: u64,
    /// Enqueues that happened.
    acknowledged: u64,
    /// Acknowledged enqueues after which the queue was found empty.
    due: u64,
    /// The number of times it was dequeued.
    dequeued: u64,
    /// The invocations of its first enqueue and first due enqueue.
    enqueue: Option<u32>,
    due_enqueue: Option<u32>,
    /// The completion and invocation of the first operation that returned it.
    out: Option<(u32, u32)>,
    /// The invocations of the first and the last operation that returned it.
    deliveries: Option<[u32; 2]>,
}

impl Status {
    fn record_dequeue(&mut self, call: Call) {
        self.dequeued += 1;
        self.deliveries =
            Some([self.deliveries.map_or(call.invoke, |[first, _]| first), call.invoke]);
        let over = call.complete().unwrap_or(call.invoke);
        self.out = self.out.into_iter().chain([(over, call.invoke)]).min();
    }

    /// Returns how many times it was certainly dequeued before being enqueued.
    fn unexpected(&self) -> u64 {
        match (self.enqueue, self.out) {
            (None, _) => self.dequeued,
            (Some(enqueue), Some((over, _))) => u64::from(over < enqueue),
            _ => 0,
        }
    }
}

/// The functions that this checker understands.
const FUNCTIONS: &[&str] = &["enqueue", "dequeue", "drain"];

impl Checker for TotalQueue {
    fn name(&self) -> &str {
        "total-queue"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let property = "dequeue only enqueued elements";
        let whole = history.len();
        with_prefix(history, property, PrefixViolation::Final, budget, |history, budget| {
            // An element missing from a prefix may be dequeued later.
            let result = self.analyze(history, history.len() == whole, budget);
            Checked::by_functions(self.name(), FUNCTIONS, history, result)
        })
    }
}

impl TotalQueue {
    /// Creates a checker that follows `durability` and `writes_once`.
    pub const fn new(guarantees: &Guarantees) -> Self {
        Self { permits_loss: !guarantees.durability, delivers_once: guarantees.writes_once }
    }

    /// Checks a history, which is a prefix unless `is_whole`.
    fn analyze(
        &self,
        history: &History,
        is_whole: bool,
        budget: &Budget,
    ) -> Result<Analysis, Exhausted> {
        let (statuses, unseen) = collect(history, budget)?;
        let (mut lost, mut unexpected, mut duplicated, mut recovered) = (0, 0, 0, 0);
        let (mut acknowledged, mut inside) = (0, 0);
        let (mut lost_witness, mut unexpected_witness) = (Vec::new(), Vec::new());
        for (value, status) in statuses.iter() {
            acknowledged += status.acknowledged;
            if is_whole {
                let missed = status.due.saturating_sub(status.dequeued);
                inside += status.acknowledged.saturating_sub(status.dequeued) - missed;
                lost += missed;
                lost_witness.extend((missed > 0).then_some((value, *status)));
            }
            if status.unexpected() > 0 {
                unexpected += status.unexpected();
                unexpected_witness.push((value, *status));
            } else {
                duplicated += status.dequeued.saturating_sub(status.attempts);
                let seen = status.dequeued.min(status.attempts);
                recovered += seen.saturating_sub(status.acknowledged);
            }
        }
        let mut anomalies: Vec<Anomaly> = unexpected_witness
            .iter()
            .take(LISTED_MAX)
            .map(|(v, f)| unexpected_one(history, *v, f))
            .collect();
        let mut undecided = Vec::new();
        let certainly_lost = unseen.at_least_lost(lost);
        if certainly_lost > 0 {
            let listed = lost_witness.iter().take(LISTED_MAX);
            anomalies.extend(listed.map(|(v, f)| lost_one(history, *v, f, certainly_lost, lost)));
        } else if lost > 0 {
            let reason = format!(
                "{} never dequeued, but {} and {} had unknown results and may have taken them",
                counted(lost as usize, "acknowledged element"),
                counted(unseen.dequeues as usize, "dequeue"),
                counted(unseen.drains as usize, "drain")
            );
            let others = acknowledged - lost - inside;
            let mut known = format!("the other {others} acknowledged elements were dequeued");
            if unexpected == 0 {
                known.push_str(", and nothing that was not enqueued");
            }
            undecided.push(Undecided { known: Some(known), ..Undecided::whole(history, reason) });
        }
        if inside > 0 && anomalies.is_empty() {
            let elements = counted(inside as usize, "acknowledged element");
            undecided.push(Undecided::whole(history, format!(
                "{elements} never dequeued, but the queue was never found empty afterwards: end the test with a drain"
            )));
        }
        if let Some(nothing) = unseen.nothing {
            let op = history.op(nothing);
            let reason = format!(
                "op {} enqueues nil, which a dequeue cannot distinguish from an empty queue",
                op.index()
            );
            undecided.push(Undecided::since(history, nothing, reason));
        } else if anomalies.is_empty() && acknowledged == 0 {
            undecided.extend(untested(history, &["enqueue"]));
        }
        let repeated =
            statuses.iter().filter(|(_, s)| s.unexpected() == 0 && s.dequeued > s.attempts);
        anomalies.extend(repeated.take(LISTED_MAX).map(|(v, s)| duplicated_one(history, v, s)));
        let count = unexpected + certainly_lost + duplicated;
        let bound = if certainly_lost < lost { "at least " } else { "" };
        let summary = format!(
            "{acknowledged} acknowledged, {bound}{certainly_lost} lost, {unexpected} unexpected, {duplicated} duplicated"
        );
        let lost_writes =
            lost_witness.iter().filter_map(|(_, status)| status.due_enqueue).collect();
        let details = BTreeMap::from([
            ("acknowledged", acknowledged),
            ("lost", lost),
            ("left_inside", inside),
            ("certainly_lost", certainly_lost),
            ("unexpected", unexpected),
            ("duplicated", duplicated),
            ("recovered", recovered),
            ("crashed_dequeues", unseen.dequeues),
            ("crashed_drains", unseen.drains),
        ]);
        let analysis = Analysis {
            anomaly_count: count,
            figures: Figures {
                acknowledged_writes: acknowledged,
                lost_writes,
                ..Figures::default()
            },
            details: serde_json::json!(details),
            ..Analysis::from_findings(self.name(), summary, anomalies, undecided)
        };
        let analysis =
            analysis.verified(history, budget, |anomaly| verify::queue(history, anomaly));
        let waived = (self.delivers_once == Some(false)).then(|| "writes_once".into());
        let repeats = Occurrences { count: duplicated, waived, ..Occurrences::default() };
        let permitted = self.delivers_once != Some(true);
        let analysis = classify(analysis, AnomalyKind::DuplicateDelivery, repeats, permitted);
        Ok(classify_loss(analysis, certainly_lost, self.permits_loss))
    }
}

/// Operations whose effect on the queue is unknown.
#[derive(Debug, Clone, Copy, Default)]
struct Unseen {
    dequeues: u64,
    drains: u64,
    /// The first enqueue of `nil`, which cannot be distinguished from an empty queue.
    nothing: Option<u32>,
}

impl Unseen {
    /// Returns how many of the missing elements indeterminate operations cannot explain.
    const fn at_least_lost(self, lost: u64) -> u64 {
        if self.drains > 0 { 0 } else { lost.saturating_sub(self.dequeues) }
    }
}

/// Whether a dequeue says that the queue was empty. Most that fail do so for other reasons.
pub(super) fn found_empty_queue(history: &History, dequeue: &Call) -> bool {
    let Some(answer) = dequeue.complete().map(|complete| history.op(complete)) else {
        return false;
    };
    match dequeue.outcome() {
        Outcome::Ok => answer.word().is_nil(),
        Outcome::Fail => [answer.error(), answer.value()]
            .iter()
            .any(|why| matches!(why.as_str(), Some("empty" | "exhausted"))),
        Outcome::Info => false,
    }
}

/// Returns the last invocation that found the queue empty or may have emptied it.
fn last_emptied(history: &History) -> Option<u32> {
    let (dequeues, drains) = (is_f(history, "dequeue"), is_f(history, "drain"));
    let mut calls = history.calls().iter().rev().filter(|call| {
        let drained = drains(call.invoke) && call.outcome() != Outcome::Fail;
        drained || dequeues(call.invoke) && found_empty_queue(history, call)
    });
    calls.next().map(|call| call.invoke)
}

fn collect<'h>(
    history: &'h History,
    budget: &Budget,
) -> Result<(ByValue<'h, Status>, Unseen), Exhausted> {
    let enqueues = is_f(history, "enqueue");
    let (dequeues, drains) = (is_f(history, "dequeue"), is_f(history, "drain"));
    let mut statuses: ByValue<'_, Status> = ByValue::new(history, budget);
    let mut unseen = Unseen::default();
    let last_emptied = last_emptied(history);
    for call in budget.pace(history.calls()) {
        let call = call?;
        let completed = call.complete().map(|complete| history.op(complete).word());
        if enqueues(call.invoke) {
            if call.outcome() == Outcome::Fail {
                continue;
            }
            let value = history.op(call.invoke).word();
            if value.is_nil() {
                unseen.nothing.get_or_insert(call.invoke);
                continue;
            }
            let status = statuses.of(value)?;
            status.attempts += 1;
            if call.outcome() == Outcome::Ok {
                status.acknowledged += 1;
                let is_due = call.complete() < last_emptied;
                if is_due {
                    status.due += 1;
                    status.due_enqueue.get_or_insert(call.invoke);
                }
            }
            status.enqueue.get_or_insert(call.invoke);
        } else if dequeues(call.invoke) {
            match (call.outcome(), completed) {
                (Outcome::Ok, Some(value)) if !value.is_nil() => {
                    statuses.of(value)?.record_dequeue(*call)
                }
                (Outcome::Info, _) => unseen.dequeues += 1,
                _ => {}
            }
        } else if drains(call.invoke) {
            let list = completed.and_then(|value| history.word_list(value));
            let has_result = list.is_some() || completed.is_some_and(Word::is_nil);
            let is_unreported = call.outcome() == Outcome::Ok && !has_result;
            if call.outcome() == Outcome::Info || is_unreported {
                unseen.drains += 1;
            }
            if call.outcome() == Outcome::Fail {
                continue;
            }
            let values = list.into_iter().flat_map(|list| list.iter());
            for value in values.filter(|value| !value.is_nil()) {
                statuses.of(value)?.record_dequeue(*call);
            }
        }
    }
    Ok((statuses, unseen))
}

fn lost_one(
    history: &History,
    value: ValueRef<'_>,
    status: &Status,
    certainly: u64,
    lost: u64,
) -> Anomaly {
    let because = "T1 had returned before T2 was invoked";
    let (from, to) = status.due_enqueue.zip(last_emptied(history)).unwrap_or_default();
    let mut sentences = vec![
        introduction(history, 1, from, &format!("enqueued {value}")),
        introduction(history, 2, to, "left the queue empty"),
        format!("Then T1 comes before T2, because {because}."),
        match status.dequeued {
            0 => format!("But no dequeue or drain ever returned {value}: a contradiction."),
            came => format!(
                "But {value} was enqueued {} before T2, each acknowledged, and dequeued {}: a contradiction.",
                counted(status.due as usize, "time"),
                counted(came as usize, "time")
            ),
        },
    ];
    if certainly < lost {
        sentences.push(format!(
            "Crashed dequeues may have taken {} of the {lost} missing elements, not all of them.",
            lost - certainly
        ));
    }
    Anomaly {
        kind: AnomalyKind::LostElement,
        key: None,
        summary: match status.dequeued {
            0 => format!("the acknowledged element {value} was never dequeued"),
            _ => format!("the element {value} was dequeued less often than it was enqueued"),
        },
        sentences,
        witness: vec![from, to],
        edges: vec![Edge { from, to, kind: EdgeKind::RealTime, because: because.into() }],
    }
}

fn unexpected_one(history: &History, value: ValueRef<'_>, status: &Status) -> Anomaly {
    let out = status.out.map(|(_, invoke)| invoke);
    let got = |at| introduction(history, 1, at, &format!("got {value}"));
    let why =
        "When T1 completed, no enqueue of it had been invoked, or all had failed: a contradiction.";
    Anomaly {
        kind: AnomalyKind::UnexpectedElement,
        key: None,
        summary: format!("the element {value} was dequeued before it can have been enqueued"),
        sentences: out.map(got).into_iter().chain([why.into()]).collect(),
        witness: out.into_iter().collect(),
        edges: Vec::new(),
    }
}

fn duplicated_one(history: &History, value: ValueRef<'_>, status: &Status) -> Anomaly {
    let mut witness = Vec::from(status.deliveries.unwrap_or_default());
    witness.dedup();
    let got = |(number, &at)| introduction(history, number, at, &format!("got {value}"));
    let [dequeued, enqueued] =
        [status.dequeued, status.attempts].map(|n| counted(n as usize, "time"));
    let why = format!("But {value} was enqueued only {enqueued}: a contradiction.");
    Anomaly {
        kind: AnomalyKind::DuplicateDelivery,
        key: None,
        summary: format!("the element {value} was enqueued {enqueued} and dequeued {dequeued}"),
        sentences: (1..).zip(&witness).map(got).chain([why]).collect(),
        witness,
        edges: Vec::new(),
    }
}
