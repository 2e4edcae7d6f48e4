//! The checker for the order of a queue that delivers at least once.
//!
//! An element is *overtaken* if one that was enqueued after it is delivered before it. Only first
//! deliveries count, because a queue may repeat a delivery at any time. The history can miss a first
//! delivery: a dequeue with an unknown result may have received the element, which the queue then
//! delivered again. Each such dequeue therefore explains one overtaken element.
//!
//! After enqueuing 1 and then 2, the deliveries `1, 2, 1` are in order. `2, 1` is a
//! `reordered-delivery`, unless a dequeue that began before 2 arrived timed out.

use deposed_history::{Call, History, Outcome, Position, UNACKNOWLEDGED, ValueRef};

use super::{ByValue, LISTED_MAX, is_f, successes, verify};
use crate::analysis::{counted, introduction};
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Edge, EdgeKind, Guarantee, Undecided,
};

/// Checks that `dequeue` first delivers elements in the real-time order of their `enqueue`.
///
/// Elements that were enqueued more than once are ignored. So are those that were never delivered
/// or never enqueued, which [`TotalQueue`](super::TotalQueue) reports.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueOrder;

/// The operations on one element.
#[derive(Debug, Clone, Copy, Default)]
struct Operations {
    /// The number of enqueues that did not fail, and the last of them.
    attempts: usize,
    enqueue: Option<Call>,
    /// The first dequeue of it to be invoked, and the first to complete.
    deliveries: Option<(Call, Call)>,
}

/// An element that was enqueued once and delivered.
#[derive(Debug, Clone, Copy)]
struct Element {
    enqueue: Call,
    first_invoked: Call,
    first_completed: Call,
}

/// An element, and the first to be delivered of those that were enqueued after it.
#[derive(Debug, Clone, Copy)]
struct Overtaking {
    older: Element,
    newer: Element,
}

impl Checker for QueueOrder {
    fn name(&self) -> &str {
        "queue-order"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        // A later enqueue of the same element would remove it from the check.
        with_prefix(history, PrefixViolation::Provisional, |history| {
            Checked::by_functions(&["enqueue", "dequeue"], history, self.analyze(history, budget))
        })
        .about(Guarantee::Fifo)
    }
}

/// Returns whether an acknowledged enqueue began after another had been acknowledged.
fn has_enqueues_in_turn(history: &History) -> bool {
    let enqueues = || successes(history, "enqueue");
    enqueues().map(|(_, end)| end).min() < enqueues().map(|(begin, _)| begin).max()
}

impl QueueOrder {
    fn analyze(self, history: &History, budget: &Budget) -> Analysis {
        let (mut elements, unknown) = collect(history);
        elements.sort_unstable_by_key(|element| element.enqueue.invocation());
        // For each element, the first to be delivered among it and those that follow it.
        let mut soonest: Vec<Element> = Vec::new();
        for &element in elements.iter().rev() {
            let end = element.first_completed.completion();
            let later = soonest.last().filter(|later| later.first_completed.completion() < end);
            let first = later.copied().unwrap_or(element);
            soonest.push(first);
        }
        soonest.reverse();

        let mut overtakings = Vec::new();
        let mut compared = 0;
        for &older in elements.iter().filter(|element| element.enqueue.outcome() == Outcome::Ok) {
            let end = older.enqueue.completion();
            let after = elements.partition_point(|other| Some(other.enqueue.invocation()) < end);
            let Some(&newer) = soonest.get(after) else { continue };
            compared += 1;
            if newer.first_completed.completion() < Some(older.first_invoked.invocation()) {
                overtakings.push(Overtaking { older, newer });
            }
        }
        overtakings.sort_unstable_by_key(|Overtaking { older, newer }| {
            (newer.first_completed.completion(), older.enqueue.invocation())
        });

        // The earliest overtakings have the fewest dequeues to choose from, so they choose first.
        let mut anomalies = Vec::new();
        let mut explained = 0;
        for (index, overtaking) in overtakings.iter().enumerate() {
            let end = overtaking.newer.first_completed.completion();
            let candidates = unknown.partition_point(|&invocation| Some(invocation) < end);
            if explained < candidates {
                explained += 1;
            } else if anomalies.len() < LISTED_MAX {
                anomalies.push(explain(history, overtaking, index + 1, candidates));
            }
        }
        let reordered = overtakings.len() - explained;
        let mut summary =
            format!("{} compared, {reordered} overtaken", counted(compared, "element"));
        if explained > 0 {
            summary += &format!(
                "; {explained} more came late, but may have been delivered before to a dequeue \
                 whose result is unknown"
            );
        }
        let untested = (compared == 0).then(|| {
            let missing = "no two elements that were enqueued in turn were delivered";
            Undecided::unread(history, missing, has_enqueues_in_turn(history))
        });
        Analysis::from_findings(self.name(), summary, anomalies, Vec::from_iter(untested))
            .counting(reordered as u64)
            .verified(history, budget, |anomaly| verify::queue_order(history, anomaly))
    }
}

