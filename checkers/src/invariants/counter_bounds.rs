//! Every read of a counter lies between what must and what may have been added.
//!
//! A read sees every add that completed before it was invoked, and may see any that was invoked
//! before it completed. So its value lies between the sum of the former plus all negative amounts of
//! the latter, and the same plus all positive amounts. This is necessary, not sufficient: the
//! linearizable `counter` model decides exactly, at the price of a search.
//!
//! If `add 5` was acknowledged before a read, and `add 3` and `add -1` timed out, the read must
//! return 4 to 8. It may return 6, although no choice of the adds makes 6.

use deposed_history::fencing::final_phase;
use deposed_history::{History, Outcome, Position, ValueRef};

use super::{LISTED_MAX, is_f, successes, untested, verify};
use crate::analysis::introduction;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Occurrences, Undecided, Waived,
};

/// Checks `add` (a possibly negative amount, or a list of amounts added atomically) and `read`.
#[derive(Debug, Clone, Copy, Default)]
pub struct CounterBounds;

/// An event of the sweep over the history.
#[derive(Debug, Clone, Copy)]
enum Step {
    AddBegins { amount: i128 },
    AddEnds { amount: i128 },
    ReadBegins { read: usize },
    ReadEnds { read: usize },
}

/// A definite read and the bounds that hold for it.
#[derive(Debug, Clone, Copy)]
struct Read {
    invocation: Position,
    completion: Position,
    value: i128,
    lower: i128,
    upper: i128,
}

impl Checker for CounterBounds {
    fn name(&self) -> &str {
        "counter-bounds"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    /// A store that loses increments, or serves old sums, still must not count too high.
    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let analysis = with_prefix(history, PrefixViolation::Final, |history| {
            Checked::by_functions(&["add", "read"], history, self.analyze(waived, history, budget))
        });
        if waived.contains(Guarantee::Integrity) { analysis.waive(waived) } else { analysis }
    }
}

/// Names the setting that permits an out-of-bounds read, if there is one. The last final read has waited
/// for the replicas, so it may not be stale.
fn waiver(waived: &Waived, read: &Read, is_last: bool) -> Option<&'static str> {
    let is_too_low = (0..read.lower).contains(&read.value);
    let stale = waived.reason(Guarantee::LinearizableReads).filter(|_| !is_last);
    waived.reason(Guarantee::Durability).or(stale).filter(|_| is_too_low)
}

impl CounterBounds {
    fn analyze(self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let Collected { mut steps, mut reads, mut malformed_reads, malformed_add, inexact_read } =
            collect(history);
        steps.sort_unstable_by_key(|&(position, _)| position);
        sweep(&steps, &mut reads);
        // The sum is unknown after a malformed add.
        let is_known =
            |completion: Position| malformed_add.is_none_or(|malformed| completion < malformed);
        reads.retain(|read| is_known(read.completion));
        malformed_reads.retain(|&(_, completion)| is_known(completion));
        let mut count = malformed_reads.len() as u64;
        let listed = malformed_reads.iter().take(LISTED_MAX);
        let mut anomalies: Vec<Anomaly> = listed
            .map(|&(invocation, completion)| explain_not_a_number(history, invocation, completion))
            .collect();
        let last = reads.last().map(|read| read.invocation).filter(|_| !history.header().is_prefix);
        let lacks_final_read = last.is_some() && last < final_phase(history);
        let last = last.filter(|_| !lacks_final_read);
        let mut permitted = Occurrences::default();
        for read in reads.iter().filter(|r| r.value < r.lower || r.value > r.upper) {
            if let Some(waiver) = waiver(waived, read, Some(read.invocation) == last) {
                permitted.count += 1;
                permitted.waived = Some(waiver.into());
                continue;
            }
            count += 1;
            if anomalies.len() < LISTED_MAX {
                anomalies.push(explain_out_of_bounds(history, read));
            }
        }
        let has_adds = steps.iter().any(|(_, step)| matches!(step, Step::AddEnds { .. }));
        let mut undecided = Vec::new();
        if let Some(invocation) = malformed_add {
            let op = history.op(invocation);
            let reason =
                format!("op {}: expected an integer amount, found {}", op.index(), op.value());
            undecided.push(Undecided::since(history, invocation, reason));
        } else if lacks_final_read && has_adds && !waived.contains(Guarantee::Durability) {
            let reason = "increments may be lost: no final read succeeded";
            undecided.push(Undecided::whole(history, reason).for_lack_of_reads());
        } else if anomalies.is_empty() {
            undecided.extend(untested(history, "read"));
        }
        if let Some(invocation) = inexact_read {
            let index = history.op(invocation).index();
            let reason =
                format!("op {index} reads a number that is not whole, or has more than 64 bits");
            undecided.push(Undecided::since(history, invocation, reason));
        }
        let summary = format!("{} reads, {} out of bounds", reads.len(), count + permitted.count);
        let mut analysis =
            Analysis::from_findings(self.name(), summary, anomalies, undecided).counting(count);
        if permitted.count > 0 {
            analysis.figures.permitted.insert(AnomalyKind::CounterOutOfBounds, permitted);
        }
        analysis.verified(history, budget, |anomaly| verify::counter(history, anomaly))
    }
}

