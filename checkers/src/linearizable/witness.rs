//! A verified case as an [`Anomaly`]: the calls, what is known of their order, and the contradiction.

use std::fmt;

use deposed_history::History;

use super::NEVER;
use super::case::{Begin, Case, Kept, about_parts};
use super::enabled::enabled;
use super::judge::Scope;
use super::model::{CallView, Model};
use super::models::{Register, RegisterOp};
use super::register::{Compact, Conclusion, Proof};
use super::verify::{DeadEnd, Refutation};
use crate::{Anomaly, Edge, EdgeKind};

/// Real-time edges are listed for cases of up to this many calls.
const EDGES_MAX_CALLS: usize = 24;

/// Calls that are introduced one by one, the first and the last ones.
const INTRODUCED_MAX: usize = 60;

/// Calls of an order that are all named.
const ORDERED_MAX: usize = 12;

/// Bytes of what a call did that fit into a headline.
const HEADLINE_MAX: usize = 60;

/// The name of a call in an argument, by its place in the case: `T1`.
struct Label(usize);

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}", self.0 + 1)
    }
}

/// How calls are spoken of.
struct Speaker<'a, M: Model> {
    model: &'a M,
    history: &'a History,
    keyed: bool,
    case: &'a Case<M::Op>,
}

impl<M: Model> Speaker<'_, M> {
    fn view(&self, at: usize) -> CallView<'_> {
        let call = self.history.calls()[self.case.kept[at].call as usize];
        CallView::new(self.history, call, self.keyed)
    }

    /// What a call of the case did, as it stands in the history: `process 3 read 5`.
    fn deed(&self, at: usize) -> String {
        let op = self.original(at);
        let deed = self.model.describe(op.as_ref().unwrap_or(&self.case.kept[at].op));
        format!("process {} {deed}", self.view(at).process())
    }

    /// The same; if it is short, with what is not looked at.
    fn headline(&self, at: usize) -> String {
        let whole =
            self.model.parse(&self.view(at)).ok().flatten().map(|op| self.model.describe(&op));
        match whole.filter(|whole| whole.len() <= HEADLINE_MAX) {
            Some(whole) => format!("process {} {whole}", self.view(at).process()),
            None => self.deed(at),
        }
    }

    /// A call of the case as it stands in the history, as far as it is looked at.
    fn original(&self, at: usize) -> Option<M::Op> {
        let op = self.model.parse(&self.view(at)).ok().flatten()?;
        about_parts(self.model, op, &self.case.parts)
    }

    fn introduction(&self, at: usize) -> String {
        let call = self.history.calls()[self.case.kept[at].call as usize];
        let begin = self.history.op(call.invoke).index();
        let (label, deed) = (Label(at), self.deed(at));
        let kept = &self.case.kept[at];
        let returned = super::case::interval(call).1 != NEVER;
        let is_relaxed = self.original(at).is_some_and(|op| op != kept.op);
        let unneeded = match (is_relaxed, returned && kept.is_optional()) {
            (false, false) => "",
            (true, false) => "; what it needed does not matter here",
            (false, true) => "; when it returned does not matter here",
            (true, true) => "; neither what it needed nor when it returned matters here",
        };
        match call.complete().map(|position| self.history.op(position).index()) {
            Some(end) if returned => {
                format!("Let {label} = {deed} (ops {begin} to {end}{unneeded}).")
            }
            _ => {
                format!(
                    "Let {label} = {deed} (op {begin}; whether and when it happened is open{unneeded})."
                )
            }
        }
    }

    /// Of all calls; where there are many, of the first and the last ones.
    fn introductions(&self) -> Vec<String> {
        let count = self.case.kept.len();
        let introduce = |at| self.introduction(at);
        if count <= INTRODUCED_MAX {
            return (0..count).map(introduce).collect();
        }
        let (from, to) = (INTRODUCED_MAX / 2, count - INTRODUCED_MAX / 2);
        let index = |at| self.history.op(self.position(at)).index();
        let between = format!(
            "Let {} to {} be the {} calls of the witness between them (ops {} to {}).",
            Label(from),
            Label(to - 1),
            to - from,
            index(from),
            index(to - 1)
        );
        (0..from).map(introduce).chain([between]).chain((to..count).map(introduce)).collect()
    }

    /// The parts of the object that are looked at.
    fn parts(&self) -> String {
        let parts: Vec<String> = self.case.parts.iter().map(ToString::to_string).collect();
        parts.join(" and ")
    }

    fn position(&self, at: usize) -> u32 {
        self.history.calls()[self.case.kept[at].call as usize].invoke
    }

    fn edge(&self, from: usize, to: usize, kind: EdgeKind, because: String) -> Edge {
        Edge { from: self.position(from), to: self.position(to), kind, because }
    }

    fn anomaly(
        &self,
        name: &str,
        summary: String,
        sentences: Vec<String>,
        edges: Vec<Edge>,
    ) -> Anomaly {
        let witness = (0..self.case.kept.len()).map(|at| self.position(at)).collect();
        let mut all = Vec::new();
        if !self.case.parts.is_empty() {
            let are = if self.case.parts.len() == 1 { "is" } else { "are" };
            all.push(format!("Only {} {are} looked at: all else is left out.", self.parts()));
        }
        all.extend(self.introductions());
        all.extend(sentences);
        Anomaly { name: name.into(), key: None, summary, sentences: all, witness, edges }
    }
}

