//! Every acknowledged element comes out of the queue, and nothing comes out that was not put in.
//!
//! Order is not judged here: the linearizable `fifo-queue` model does that.

use std::collections::BTreeMap;

use deposed_history::{Call, History, Outcome, ValueRef, Word};

use super::by_value::ByValue;
use super::{LISTED_MAX, classify_loss, is_f, untested, verify};
use crate::analysis::{counted, introduction};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, Budget, Checker, Edge, EdgeKind, Exhausted, Figures, Guarantees, Undecided,
};

/// Judges `enqueue v`, `dequeue` (completes with `v`) and `drain` (completes with a list).
///
/// A dequeue or drain that crashed may have taken elements that nobody saw: one for a dequeue, any
/// number for a drain. So many losses prove nothing. A crashed drain that tells what it had taken
/// so far (a list as the value of its `info`) took at least that.
///
/// What is still inside when a test ends is not lost. So an element is missed only where the queue was found empty
/// after it had been put in: by a drain, or by a dequeue that got nothing (`nil`, or a failure whose error or value is
/// `empty` or `exhausted`).
#[derive(Debug, Clone, Copy, Default)]
pub struct TotalQueue {
    /// Whether durability is waived, so that lost elements are reported but permitted.
    pub permits_loss: bool,
}

/// What became of one element.
#[derive(Debug, Clone, Copy, Default)]
struct Fate {
    /// Enqueues that may have happened.
    attempts: u64,
    /// Enqueues that happened.
    acknowledged: u64,
    /// Those of them after which the queue was found empty.
    due: u64,
    /// Times it came out.
    dequeued: u64,
    /// The first enqueue of it, and the first that is due.
    enqueue: Option<u32>,
    due_enqueue: Option<u32>,
    /// Where the call it came out of first was over, and where that was invoked.
    out: Option<(u32, u32)>,
}

impl Fate {
    /// Takes note that it came out of a call.
    fn comes_out(&mut self, call: Call) {
        self.dequeued += 1;
        let over = call.complete().unwrap_or(call.invoke);
        self.out = self.out.into_iter().chain([(over, call.invoke)]).min();
    }

    /// Times it came out before it can have been put in.
    fn unexpected(&self) -> u64 {
        match (self.enqueue, self.out) {
            (None, _) => self.dequeued,
            (Some(enqueue), Some((over, _))) => u64::from(over < enqueue),
            _ => 0,
        }
    }
}

/// What its calls may do.
const FUNCTIONS: &[&str] = &["enqueue", "dequeue", "drain"];

impl Checker for TotalQueue {
    fn name(&self) -> &str {
        "total-queue"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let fine = "take out nothing that was not put in";
        let whole = history.len();
        with_prefix(history, fine, PrefixViolation::Final, budget, |history, budget| {
            // What is still inside may come out later.
            let judged = self.judge(history, history.len() == whole, budget);
            Checked::by_functions(self.name(), FUNCTIONS, history, judged)
        })
    }
}

impl TotalQueue {
    /// Creates a checker that follows `durability`.
    pub const fn new(guarantees: &Guarantees) -> Self {
        Self { permits_loss: !guarantees.durability }
    }

    /// `ends`: nothing comes out any more.
    fn judge(&self, history: &History, ends: bool, budget: &Budget) -> Result<Analysis, Exhausted> {
        let (fates, unseen) = collect(history, budget)?;
        let (mut lost, mut unexpected, mut duplicated, mut recovered) = (0, 0, 0, 0);
        let (mut acknowledged, mut inside) = (0, 0);
        let (mut lost_witness, mut unexpected_witness) = (Vec::new(), Vec::new());
        for (value, fate) in fates.iter() {
            acknowledged += fate.acknowledged;
            if ends {
                let missed = fate.due.saturating_sub(fate.dequeued);
                inside += fate.acknowledged.saturating_sub(fate.dequeued) - missed;
                lost += missed;
                lost_witness.extend((missed > 0).then_some((value, *fate)));
            }
            if fate.unexpected() > 0 {
                unexpected += fate.unexpected();
                unexpected_witness.push((value, *fate));
            } else {
                duplicated += fate.dequeued.saturating_sub(fate.attempts);
                let seen = fate.dequeued.min(fate.attempts);
                recovered += seen.saturating_sub(fate.acknowledged);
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
                "{} never came out, but {} and {} crashed or told nothing, and may have taken them",
                counted(lost as usize, "acknowledged element"),
                counted(unseen.dequeues as usize, "dequeue"),
                counted(unseen.drains as usize, "drain")
            );
            let others = acknowledged - lost - inside;
            let mut known = format!("the other {others} acknowledged elements came out");
            if unexpected == 0 {
                known.push_str(", and nothing that was not put in");
            }
            undecided.push(Undecided { known: Some(known), ..Undecided::whole(history, reason) });
        }
        if inside > 0 && anomalies.is_empty() {
            let elements = counted(inside as usize, "acknowledged element");
            undecided.push(Undecided::whole(history, format!(
                "{elements} never came out, but nobody found the queue empty after that: end a test with a drain"
            )));
        }
        if let Some(nothing) = unseen.nothing {
            let op = history.op(nothing);
            let reason =
                format!("op {} enqueues nothing: nobody can tell whether it came out", op.index());
            undecided.push(Undecided::since(history, nothing, reason));
        } else if anomalies.is_empty() && acknowledged == 0 {
            undecided.extend(untested(history, &["enqueue"]));
        }
        let count = unexpected + certainly_lost;
        let summary = format!(
            "{acknowledged} acknowledged, {lost} lost, {unexpected} unexpected, {duplicated} duplicated"
        );
        let lost_writes = lost_witness.iter().filter_map(|(_, fate)| fate.due_enqueue).collect();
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
        Ok(classify_loss(analysis, certainly_lost, self.permits_loss))
    }
}