/// Returns whether a dequeue may have received an element that the history does not show.
fn has_unknown_result(history: &History, dequeue: &Call) -> bool {
    match (dequeue.outcome(), dequeue.completion()) {
        (Outcome::Ok, _) => false,
        (Outcome::Fail, Some(end)) => {
            history.op(end).error().as_str().is_some_and(|error| error.starts_with(UNACKNOWLEDGED))
        }
        _ => true,
    }
}

/// Returns the elements to compare, and the invocations of the dequeues with unknown results.
fn collect(history: &History) -> (Vec<Element>, Vec<Position>) {
    let is_enqueue = is_f(history, "enqueue");
    let is_dequeue = is_f(history, "dequeue");
    let mut by_value: ByValue<'_, Operations> = ByValue::default();
    let mut unknown = Vec::new();
    for &call in history.calls() {
        if is_enqueue(call.invocation()) && call.outcome() != Outcome::Fail {
            let operations = by_value.entry(history.op(call.invocation()).value()).or_default();
            operations.attempts += 1;
            operations.enqueue = Some(call);
        } else if is_dequeue(call.invocation()) && has_unknown_result(history, &call) {
            unknown.push(call.invocation());
        } else if is_dequeue(call.invocation())
            && let Some(value) = call.acknowledgement().map(|end| history.op(end).value())
            && !value.is_nil()
        {
            let (_, first_completed) =
                by_value.entry(value).or_default().deliveries.get_or_insert((call, call));
            if call.completion() < first_completed.completion() {
                *first_completed = call;
            }
        }
    }
    let mut elements = Vec::new();
    for operations in by_value.values().filter(|operations| operations.attempts == 1) {
        if let Some((enqueue, (first_invoked, first_completed))) =
            operations.enqueue.zip(operations.deliveries)
            && Some(enqueue.invocation()) < first_completed.completion()
        {
            elements.push(Element { enqueue, first_invoked, first_completed });
        }
    }
    (elements, unknown)
}

