//! Turns a proof into an [`Anomaly`] with a step-by-step explanation.

use deposed_history::{Call, Outcome, Value};
use rustc_hash::FxHashMap;

use super::operation::{OpId, RegisterHistory, ValueId};
use super::proof::{Conclusion, Proof, Step};
use crate::linearizable::model::{CallView, Model as _};
use crate::linearizable::models::{Register, RegisterOp};
use crate::linearizable::object::Scope;
use crate::linearizable::operation::TimedOp;
use crate::linearizable::time::Time;
use crate::linearizable::witness::explain::Explanation;
use crate::linearizable::witness::{Label, Witness};
use crate::{Anomaly, EdgeKind};

/// The words for the operations and values of a proof.
struct Names {
    labels: FxHashMap<OpId, Label>,
    values: FxHashMap<ValueId, String>,
}

impl Names {
    /// Matches the operations of the proof with those of its witness, which has the real values.
    fn new(model: &Register, witness: &Witness<RegisterOp>, register: &RegisterHistory) -> Self {
        let initial = (ValueId::INITIAL, model.init().unwrap_or_default().to_string());
        let mut names =
            Self { labels: FxHashMap::default(), values: [initial].into_iter().collect() };
        for (label, kept) in witness.ops.iter_enumerated() {
            let id = OpId::new(register.ops.raw.partition_point(|op| op.invoked < kept.invoked));
            let action = register.ops[id].action;
            names.labels.insert(id, label);
            let observed = action.observed().zip(kept.op.observed());
            for (id, value) in observed.into_iter().chain(action.written().zip(kept.op.written())) {
                names.values.entry(id).or_insert_with(|| value.to_string());
            }
        }
        names
    }

    fn label(&self, op: OpId) -> Label {
        self.labels.get(&op).copied().unwrap_or(Label::new(0))
    }

    fn value(&self, value: ValueId) -> &str {
        self.values.get(&value).map_or("that value", String::as_str)
    }

    /// The reason for a step of a proof that ends with `conclusion`.
    fn reason(&self, step: &Step, conclusion: Conclusion) -> String {
        let from = self.label(step.from);
        let to = self.label(step.to);
        match (step.kind, conclusion) {
            (EdgeKind::RealTime, _) => format!("{from} had returned before {to} was invoked"),
            (EdgeKind::WriteRead, _) => format!("{to} read a value that only {from} wrote"),
            (_, Conclusion::Reappeared { value: ValueId::INITIAL, newer, .. }) => {
                let old = self.value(ValueId::INITIAL);
                let new = self.value(newer);
                format!(
                    "the value was {old} only before it was {new}, as nobody wrote {old}, so \
                     {from}, which saw {old}, precedes what replaced it"
                )
            }
            (_, Conclusion::Reappeared { value, newer, .. }) => {
                let old = self.value(value);
                let new = self.value(newer);
                format!(
                    "{old} was written only once, before {new}, so {from}, which read {old}, must \
                     precede the write that replaced it"
                )
            }
            (_, Conclusion::Unchanged { value, .. }) => {
                let value = self.value(value);
                format!(
                    "the value was {value} only once, and {to} found it gone, but {from} still saw it"
                )
            }
            (_, Conclusion::Fork { value, .. }) => {
                format!("{to} replaced {}, which {from} still saw", self.value(value))
            }
            _ => format!("{to} replaced the value that {from} saw or wrote"),
        }
    }
}

