//! Turns a verified witness into an [`Anomaly`] with a step-by-step explanation.

use std::fmt;

use deposed_history::History;

use super::dependencies::dependencies;
use crate::linearizable::NEVER;
use crate::linearizable::model::CallView;
use crate::linearizable::reductions::Reductions;
use crate::linearizable::subhistory::{Start, Subhistory, interval, project_op};
use crate::linearizable::verify::{DeadEnd, Refutation};
use crate::{Anomaly, Edge, EdgeKind};

/// The largest witness whose ordering edges are listed.
const EDGES_MAX_OPS: usize = 24;

/// The maximum number of operations introduced individually.
const INTRODUCED_MAX: usize = 60;

/// The longest order that is printed in full.
const ORDERED_MAX: usize = 12;

/// The maximum length in bytes of an operation's description in a summary.
const HEADLINE_MAX: usize = 60;

/// Displays a witness index as `T1`, `T2`, and so on.
pub(crate) struct Label(pub(crate) usize);

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}", self.0 + 1)
    }
}

/// Describes the operations of a witness.
pub(crate) struct Explainer<'a, M: Reductions> {
    pub(crate) model: &'a M,
    pub(crate) history: &'a History,
    pub(crate) keyed: bool,
    pub(crate) subhistory: &'a Subhistory<M::Op>,
}

impl<M: Reductions> Explainer<'_, M> {
    fn view(&self, at: usize) -> CallView<'_> {
        let call = self.history.calls()[self.subhistory.kept[at].call as usize];
        CallView::new(self.history, call, self.keyed)
    }

    /// Describes an operation, for example `process 3 read 5`.
    pub(crate) fn describe(&self, at: usize) -> String {
        let op = self.original(at);
        let action = self.model.describe(op.as_ref().unwrap_or(&self.subhistory.kept[at].op));
        format!("process {} {action}", self.view(at).process())
    }

    /// Like [`Self::describe`], but without projection if the result is short enough.
    fn headline(&self, at: usize) -> String {
        let whole =
            self.model.parse(&self.view(at)).ok().flatten().map(|op| self.model.describe(&op));
        match whole.filter(|whole| whole.len() <= HEADLINE_MAX) {
            Some(whole) => format!("process {} {whole}", self.view(at).process()),
            None => self.describe(at),
        }
    }

    /// The operation as recorded in the history: projected, but not relaxed.
    fn original(&self, at: usize) -> Option<M::Op> {
        let op = self.model.parse(&self.view(at)).ok().flatten()?;
        project_op(self.model, op, &self.subhistory.parts)
    }

    fn introduction(&self, at: usize) -> String {
        let call = self.history.calls()[self.subhistory.kept[at].call as usize];
        let begin = self.history.op(call.invoke).index();
        let (label, action) = (Label(at), self.describe(at));
        let kept = &self.subhistory.kept[at];
        let returned = interval(call).1 != NEVER;
        let is_relaxed = self.original(at).is_some_and(|op| op != kept.op);
        let unneeded = match (is_relaxed, returned && kept.is_optional()) {
            (false, false) => "",
            (true, false) => "; its precondition is irrelevant",
            (false, true) => "; its return time is irrelevant",
            (true, true) => "; its precondition and return time are irrelevant",
        };
        match call.complete().map(|position| self.history.op(position).index()) {
            Some(end) if returned => {
                format!("Let {label} = {action} (ops {begin} to {end}{unneeded}).")
            }
            _ => {
                format!("Let {label} = {action} (op {begin}; indeterminate{unneeded}).")
            }
        }
    }

    /// Introduces every operation, or only the first and last ones of a large witness.
    fn introductions(&self) -> Vec<String> {
        let count = self.subhistory.kept.len();
        let introduce = |at| self.introduction(at);
        if count <= INTRODUCED_MAX {
            return (0..count).map(introduce).collect();
        }
        let (from, to) = (INTRODUCED_MAX / 2, count - INTRODUCED_MAX / 2);
        let index = |at| self.history.op(self.position(at)).index();
        let between = format!(
            "Let {} to {} be the {} operations of the witness between them (ops {} to {}).",
            Label(from),
            Label(to - 1),
            to - from,
            index(from),
            index(to - 1)
        );
        (0..from).map(introduce).chain([between]).chain((to..count).map(introduce)).collect()
    }

    /// Lists the parts that the witness is projected onto.
    fn parts(&self) -> String {
        let parts: Vec<String> = self.subhistory.parts.iter().map(ToString::to_string).collect();
        parts.join(" and ")
    }

    fn position(&self, at: usize) -> u32 {
        self.history.calls()[self.subhistory.kept[at].call as usize].invoke
    }

    pub(crate) fn edge(&self, from: usize, to: usize, kind: EdgeKind, because: String) -> Edge {
        Edge { from: self.position(from), to: self.position(to), kind, because }
    }

    pub(crate) fn anomaly(
        &self,
        name: &str,
        summary: String,
        sentences: Vec<String>,
        edges: Vec<Edge>,
    ) -> Anomaly {
        let witness = (0..self.subhistory.kept.len()).map(|at| self.position(at)).collect();
        let mut all = Vec::new();
        if !self.subhistory.parts.is_empty() {
            let are = if self.subhistory.parts.len() == 1 { "is" } else { "are" };
            all.push(format!(
                "Only {} {are} considered; everything else is omitted.",
                self.parts()
            ));
        }
        all.extend(self.introductions());
        all.extend(sentences);
        Anomaly { kind: name.into(), key: None, summary, sentences: all, witness, edges }
    }
}

