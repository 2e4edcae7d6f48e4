//! Checks the part of a history that precedes an operation which the checker cannot judge.
//!
//! A malformed or unknown operation may explain anything that is observed after it, but nothing
//! that was observed before. So a violation in the prefix before it still counts.

use std::collections::BTreeSet;

use deposed_history::{History, Outcome, Position};

use crate::{Analysis, Undecided, Verdict};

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

impl Checked {
    /// Wraps the result of a checker that understands only `functions`.
    pub(crate) fn by_functions(
        functions: &[&str],
        history: &History,
        mut analysis: Analysis,
    ) -> Self {
        if analysis.verdict == Verdict::Unknown {
            return Self { analysis, unknown: None };
        }
        let mut happened = history.calls().iter().filter(|call| call.outcome() != Outcome::Fail);
        let unknown = happened.find(|call| !functions.contains(&history.op(call.invocation()).f()));
        let Some(op) = unknown.map(|call| history.op(call.invocation())) else {
            return Self { analysis, unknown: None };
        };
        let f = op.f();
        let index = op.index();
        if analysis.verdict == Verdict::Valid {
            analysis.summary += &format!("; not checked: operations such as {f} (op {index})");
            return Self { analysis, unknown: None };
        }
        let checker = &analysis.checker;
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

/// Checks a history. If it is undecided from some position on, a [`PrefixViolation::Final`]
/// violation before that becomes the result.
pub(crate) fn with_prefix(
    history: &History,
    in_prefix: PrefixViolation,
    analyze: impl Fn(&History) -> Checked,
) -> Analysis {
    let whole = analyze_known_ops(history, in_prefix, &analyze);
    let since = whole.undecided.iter().map(|part| part.window.0).min().unwrap_or(Position::FIRST);
    if whole.verdict != Verdict::Unknown
        || in_prefix != PrefixViolation::Final
        || since == Position::FIRST
    {
        return whole;
    }
    let before = analyze_known_ops(&history.prefix(since), in_prefix, &analyze);
    if before.verdict != Verdict::Invalid {
        return whole;
    }
    let summary = format!("{}, before op {}", before.summary, history.op(since).index());
    Analysis { summary, ..before }
}