/// The anomaly of a case that a search found illegal.
pub(crate) fn from_refutation<M: Model>(
    model: &M,
    history: &History,
    keyed: bool,
    case: &Case<M::Op>,
    refutation: &Refutation<M::State>,
    name: &str,
) -> Anomaly {
    let speaker = Speaker { model, history, keyed, case };
    let mut edges = if case.kept.len() <= EDGES_MAX_CALLS { known(&speaker) } else { Vec::new() };
    let mut sentences = vec![match case.begin {
        Begin::Initially => format!("Initially {}.", model.describe_state(&model.init())),
        Begin::Anyhow(_) => "Whatever happened before, and whatever the state was then:".to_owned(),
    }];
    for edge in &edges {
        let at = |position| (0..case.kept.len()).find(|at| speaker.position(*at) == position);
        if let (Some(from), Some(to)) = (at(edge.from), at(edge.to)) {
            sentences.push(format!(
                "Then {} comes before {}, because {}.",
                Label(from),
                Label(to),
                edge.because
            ));
        }
    }
    for DeadEnd { order, state, stuck, whatever_else, nor_after } in &refutation.dead_ends {
        let why = format!("{}, so {} cannot happen", model.describe_state(state), Label(*stuck));
        if let Some(last) = order.last() {
            edges.push(speaker.edge(*last, *stuck, EdgeKind::DeadEnd, why.clone()));
        }
        let order: Vec<String> = order.iter().map(|at| Label(*at).to_string()).collect();
        let after = match &order[..] {
            [] => "Before anything else".to_owned(),
            [first, .., last] if order.len() > ORDERED_MAX => {
                format!("After {first}, … {last} ({} calls in all),", order.len())
            }
            order => format!("After {},", order.join(", ")),
        };
        let whatever = match &nor_after[..] {
            // What other calls there are leads nowhere near.
            _ if case.kept.len() == 1 && case.begin == Begin::Initially => {
                ", and no call that had been invoked by then leads to what it needs".to_owned()
            }
            _ if *whatever_else => ", whatever else happens".to_owned(),
            [] => String::new(),
            others => {
                let others: Vec<String> = others.iter().map(|&at| Label(at).to_string()).collect();
                format!(", nor right after {}", others.join(" or "))
            }
        };
        sentences.push(format!("{after} {why}{whatever}."));
    }
    match refutation.count - refutation.dead_ends.len() {
        0 => {}
        more => sentences.push(format!("All other orders end like that: there are {more} more.")),
    }
    let deed = speaker.deed(refutation.stuck);
    sentences.push(format!("So there is no legal order, and yet {deed}: a contradiction."));
    let alone = match case.parts.is_empty() {
        true => String::new(),
        false => format!(" about {} alone", speaker.parts()),
    };
    let headline = speaker.headline(refutation.stuck);
    let summary = match case.kept.len() {
        1 => format!("{headline}, which cannot be"),
        count => format!("{headline}, which no order of {count} calls{alone} allows"),
    };
    speaker.anomaly(name, summary, sentences, edges)
}