/// Explains the `number`th overtaking, before which `unknown` dequeues had unknown results.
fn explain(history: &History, overtaking: &Overtaking, number: usize, unknown: usize) -> Anomaly {
    let Overtaking { older, newer } = overtaking;
    let value =
        |element: &Element| -> ValueRef<'_> { history.op(element.enqueue.invocation()).value() };
    let a = value(older);
    let b = value(newer);
    let witness = [older.enqueue, newer.enqueue, newer.first_completed, older.first_invoked];
    let [t1, t2, t3, t4] = witness.map(|call| call.invocation());
    let edge = |from, to, because: &str| Edge {
        from,
        to,
        kind: EdgeKind::RealTime,
        because: because.into(),
    };
    let conclusion = match unknown {
        0 => format!("No earlier dequeue can have received {a}: a contradiction."),
        _ => format!(
            "At least {number} elements had been overtaken by then, but only {} with an unknown \
             result can have received one: a contradiction.",
            counted(unknown, "dequeue")
        ),
    };
    Anomaly {
        kind: AnomalyKind::ReorderedDelivery,
        key: None,
        summary: format!("the element {b} was delivered before {a}, which was enqueued earlier"),
        sentences: vec![
            introduction(history, 1, t1, &format!("enqueued {a}")),
            introduction(history, 2, t2, &format!("enqueued {b}")),
            introduction(history, 3, t3, &format!("got {b}")),
            introduction(history, 4, t4, &format!("was the first to get {a}")),
            format!("T1 had returned before T2 was invoked, so {a} must be delivered before {b}."),
            "But T3 had returned before T4 was invoked.".into(),
            conclusion,
        ],
        witness: vec![t1, t2, t3, t4],
        edges: vec![
            edge(t1, t2, "T1 had returned before T2 was invoked"),
            edge(t3, t4, "T3 had returned before T4 was invoked"),
        ],
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use deposed_history::{Header, Op, OpType, Process, Value};

    use super::*;
    use crate::Verdict;
    use crate::random::{Random, rounds};

    fn check(ops: &[Op]) -> (History, Analysis) {
        let history = History::from_ops(Header::default(), ops);
        let analysis = QueueOrder.check(&history, &Budget::unlimited());
        (history, analysis)
    }

    /// Checks operations in turn: `+1` enqueues, `-1` dequeues, `?` is a dequeue that was never
    /// acknowledged, and `!` one that was refused.
    fn verdict(script: &str) -> Verdict {
        let events = |word: &str| {
            let element = word[1..].parse().map_or(Value::Nil, Value::Int);
            let (f, kind, error) = match &word[..1] {
                "+" => ("enqueue", OpType::Ok, Value::Nil),
                "-" => ("dequeue", OpType::Ok, Value::Nil),
                "?" => ("dequeue", OpType::Fail, format!("{UNACKNOWLEDGED}timeout").into()),
                _ => ("dequeue", OpType::Fail, "refused".into()),
            };
            let argument = if f == "enqueue" { element.clone() } else { Value::Nil };
            let event = |kind, value| Op::new(kind, Process::Client(0), f, value);
            [event(OpType::Invoke, argument), Op { error, ..event(kind, element) }]
        };
        check(&Vec::from_iter(script.split(' ').flat_map(events))).1.verdict
    }

    #[test]
    fn only_first_deliveries_must_be_in_order() {
        for (script, expected) in [
            ("+1 +2 -1 -2", Verdict::Valid),
            ("+1 +2 -2 -1", Verdict::Invalid),
            ("+1 +2 -1 -2 -1", Verdict::Valid),
            ("+1 +2 +3 -2 -3", Verdict::Valid),
            ("+1 +2 ? -2 -1", Verdict::Valid),
            ("+1 +2 ! -2 -1", Verdict::Invalid),
            ("+1 +2 -2 ? -1", Verdict::Invalid),
            ("+1 +2 +3 ? -3 -1 -2", Verdict::Invalid),
            ("+1 -1", Verdict::Unknown),
        ] {
            assert_eq!(verdict(script), expected, "{script}");
        }
    }

    #[derive(Clone, Copy)]
    enum Step {
        Enqueue(i64),
        Deliver(i64),
        Unknown,
    }

    /// Tries every order of `steps`, each with its invocation and completion, on a real queue.
    fn can_order(
        steps: &[(Step, Position, Position)],
        queue: &VecDeque<i64>,
        delivered: &[i64],
    ) -> bool {
        let Some(deadline) =
            steps.iter().map(|step| step.2).min().filter(|&end| end < Position::NEVER)
        else {
            return true;
        };
        (0..steps.len()).filter(|&index| steps[index].1 < deadline).any(|index| {
            let mut rest = steps.to_vec();
            let mut queue = queue.clone();
            let mut delivered = delivered.to_vec();
            match rest.remove(index).0 {
                Step::Enqueue(element) => queue.push_back(element),
                Step::Deliver(element) if delivered.contains(&element) => {}
                Step::Deliver(element) if queue.front() != Some(&element) => return false,
                Step::Unknown if queue.is_empty() => return false,
                Step::Deliver(_) | Step::Unknown => delivered.extend(queue.pop_front()),
            }
            can_order(&rest, &queue, &delivered)
        })
    }

    fn oracle(history: &History) -> bool {
        let step = |call: &Call| {
            let end = call.acknowledgement();
            let invocation = history.op(call.invocation());
            let step = match end {
                _ if invocation.f() == "enqueue" => {
                    Step::Enqueue(invocation.value().as_int().unwrap())
                }
                Some(end) => Step::Deliver(history.op(end).value().as_int().unwrap()),
                None => Step::Unknown,
            };
            (step, call.invocation(), end.unwrap_or(Position::NEVER))
        };
        let all = Vec::from_iter(history.calls().iter().map(step));
        let is_delivered =
            |element| all.iter().any(|step| matches!(step.0, Step::Deliver(e) if e == element));
        let mut steps = all.clone();
        steps.retain(|step| !matches!(step.0, Step::Enqueue(element) if !is_delivered(element)));
        can_order(&steps, &VecDeque::new(), &[])
    }

    /// Interleaves two processes, whose dequeues return any element that has been sent.
    fn random_ops(random: &mut Random) -> Vec<Op> {
        let mut ops = Vec::new();
        let mut sent = 0;
        let mut open = [None, None];
        let mut processes = [0, 1];
        for _ in 0..20 {
            let at = usize::from(random.chance(25));
            let process = Process::Client(processes[at]);
            ops.push(match open[at].take() {
                None if sent < 2 || sent < 4 && random.chance(40) => {
                    sent += 1;
                    open[at] = Some(("enqueue", Some(sent)));
                    Op::new(OpType::Invoke, process, "enqueue", Value::Int(sent as i64))
                }
                None => {
                    open[at] = Some(("dequeue", None));
                    Op::new(OpType::Invoke, process, "dequeue", Value::Nil)
                }
                Some((f, _)) if random.chance(12) => {
                    processes[at] += 2;
                    Op::new(OpType::Info, process, f, Value::Nil)
                }
                Some((f, element)) => {
                    let element = element.unwrap_or_else(|| 1 + random.below(sent));
                    Op::new(OpType::Ok, process, f, Value::Int(element as i64))
                }
            });
        }
        ops
    }

    #[test]
    fn the_checker_agrees_with_trying_every_order() {
        let mut random = Random::new(0x0f1f_05ee_d123_4567);
        let mut invalid = 0;
        for _ in 0..rounds(3000) {
            let ops = random_ops(&mut random);
            let (history, analysis) = check(&ops);
            let is_invalid = analysis.verdict == Verdict::Invalid;
            assert_eq!(is_invalid, !oracle(&history), "{analysis:?}: {ops:#?}");
            assert!(!is_invalid || analysis.undecided.is_empty(), "{analysis:?}");
            invalid += u64::from(is_invalid);
        }
        assert!((100..rounds(3000) - 100).contains(&invalid), "{invalid}");
    }
}