/// The counter operations of a history.
#[derive(Default)]
struct Collected {
    /// Adds and reads by position.
    steps: Vec<(Position, Step)>,
    reads: Vec<Read>,
    /// The invocation and completion of each read that did not return a number.
    malformed_reads: Vec<(Position, Position)>,
    /// The first add with a malformed amount.
    malformed_add: Option<Position>,
    /// The first read of a fractional or oversized number.
    inexact_read: Option<Position>,
}

fn collect(history: &History) -> Collected {
    let is_add = is_f(history, "add");
    let mut found = Collected::default();
    found.steps.reserve(2 * history.calls().len());
    for call in history.calls() {
        let invocation = call.invocation();
        if call.outcome() == Outcome::Fail || !is_add(invocation) {
            continue;
        }
        let Some(amount) = amount(history.op(invocation).value()) else {
            found.malformed_add.get_or_insert(invocation);
            continue;
        };
        found.steps.push((invocation, Step::AddBegins { amount }));
        found.steps.extend(call.acknowledgement().map(|end| (end, Step::AddEnds { amount })));
    }
    for (invocation, completion) in successes(history, "read") {
        let value = match history.op(completion).value() {
            ValueRef::Nil => 0,
            ValueRef::Int(n) => i128::from(n),
            seen if seen.is_inexact() => {
                found.inexact_read.get_or_insert(invocation);
                continue;
            }
            _ => {
                found.malformed_reads.push((invocation, completion));
                continue;
            }
        };
        let read = found.reads.len();
        found.steps.push((invocation, Step::ReadBegins { read }));
        found.steps.push((completion, Step::ReadEnds { read }));
        found.reads.push(Read { invocation, completion, value, lower: 0, upper: 0 });
    }
    found
}

/// An amount, or the sum of several that were added as one.
fn amount(value: ValueRef<'_>) -> Option<i128> {
    match value {
        ValueRef::Int(n) => Some(i128::from(n)),
        ValueRef::List(items) => {
            items.iter().map(|item| item.as_int().map(i128::from)).sum::<Option<i128>>()
        }
        _ => None,
    }
}

/// Computes the bounds of all reads in one pass. The lower bound is the increments completed before
/// the read began, plus the decrements invoked before it completed. The upper bound is symmetric.
fn sweep(steps: &[(Position, Step)], reads: &mut [Read]) {
    let mut certain_plus = 0i128;
    let mut certain_minus = 0i128;
    let mut begun_plus = 0i128;
    let mut begun_minus = 0i128;
    for &(_, step) in steps {
        match step {
            Step::AddBegins { amount } if amount >= 0 => begun_plus += amount,
            Step::AddBegins { amount } => begun_minus += amount,
            Step::AddEnds { amount } if amount >= 0 => certain_plus += amount,
            Step::AddEnds { amount } => certain_minus += amount,
            Step::ReadBegins { read } => {
                reads[read].lower = certain_plus;
                reads[read].upper = certain_minus;
            }
            Step::ReadEnds { read } => {
                reads[read].lower += begun_minus;
                reads[read].upper += begun_plus;
            }
        }
    }
}

fn explain_out_of_bounds(history: &History, read: &Read) -> Anomaly {
    let process = history.op(read.invocation).process();
    let Read { invocation, value, lower, upper, .. } = *read;
    let summary = format!("process {process} read {value}, outside of {lower} to {upper}");
    let sentences = vec![
        introduction(history, 1, invocation, &format!("read {value}")),
        format!(
            "The adds that completed before T1 began, and any choice of those that were \
                 concurrent or indeterminate, make {lower} at the least and {upper} at the most: \
                 a contradiction."
        ),
    ];
    Anomaly::new(AnomalyKind::CounterOutOfBounds, summary, sentences, vec![invocation])
}

fn explain_not_a_number(history: &History, invocation: Position, completion: Position) -> Anomaly {
    let process = history.op(invocation).process();
    let seen = history.op(completion).value();
    let summary = format!("process {process} read {seen}, which is not an integer");
    let sentences = vec![
        introduction(history, 1, invocation, &format!("read {seen}")),
        "A sum of integers is an integer: a contradiction.".into(),
    ];
    Anomaly::new(AnomalyKind::CounterNotANumber, summary, sentences, vec![invocation])
}