/// Who made whom possible, and who had returned before whom was invoked, without what follows from the rest.
fn known<M: Model>(speaker: &Speaker<'_, M>) -> Vec<Edge> {
    let kept = &speaker.case.kept;
    let enabled = enabled(speaker.model, speaker.case);
    let before = |a: usize, b: usize| kept[a].ret < kept[b].inv;
    let mut edges = Vec::new();
    for to in 0..kept.len() {
        for from in 0..kept.len() {
            let implied = || (0..kept.len()).any(|mid| before(from, mid) && before(mid, to));
            if enabled.contains(&(from, to)) {
                let because = format!("{} is possible only after {}", Label(to), Label(from));
                edges.push(speaker.edge(from, to, EdgeKind::WriteRead, because));
            } else if before(from, to) && !implied() {
                let because =
                    format!("{} had returned before {} was invoked", Label(from), Label(to));
                edges.push(speaker.edge(from, to, EdgeKind::RealTime, because));
            }
        }
    }
    edges
}

/// The anomaly of a register's case that the zone algorithm found, with its argument.
pub(crate) fn from_proof(
    model: &Register,
    scope: Scope<'_>,
    case: &Case<RegisterOp>,
    register: &Compact,
    proof: &Proof,
) -> Anomaly {
    let Scope { history, keyed, .. } = scope;
    let speaker = Speaker { model, history, keyed, case };
    let at = |index: u32| {
        let call = register.calls[index as usize].index(history);
        case.kept.iter().position(|kept| kept.call == call).unwrap_or(0)
    };
    let label = |index: u32| Label(at(index)).to_string();
    let value = |id: u32| value_text(model, register, case, id);
    let mut sentences = Vec::new();
    let mut edges = Vec::new();
    for (at, kept) in case.kept.iter().enumerate() {
        let seen = case.kept.iter().enumerate().find(|(other, by)| {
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
            EdgeKind::WriteRead => format!("{to} saw what {from}, and nobody else, wrote"),
            EdgeKind::ReadWrite => reason_to_precede(&proof.conclusion, &from, &to, &value),
            _ => "of their values".to_owned(),
        };
        sentences.push(format!("Then {from} comes before {to}, because {because}."));
        edges.push(speaker.edge(at(step.from), at(step.to), step.kind, because));
    }
    let deed = |index: u32| speaker.deed(at(index));
    let (summary, end) = match proof.conclusion {
        Conclusion::Unwritten { observer, value: v } => {
            let tried = failed_writer(scope, model, case, at(observer));
            let what = match &case.kept[at(observer)].op {
                RegisterOp::Read(_) => ", which nobody wrote".to_owned(),
                _ => format!(", but nobody wrote {}", value(v)),
            };
            (
                format!("{}{what}", deed(observer)),
                format!(
                    "No call that can have happened wrote {}{tried}, and the value was {} in the \
                     beginning: a contradiction.",
                    value(v),
                    value(0)
                ),
            )
        }
        Conclusion::Unbegun { observer, value: v } => (
            format!("{} before anybody wrote {}", deed(observer), value(v)),
            format!(
                "Nobody had begun to write {} when {} returned, and the value was {} in the \
                 beginning: a contradiction.",
                value(v),
                label(observer),
                value(0)
            ),
        ),
        Conclusion::Future { observer, writer } => (
            format!("{} before {}", deed(observer), deed(writer)),
            "Each comes before the other: a contradiction.".to_owned(),
        ),
        Conclusion::Fork { first, second, value: v } => (
            format!("{} and {}, but it was {} only once", deed(first), deed(second), value(v)),
            format!(
                "The value was {} only once, and two calls replaced it: a contradiction.",
                value(v)
            ),
        ),
        Conclusion::Cycle => (
            "each of a ring of cas needs the value of the one before".to_owned(),
            "None of them can come first: a contradiction.".to_owned(),
        ),
        Conclusion::Backwards { earlier, after, .. } => (
            format!("{} after the value had become {}", deed(earlier), value(after)),
            "Each comes before the other: a contradiction.".to_owned(),
        ),
        Conclusion::Again { call, other, .. } => (
            format!("{} after the value had become {}", deed(call), value(other)),
            "Each comes before the other: a contradiction.".to_owned(),
        ),
    };
    if let Conclusion::Unwritten { observer, .. }
    | Conclusion::Unbegun { observer, .. }
    | Conclusion::Future { observer, .. } = proof.conclusion
    {
        sentences.extend(another_beginning(scope, model, &case.kept[at(observer)]));
    }
    sentences.push(end);
    speaker.anomaly(proof.name, summary, sentences, edges)
}

/// Why a call that saw or left a value comes before the one that replaced it.
fn reason_to_precede(
    conclusion: &Conclusion,
    from_label: &str,
    to_label: &str,
    value: &dyn Fn(u32) -> String,
) -> String {
    match *conclusion {
        Conclusion::Again { value: 0, other, .. } => format!(
            "the value was {initial} only before it was {other}, as nobody wrote {initial}, so {from_label}, \
             which saw {initial}, precedes what replaced it",
            initial = value(0),
            other = value(other),
        ),
        Conclusion::Again { value: v, other, .. } => format!(
            "{v} was current before {other} and, written only once, never again after it, so \
             {from_label}, which saw {v}, precedes what replaced it",
            v = value(v),
            other = value(other),
        ),
        Conclusion::Fork { value: v, .. } => {
            format!("{to_label} replaced {}, which {from_label} still saw", value(v))
        }
        _ => format!("{to_label} replaced the value that {from_label} saw or wrote"),
    }
}

/// The text of a register's value, from a call of the case that has it.
fn value_text(model: &Register, register: &Compact, case: &Case<RegisterOp>, id: u32) -> String {
    if id == 0 {
        return model.init().unwrap_or_default().to_string();
    }
    for kept in &case.kept {
        let Some(call) = register.calls.iter().find(|call| call.inv == kept.inv) else {
            continue;
        };
        match &kept.op {
            RegisterOp::Read(v) | RegisterOp::Miss(v) if call.a == id => return v.to_string(),
            RegisterOp::Write(v) if call.product() == Some(id) => return v.to_string(),
            RegisterOp::Cas(from, _) if call.a == id => return from.to_string(),
            RegisterOp::Cas(_, to) if call.b() == id => return to.to_string(),
            _ => {}
        }
    }
    "that value".into()
}

/// Advice, where a number was seen before anything can have been written.
fn another_beginning(
    Scope { history, calls, .. }: Scope<'_>,
    model: &Register,
    observer: &Kept<RegisterOp>,
) -> Option<String> {
    let (RegisterOp::Read(seen) | RegisterOp::Cas(seen, _)) = &observer.op else { return None };
    let seen = seen.as_int().and_then(|seen| u32::try_from(seen).ok())?;
    let all = calls.iter().map(|&call| history.calls()[call as usize]);
    let mut others = all.take_while(|call| call.invoke < observer.ret);
    let is_first =
        others.all(|call| call.invoke + 1 == observer.inv || history.op(call.invoke).f() == "read");
    is_first.then(|| format!("If it began with {seen}, the model is {}:{seen}.", model.name()))
}

/// A remark on a call that failed to write what was seen.
fn failed_writer(
    Scope { history, keyed, calls, .. }: Scope<'_>,
    model: &Register,
    case: &Case<RegisterOp>,
    observer: usize,
) -> String {
    let (RegisterOp::Read(seen) | RegisterOp::Cas(seen, _)) = &case.kept[observer].op else {
        return String::new();
    };
    for call in calls.iter().map(|&call| history.calls()[call as usize]) {
        if call.outcome() != deposed_history::Outcome::Fail {
            continue;
        }
        // As if it had been indeterminate: what it would have written.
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
