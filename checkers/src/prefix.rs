//! What is known of the beginning of a history that is not decided as a whole.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::iter::successors;

use deposed_history::{History, Outcome};

use crate::{Analysis, Budget, Exhausted, Undecided, Verdict};

/// The share of the time that is left for each beginning, until one is valid: the next is shorter.
const SHARE_OF_SHORTER: f64 = 0.5;

/// The first beginning that is judged is such a part of the whole, and each next one so many times as long.
const FIRST_PART: u32 = 1 << 10;
const GROWTH: u32 = 4;

/// What a violation in a beginning of a history, taken alone, says of the whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrefixViolation {
    /// It is one, whatever comes after.
    Final,
    /// Later events may explain it, or it is one only if nothing else comes.
    Provisional,
}

/// What a checker says of a history, and where the first operation was invoked of which it does not know what it did.
pub(crate) struct Checked {
    pub(crate) analysis: Analysis,
    pub(crate) unknown: Option<u32>,
}

impl From<Analysis> for Checked {
    fn from(analysis: Analysis) -> Self {
        Self { analysis, unknown: None }
    }
}

impl Checked {
    /// By a checker that knows operations of these functions.
    pub(crate) fn by_functions(
        checker: &str,
        functions: &[&str],
        history: &History,
        judged: Result<Analysis, Exhausted>,
    ) -> Self {
        let mut analysis = judged.unwrap_or_else(|why| Analysis::exhausted(checker, history, why));
        if analysis.verdict == Verdict::Unknown {
            return analysis.into();
        }
        let known: Vec<_> = functions.iter().filter_map(|name| history.symbol(name)).collect();
        let mut happened = history.calls().iter().filter(|call| call.outcome() != Outcome::Fail);
        let unknown = happened.find(|call| !known.contains(&history.op(call.invoke).f_symbol()));
        let Some(op) = unknown.map(|call| history.op(call.invoke)) else { return analysis.into() };
        let (f, index) = (op.f(), op.index());
        if analysis.verdict == Verdict::Valid {
            analysis.summary += &format!("; not judged: calls such as {f} (op {index})");
            return analysis.into();
        }
        let has = functions.join(", ");
        let reason = format!("op {index}: {checker} has no operation {f} (it has {has})");
        analysis.undecided.push(Undecided::since(history, op.position(), reason));
        Self { analysis, unknown: Some(op.position()) }
    }
}

/// Judges a history. What an operation did that the checker does not know, nobody can say: it may explain all that
/// was seen once it was invoked. So only what is found before that is a violation.
fn judge_what_is_known(
    history: &History,
    early: PrefixViolation,
    judge: impl Fn(&History) -> Checked,
) -> Analysis {
    let Checked { analysis: whole, unknown } = judge(history);
    let Some(unknown) = unknown.filter(|_| whole.verdict == Verdict::Invalid) else { return whole };
    let Analysis { mut undecided, anomalies, .. } = whole;
    let mut before = judge(&history.beginning(unknown)).analysis;
    let index = history.op(unknown).index();
    let summary = format!("{}, before op {index}", before.summary);
    let names: BTreeSet<&str> = anomalies.iter().map(|anomaly| anomaly.name.as_str()).collect();
    if early == PrefixViolation::Provisional {
        // What was wrong by then is not any more, if nothing of that name is in the whole.
        let whole: BTreeSet<_> = anomalies.iter().map(|one| (&one.name, &one.key)).collect();
        before.anomalies.retain(|one| whole.contains(&(&one.name, &one.key)));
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

/// Judges a history. Where it is undecided, adds what is known of its beginning, judged by itself: whether all before
/// the event from which on it is undecided is valid; or how much, if that is the first event, or there is a violation
/// that may pass. What valid means is said by `fine`, e.g. `keep to PL-2`. A violation that turns up so is the answer
/// if it stands. Where nothing was put to the test, nothing can be wrong, and that is what is said.
pub(crate) fn with_prefix<J: Into<Checked>>(
    history: &History,
    fine: impl Display,
    early: PrefixViolation,
    budget: &Budget,
    judge: impl Fn(&History, &Budget) -> J,
) -> Analysis {
    let judge = |history: &History, budget: &Budget| {
        judge_what_is_known(history, early, |history| judge(history, budget).into())
    };
    let mut analysis = judge(history, budget);
    if analysis.verdict != Verdict::Unknown {
        return analysis;
    }
    let is_bare = |open: &Undecided| open.known.is_none();
    for open in analysis.undecided.iter_mut().filter(|open| is_bare(open)) {
        if open.is_vacuous() {
            open.known = Some("nothing in it was seen to be wrong".into());
        }
    }
    let bare = analysis.undecided.iter().filter(|open| is_bare(open));
    let Some(since) = bare.map(|open| open.window.0).min() else { return analysis };
    match valid_beginning(history, since, &fine, early, budget, judge) {
        Err(violation) => violation,
        Ok(valid) => {
            let known = valid.unwrap_or_else(|| {
                format!("of no beginning is it known that its calls, taken alone, {fine}")
            });
            for open in analysis.undecided.iter_mut().filter(|open| is_bare(open)) {
                open.known = Some(known.clone());
            }
            analysis
        }
    }
}

/// What is to be said of the longest beginning that was found to be valid. Errs with a violation that stands.
fn valid_beginning(
    history: &History,
    since: u32,
    fine: &impl Display,
    early: PrefixViolation,
    budget: &Budget,
    judge: impl Fn(&History, &Budget) -> Analysis,
) -> Result<Option<String>, Analysis> {
    let look = |part: u32, budget: &Budget| {
        let beginning = history.beginning(part);
        let judged = judge(&beginning, budget);
        let index = history.op(part).index();
        match judged.verdict {
            Verdict::Valid => {
                let calls = beginning.calls().iter();
                let succeeded = calls.filter(|call| call.outcome() == Outcome::Ok).count();
                Ok(Some(format!(
                    "the {succeeded} calls that succeeded before op {index}, taken alone, {fine}"
                )))
            }
            Verdict::Invalid if early == PrefixViolation::Final => {
                let summary = format!("{}, before op {index}", judged.summary);
                Err(Analysis { summary, ..judged })
            }
            _ => Ok(None),
        }
    };
    let len = history.len() as u32;
    let least = (len / FIRST_PART).max(1);
    let first = since.max(least);
    let mut valid = None;
    // Something is to be known even where the time was up too soon.
    let late = budget.late();
    let shorter = successors(Some(first), |part| Some(part / GROWTH)).take_while(|part| *part > 0);
    for part in shorter.filter(|part| *part < len) {
        valid = look(part, &late.share(SHARE_OF_SHORTER))?;
        if valid.is_some() {
            break;
        }
    }
    let longer = successors(Some(first), |part| part.checked_mul(GROWTH)).skip(1);
    // One that tells nothing need not be the last: of a longer one something may be said.
    for part in longer.take_while(|part| since <= least && *part < len && budget.check().is_ok()) {
        valid = look(part, budget)?.or(valid);
    }
    Ok(valid)
}
