//! Turns a zone proof into an [`Anomaly`] with a step-by-step explanation.

use deposed_history::Outcome;

use super::Compact;
use super::proof::{Conclusion, Proof};
use crate::linearizable::model::{CallView, Model as _};
use crate::linearizable::models::{Register, RegisterOp};
use crate::linearizable::object::Scope;
use crate::linearizable::subhistory::{Subhistory, TimedOp};
use crate::linearizable::witness::explain::{Explainer, Label};
use crate::{Anomaly, EdgeKind};

/// Explains a verified witness by the steps of its zone proof.
pub(crate) fn from_proof(
    model: &Register,
    scope: Scope<'_>,
    subhistory: &Subhistory<RegisterOp>,
    register: &Compact,
    proof: &Proof,
) -> Anomaly {
    let Scope { history, keyed, .. } = scope;
    let explainer = Explainer { model, history, keyed, subhistory };
    let at = |index: u32| {
        let call = register.calls[index as usize].index(history);
        subhistory.kept.iter().position(|kept| kept.call == call).unwrap_or(0)
    };
    let label = |index: u32| Label(at(index)).to_string();
    let value = |id: u32| value_text(model, register, subhistory, id);
    let mut sentences = Vec::new();
    let mut edges = Vec::new();
    for (at, kept) in subhistory.kept.iter().enumerate() {
        let seen = subhistory.kept.iter().enumerate().find(|(other, by)| {
            *other != at && matches!((&kept.op, &by.op),
                (RegisterOp::Write(v) | RegisterOp::Cas(_, v), RegisterOp::Read(u) | RegisterOp::Cas(u, _)) if u == v)
        });
        if let (true, Some((other, _))) = (kept.is_optional(), seen) {
            sentences.push(format!(
                "{} must have happened, because {} saw what only it wrote.",
                Label(at),
                Label(other)
            ));
        }
    }
    for step in &proof.steps {
        let (from, to) = (label(step.from), label(step.to));
        let because = match step.kind {
            EdgeKind::RealTime => format!("{from} had returned before {to} was invoked"),
            EdgeKind::WriteRead => format!("{to} read a value that only {from} wrote"),
            EdgeKind::ReadWrite => reason_to_precede(&proof.conclusion, &from, &to, &value),
            _ => "of their values".to_owned(),
        };
        sentences.push(format!("Then {from} comes before {to}, because {because}."));
        edges.push(explainer.edge(at(step.from), at(step.to), step.kind, because));
    }
    let describe = |index: u32| explainer.describe(at(index));
    let (summary, end) = match proof.conclusion {
        Conclusion::Unwritten { observer, value: v } => {
            let tried = failed_writer(scope, model, subhistory, at(observer));
            let what = match &subhistory.kept[at(observer)].op {
                RegisterOp::Read(_) => ", which nobody wrote".to_owned(),
                _ => format!(", but nobody wrote {}", value(v)),
            };
            (
                format!("{}{what}", describe(observer)),
                format!(
                    "No operation that may have taken effect wrote {}{tried}, and the initial value was {}: \
                     a contradiction.",
                    value(v),
                    value(0)
                ),
            )
        }
        Conclusion::NotYetWritten { observer, value: v } => (
            format!("{} before anybody wrote {}", describe(observer), value(v)),
            format!(
                "Nobody had begun to write {} when {} returned, and the initial value was {}: \
                 a contradiction.",
                value(v),
                label(observer),
                value(0)
            ),
        ),
        Conclusion::Future { observer, writer } => (
            format!("{} before {}", describe(observer), describe(writer)),
            "Each comes before the other: a contradiction.".to_owned(),
        ),
        Conclusion::Fork { first, second, value: v } => (
            format!(
                "{} and {}, but it was {} only once",
                describe(first),
                describe(second),
                value(v)
            ),
            format!(
                "The value was {} only once, and two operations replaced it: a contradiction.",
                value(v)
            ),
        ),
        Conclusion::Cycle => (
            "several cas operations depend on each other in a cycle".to_owned(),
            "None of them can come first: a contradiction.".to_owned(),
        ),
        Conclusion::Backwards { earlier, after, .. } => (
            format!("{} after the value had become {}", describe(earlier), value(after)),
            "Each comes before the other: a contradiction.".to_owned(),
        ),
        Conclusion::Reappeared { call, other, .. } => (
            format!("{} after the value had become {}", describe(call), value(other)),
            "Each comes before the other: a contradiction.".to_owned(),
        ),
    };
    if let Conclusion::Unwritten { observer, .. }
    | Conclusion::NotYetWritten { observer, .. }
    | Conclusion::Future { observer, .. } = proof.conclusion
    {
        sentences.extend(initial_value_hint(scope, model, &subhistory.kept[at(observer)]));
    }
    sentences.push(end);
    explainer.anomaly(proof.name, summary, sentences, edges)
}