/// What nobody can have seen.
#[derive(Debug, Clone, Copy, Default)]
struct Unseen {
    dequeues: u64,
    drains: u64,
    /// Where the first was invoked that put nothing in, which is what an empty queue gives.
    nothing: Option<u32>,
}

impl Unseen {
    /// Of `lost` elements, how many no crashed call can have taken.
    const fn at_least_lost(self, lost: u64) -> u64 {
        if self.drains > 0 { 0 } else { lost.saturating_sub(self.dequeues) }
    }
}

/// Whether a dequeue says that the queue was empty. Most that fail do so for other reasons.
pub(super) fn got_nothing(history: &History, dequeue: &Call) -> bool {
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

/// Where the last call was invoked that found the queue empty, or may have emptied it.
fn last_emptied(history: &History) -> Option<u32> {
    let (dequeues, drains) = (is_f(history, "dequeue"), is_f(history, "drain"));
    let mut calls = history.calls().iter().rev().filter(|call| {
        let drained = drains(call.invoke) && call.outcome() != Outcome::Fail;
        drained || dequeues(call.invoke) && got_nothing(history, call)
    });
    calls.next().map(|call| call.invoke)
}

fn collect<'h>(
    history: &'h History,
    budget: &Budget,
) -> Result<(ByValue<'h, Fate>, Unseen), Exhausted> {
    let enqueues = is_f(history, "enqueue");
    let (dequeues, drains) = (is_f(history, "dequeue"), is_f(history, "drain"));
    let mut fates: ByValue<'_, Fate> = ByValue::new(history, budget);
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
            let fate = fates.of(value)?;
            fate.attempts += 1;
            if call.outcome() == Outcome::Ok {
                fate.acknowledged += 1;
                let is_due = call.complete() < last_emptied;
                if is_due {
                    fate.due += 1;
                    fate.due_enqueue.get_or_insert(call.invoke);
                }
            }
            fate.enqueue.get_or_insert(call.invoke);
        } else if dequeues(call.invoke) {
            match (call.outcome(), completed) {
                (Outcome::Ok, Some(value)) if !value.is_nil() => fates.of(value)?.comes_out(*call),
                (Outcome::Info, _) => unseen.dequeues += 1,
                _ => {}
            }
        } else if drains(call.invoke) {
            let list = completed.and_then(|value| history.word_list(value));
            let told = list.is_some() || completed.is_some_and(Word::is_nil);
            let is_untold = call.outcome() == Outcome::Ok && !told;
            if call.outcome() == Outcome::Info || is_untold {
                unseen.drains += 1;
            }
            if call.outcome() == Outcome::Fail {
                continue;
            }
            let values = list.into_iter().flat_map(|list| list.iter());
            for value in values.filter(|value| !value.is_nil()) {
                fates.of(value)?.comes_out(*call);
            }
        }
    }
    Ok((fates, unseen))
}

fn lost_one(
    history: &History,
    value: ValueRef<'_>,
    fate: &Fate,
    certainly: u64,
    lost: u64,
) -> Anomaly {
    let because = "T1 had returned before T2 was invoked";
    let (from, to) = fate.due_enqueue.zip(last_emptied(history)).unwrap_or_default();
    let mut sentences = vec![
        introduction(history, 1, from, &format!("enqueued {value}")),
        introduction(history, 2, to, "left the queue empty"),
        format!("Then T1 comes before T2, because {because}."),
        match fate.dequeued {
            0 => format!("But no dequeue or drain ever returned {value}: a contradiction."),
            came => format!(
                "But {value} was put in {} before T2, each acknowledged, and came out {}: a contradiction.",
                counted(fate.due as usize, "time"),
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
        name: "lost-element".into(),
        key: None,
        summary: match fate.dequeued {
            0 => format!("the acknowledged element {value} never came out"),
            _ => format!("the element {value} came out less often than it had been put in"),
        },
        sentences,
        witness: vec![from, to],
        edges: vec![Edge { from, to, kind: EdgeKind::RealTime, because: because.into() }],
    }
}

fn unexpected_one(history: &History, value: ValueRef<'_>, fate: &Fate) -> Anomaly {
    let out = fate.out.map(|(_, invoke)| invoke);
    let got = |at| introduction(history, 1, at, &format!("got {value}"));
    let why =
        "When T1 was over, no enqueue of it had been invoked, or all had failed: a contradiction.";
    Anomaly {
        name: "unexpected-element".into(),
        key: None,
        summary: format!("the element {value} came out before it can have been put in"),
        sentences: out.map(got).into_iter().chain([why.into()]).collect(),
        witness: out.into_iter().collect(),
        edges: Vec::new(),
    }
}