/// Explains a witness by the dead ends that the verifier found.
pub(crate) fn from_refutation<M: Reductions>(
    model: &M,
    history: &History,
    keyed: bool,
    subhistory: &Subhistory<M::Op>,
    refutation: &Refutation<M::State>,
    name: &str,
) -> Anomaly {
    let explainer = Explainer { model, history, keyed, subhistory };
    let mut edges = if subhistory.kept.len() <= EDGES_MAX_OPS {
        ordering_edges(&explainer)
    } else {
        Vec::new()
    };
    let mut sentences = vec![match subhistory.begin {
        Start::Initial => format!("Initially {}.", model.describe_state(&model.init())),
        Start::Unknown(_) => "Starting from any state:".to_owned(),
    }];
    for edge in &edges {
        let at =
            |position| (0..subhistory.kept.len()).find(|at| explainer.position(*at) == position);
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
            edges.push(explainer.edge(*last, *stuck, EdgeKind::DeadEnd, why.clone()));
        }
        let order: Vec<String> = order.iter().map(|at| Label(*at).to_string()).collect();
        let after = match &order[..] {
            [] => "Before anything else".to_owned(),
            [first, .., last] if order.len() > ORDERED_MAX => {
                format!("After {first}, … {last} ({} operations in all),", order.len())
            }
            order => format!("After {},", order.join(", ")),
        };
        let whatever = match &nor_after[..] {
            // The verifier showed that all other operations are irrelevant.
            _ if subhistory.kept.len() == 1 && subhistory.begin == Start::Initial => {
                ", and no operation invoked by then produces the state it requires".to_owned()
            }
            _ if *whatever_else => ", whatever else happens".to_owned(),
            [] => String::new(),
            others => {
                let others: Vec<String> = others.iter().map(|&at| Label(at).to_string()).collect();
                format!("; it is also impossible directly after {}", others.join(" or "))
            }
        };
        sentences.push(format!("{after} {why}{whatever}."));
    }
    match refutation.count - refutation.dead_ends.len() {
        0 => {}
        more => sentences.push(format!("The other {more} orders fail similarly.")),
    }
    let action = explainer.describe(refutation.stuck);
    sentences.push(format!("So there is no legal order, and yet {action}: a contradiction."));
    let alone = match subhistory.parts.is_empty() {
        true => String::new(),
        false => format!(" on {}", explainer.parts()),
    };
    let headline = explainer.headline(refutation.stuck);
    let summary = match subhistory.kept.len() {
        1 => format!("{headline}, which is impossible"),
        count => format!("{headline}, which no order of {count} operations{alone} allows"),
    };
    explainer.anomaly(name, summary, sentences, edges)
}

/// The write-read edges and the transitively reduced real-time edges of a witness.
fn ordering_edges<M: Reductions>(explainer: &Explainer<'_, M>) -> Vec<Edge> {
    let kept = &explainer.subhistory.kept;
    let dependencies = dependencies(explainer.model, explainer.subhistory);
    let before = |a: usize, b: usize| kept[a].ret < kept[b].inv;
    let mut edges = Vec::new();
    for to in 0..kept.len() {
        for from in 0..kept.len() {
            let implied = || (0..kept.len()).any(|mid| before(from, mid) && before(mid, to));
            if dependencies.contains(&(from, to)) {
                let because = format!("{} is possible only after {}", Label(to), Label(from));
                edges.push(explainer.edge(from, to, EdgeKind::WriteRead, because));
            } else if before(from, to) && !implied() {
                let because =
                    format!("{} had returned before {} was invoked", Label(from), Label(to));
                edges.push(explainer.edge(from, to, EdgeKind::RealTime, because));
            }
        }
    }
    edges
}