/// The reason for a read-write edge.
fn reason_to_precede(
    conclusion: &Conclusion,
    from_label: &str,
    to_label: &str,
    value: &dyn Fn(u32) -> String,
) -> String {
    match *conclusion {
        Conclusion::Reappeared { value: 0, other, .. } => format!(
            "the value was {initial} only before it was {other}, as nobody wrote {initial}, so {from_label}, \
             which saw {initial}, precedes what replaced it",
            initial = value(0),
            other = value(other),
        ),
        Conclusion::Reappeared { value: v, other, .. } => format!(
            "{v} was written only once, before {other}, so {from_label}, which read {v}, must \
             precede the write that replaced it",
            v = value(v),
            other = value(other),
        ),
        Conclusion::Fork { value: v, .. } => {
            format!("{to_label} replaced {}, which {from_label} still saw", value(v))
        }
        _ => format!("{to_label} replaced the value that {from_label} saw or wrote"),
    }
}

/// Formats an interned value by finding an operation of the witness that mentions it.
fn value_text(
    model: &Register,
    register: &Compact,
    subhistory: &Subhistory<RegisterOp>,
    id: u32,
) -> String {
    if id == 0 {
        return model.init().unwrap_or_default().to_string();
    }
    for kept in &subhistory.kept {
        let Some(call) = register.calls.iter().find(|call| call.inv == kept.inv) else {
            continue;
        };
        match &kept.op {
            RegisterOp::Read(v) | RegisterOp::FailedCas(v) if call.value == id => {
                return v.to_string();
            }
            RegisterOp::Write(v) if call.written() == Some(id) => return v.to_string(),
            RegisterOp::Cas(from, _) if call.value == id => return from.to_string(),
            RegisterOp::Cas(_, to) if call.new == id => return to.to_string(),
            _ => {}
        }
    }
    "that value".into()
}

/// Suggests setting the initial value if a number was read before any write can have taken effect.
fn initial_value_hint(
    Scope { history, calls, .. }: Scope<'_>,
    model: &Register,
    observer: &TimedOp<RegisterOp>,
) -> Option<String> {
    let (RegisterOp::Read(seen) | RegisterOp::Cas(seen, _)) = &observer.op else { return None };
    let seen = seen.as_int().and_then(|seen| u32::try_from(seen).ok())?;
    let all = calls.iter().map(|&call| history.calls()[call as usize]);
    let mut others = all.take_while(|call| call.invoke < observer.ret);
    let is_first = others.all(|call| {
        call.invoke + 1 == observer.inv
            || call.outcome() == Outcome::Fail
            || history.op(call.invoke).f() == "read"
    });
    is_first.then(|| format!("If it began with {seen}, the model is {}:{seen}.", model.name()))
}

/// Mentions a failed write of the observed value, if there is one.
fn failed_writer(
    Scope { history, keyed, calls, .. }: Scope<'_>,
    model: &Register,
    subhistory: &Subhistory<RegisterOp>,
    observer: usize,
) -> String {
    let (RegisterOp::Read(seen) | RegisterOp::Cas(seen, _)) = &subhistory.kept[observer].op else {
        return String::new();
    };
    for call in calls.iter().map(|&call| history.calls()[call as usize]) {
        if call.outcome() != deposed_history::Outcome::Fail {
            continue;
        }
        // Parse it as indeterminate to learn the value it would have written.
        let open = deposed_history::Call::open(call.invoke);
        let view = CallView::new(history, open, keyed);
        if let Ok(Some(RegisterOp::Write(v) | RegisterOp::Cas(_, v))) = model.parse(&view)
            && v == *seen
        {
            return format!(
                " (the {} of process {} at op {} failed, so it did not happen)",
                view.f(),
                view.process(),
                history.op(call.invoke).index()
            );
        }
    }
    String::new()
}
