//! Partial results: checking prefixes of a history that cannot be decided as a whole.
//!
//! If 100,000 events exhaust the budget, the first 97 are checked, then 388, 1,552 and so on, and the
//! longest valid prefix is reported with the verdict `unknown`. If the undecided part is known to
//! start later, the search starts there and tries only shorter prefixes.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::iter::successors;

use deposed_history::{History, Outcome, Position};

use crate::{Analysis, Budget, Undecided, Verdict};

/// The share of the remaining time given to each prefix until one is found valid.
const SHARE_OF_SHORTER: f64 = 0.5;

/// The first prefix is `1 / FIRST_PART` of the history; lengths then change by a factor of
/// `GROWTH`.
const FIRST_PART: usize = 1 << 10;
const GROWTH: usize = 4;

/// The meaning, for the whole history, of a violation in a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrefixViolation {
    /// The violation holds whatever follows.
    Final,
    /// Later events may explain the violation.
    Provisional,
}

/// An analysis, with the position of the first operation that the checker does not understand.
pub(crate) struct Checked {
    pub(crate) analysis: Analysis,
    pub(crate) unknown: Option<Position>,
}

impl From<Analysis> for Checked {
    fn from(analysis: Analysis) -> Self {
        Self { analysis, unknown: None }
    }
}

impl Checked {
    /// Wraps the result of a checker that understands only `functions`.
    pub(crate) fn by_functions(
        checker: &str,
        functions: &[&str],
        history: &History,
        mut analysis: Analysis,
    ) -> Self {
        if analysis.verdict == Verdict::Unknown {
            return analysis.into();
        }
        let mut happened = history.calls().iter().filter(|call| call.outcome() != Outcome::Fail);
        let unknown = happened.find(|call| !functions.contains(&history.op(call.invocation()).f()));
        let Some(op) = unknown.map(|call| history.op(call.invocation())) else {
            return analysis.into();
        };
        let (f, index) = (op.f(), op.index());
        if analysis.verdict == Verdict::Valid {
            analysis.summary += &format!("; not checked: operations such as {f} (op {index})");
            return analysis.into();
        }
        let has = functions.join(", ");
        let reason = format!("op {index}: {checker} has no operation {f} (it has {has})");
        analysis.undecided.push(Undecided::since(history, op.position(), reason));
        Self { analysis, unknown: Some(op.position()) }
    }
}

/// Checks a history, keeping only violations that precede the first unknown operation, since that
/// operation could explain anything observed after it.
fn analyze_known_ops(
    history: &History,
    in_prefix: PrefixViolation,
    analyze: impl Fn(&History) -> Checked,
) -> Analysis {
    let Checked { analysis: whole, unknown } = analyze(history);
    let Some(unknown) = unknown.filter(|_| whole.verdict == Verdict::Invalid) else { return whole };
    let Analysis { mut undecided, anomalies, .. } = whole;
    let mut before = analyze(&history.prefix(unknown)).analysis;
    let index = history.op(unknown).index();
    let summary = format!("{}, before op {index}", before.summary);
    let names: BTreeSet<&str> = anomalies.iter().map(|anomaly| anomaly.kind.as_str()).collect();
    if in_prefix == PrefixViolation::Provisional {
        // Drop the anomalies that later events resolved.
        let whole: BTreeSet<_> = anomalies.iter().map(|one| (&one.kind, &one.key)).collect();
        before.anomalies.retain(|one| whole.contains(&(&one.kind, &one.key)));
    }
    if !before.anomalies.is_empty() {
        return Analysis { summary, undecided, ..before };
    }
    let names = names.into_iter().collect::<Vec<_>>().join(", ");
    let reason = format!("op {index} may explain what was found: {names}");
    undecided.push(Undecided::since(history, unknown, reason));
    let analysis = Analysis::from_findings(&before.checker, summary, Vec::new(), undecided);
    Analysis { figures: before.figures, details: before.details, ..analysis }
}

/// Checks a history and, if it is undecided, reports the longest prefix found to be valid.
///
/// `property` completes the sentence "the operations before op N ...". A [`PrefixViolation::Final`]
/// violation in a prefix becomes the result.
pub(crate) fn with_prefix<J: Into<Checked>>(
    history: &History,
    property: impl Display,
    in_prefix: PrefixViolation,
    budget: &Budget,
    analyze: impl Fn(&History, &Budget) -> J,
) -> Analysis {
    let analyze = |history: &History, budget: &Budget| {
        analyze_known_ops(history, in_prefix, |history| analyze(history, budget).into())
    };
    let mut analysis = analyze(history, budget);
    if analysis.verdict != Verdict::Unknown {
        return analysis;
    }
    let lacks_partial_result = |part: &Undecided| part.known.is_none();
    for part in analysis.undecided.iter_mut().filter(|part| lacks_partial_result(part)) {
        if part.is_vacuous() {
            part.known = Some("no anomaly was observed".into());
        }
    }
    let unexplained = analysis.undecided.iter().filter(|part| lacks_partial_result(part));
    let Some(since) = unexplained.map(|part| part.window.0).min() else { return analysis };
    match valid_prefix(history, since, &property, in_prefix, budget, analyze) {
        Err(violation) => *violation,
        Ok(valid) => {
            let known = valid.unwrap_or_else(|| {
                format!("no prefix was found whose operations, taken alone, {property}")
            });
            for part in analysis.undecided.iter_mut().filter(|part| lacks_partial_result(part)) {
                part.known = Some(known.clone());
            }
            analysis
        }
    }
}

/// Describes the longest prefix found to be valid, or fails with a final violation.
fn valid_prefix(
    history: &History,
    since: Position,
    property: &impl Display,
    in_prefix: PrefixViolation,
    budget: &Budget,
    analyze: impl Fn(&History, &Budget) -> Analysis,
) -> Result<Option<String>, Box<Analysis>> {
    let check_prefix = |length: usize, budget: &Budget| {
        let end = Position::new(length);
        let prefix = history.prefix(end);
        let result = analyze(&prefix, budget);
        let index = history.op(end).index();
        match result.verdict {
            Verdict::Valid => {
                let calls = prefix.calls().iter();
                let succeeded = calls.filter(|call| call.outcome() == Outcome::Ok).count();
                Ok(Some(format!(
                    "the {succeeded} operations that succeeded before op {index}, taken alone, {property}"
                )))
            }
            Verdict::Invalid if in_prefix == PrefixViolation::Final => {
                let summary = format!("{}, before op {index}", result.summary);
                Err(Box::new(Analysis { summary, ..result }))
            }
            _ => Ok(None),
        }
    };
    let (len, since) = (history.len(), since.index());
    let shortest = (len / FIRST_PART).max(1);
    let first = since.max(shortest);
    let mut valid = None;
    // Use the grace period, so that there is a partial result even when the time has run out.
    let with_grace = budget.late();
    let shorter =
        successors(Some(first), |length| Some(length / GROWTH)).take_while(|length| *length > 0);
    for length in shorter.filter(|length| *length < len) {
        valid = check_prefix(length, &with_grace.share(SHARE_OF_SHORTER))?;
        if valid.is_some() {
            break;
        }
    }
    let longer = successors(Some(first), |length| length.checked_mul(GROWTH)).skip(1);
    // A longer prefix may be decided although a shorter one was not.
    for length in
        longer.take_while(|length| since <= shortest && *length < len && budget.check().is_ok())
    {
        valid = check_prefix(length, budget)?.or(valid);
    }
    Ok(valid)
}