/// Explains a verified witness by the steps of its proof, which is about `register`.
pub(super) fn explain_proof(
    model: &Register,
    scope: Scope<'_>,
    witness: &Witness<RegisterOp>,
    register: &RegisterHistory,
    proof: &Proof,
) -> Anomaly {
    let names = Names::new(model, witness, register);
    let mut explanation = Explanation::new(model, scope, witness);
    let mut first_observers = FxHashMap::default();
    for (observer, kept) in witness.ops.iter_enumerated() {
        first_observers.entry(kept.op.observed()).or_insert(observer);
    }
    for (writer, kept) in witness.ops.iter_enumerated().filter(|(_, kept)| kept.is_optional()) {
        if let Some(observer) = first_observers.get(&kept.op.written()) {
            explanation.say(format!(
                "{writer} must have happened, because {observer} saw what only it wrote."
            ));
        }
    }
    for step in &proof.steps {
        let because = names.reason(step, proof.conclusion);
        explanation.order(names.label(step.from), names.label(step.to), step.kind, because);
    }
    let describe = |op: OpId| explanation.describe(names.label(op));
    let kept = |op: OpId| &witness.ops[names.label(op)];
    let initially = format!("the initial value was {}", names.value(ValueId::INITIAL));
    let cycle = || "Each comes before the other".to_owned();
    let (summary, contradiction) = match proof.conclusion {
        Conclusion::Unwritten { observer, value } => {
            let value = names.value(value);
            let op = &kept(observer).op;
            let failed = op.observed().and_then(|seen| failed_writer(model, scope, seen));
            let failed = failed.unwrap_or_default();
            let summary = match op {
                RegisterOp::Read(_) => format!("{}, which nobody wrote", describe(observer)),
                _ => format!("{}, but nobody wrote {value}", describe(observer)),
            };
            let none = "No operation that may have taken effect";
            (summary, format!("{none} wrote {value}{failed}, and {initially}"))
        }
        Conclusion::NotYetWritten { observer, value } => {
            let value = names.value(value);
            let label = names.label(observer);
            (
                format!("{} before anybody wrote {value}", describe(observer)),
                format!("Nobody had begun to write {value} when {label} returned, and {initially}"),
            )
        }
        Conclusion::Future { observer, writer } => {
            (format!("{} before {}", describe(observer), describe(writer)), cycle())
        }
        Conclusion::Fork { first, second, value } => {
            let once = format!("was {} only once", names.value(value));
            (
                format!("{} and {}, but it {once}", describe(first), describe(second)),
                format!("The value {once}, and two operations replaced it"),
            )
        }
        Conclusion::Unchanged { failed, value, .. } => (
            format!("{}, although it was {} throughout", describe(failed), names.value(value)),
            cycle(),
        ),
        Conclusion::Cycle => (
            "several cas operations depend on each other in a cycle".to_owned(),
            "None of them can come first".to_owned(),
        ),
        Conclusion::Backwards { op, newer } | Conclusion::Reappeared { op, newer, .. } => {
            (format!("{} after the value had become {}", describe(op), names.value(newer)), cycle())
        }
    };
    if let Conclusion::Unwritten { observer, .. }
    | Conclusion::NotYetWritten { observer, .. }
    | Conclusion::Future { observer, .. } = proof.conclusion
        && let Some(hint) = initial_value_hint(model, scope, kept(observer))
    {
        explanation.say(hint);
    }
    explanation.say(format!("{contradiction}: a contradiction."));
    explanation.finish(proof.kind.clone(), summary)
}

/// Suggests setting the initial value if a number was read before any write can have taken effect.
fn initial_value_hint(
    model: &Register,
    Scope { history, calls, .. }: Scope<'_>,
    observer: &TimedOp<RegisterOp>,
) -> Option<String> {
    let seen = u32::try_from(observer.op.observed()?.as_int()?).ok()?;
    let others = calls.iter().filter(|&&id| id != observer.call).map(|id| id.call(history));
    let is_first = others
        .take_while(|call| Time::at(call.invocation()) < observer.returned)
        .all(|call| call.outcome() == Outcome::Fail || history.op(call.invocation()).f() == "read");
    is_first.then(|| format!("If it began with {seen}, the model is {}:{seen}.", model.name()))
}

/// Mentions a failed write of the value `seen`, if there is one.
fn failed_writer(
    model: &Register,
    Scope { history, keyed, calls, .. }: Scope<'_>,
    seen: &Value,
) -> Option<String> {
    let calls = calls.iter().map(|id| id.call(history));
    calls.filter(|call| call.outcome() == Outcome::Fail).find_map(|call| {
        // Parse it as indeterminate to learn the value it would have written.
        let view = CallView::new(history, Call::open(call.invocation()), keyed);
        let f = view.f();
        let process = view.process();
        let index = history.op(call.invocation()).index();
        (model.parse(&view).ok()??.written() == Some(seen)).then(|| {
            format!(" (the {f} of process {process} at op {index} failed, so it did not happen)")
        })
    })
}
