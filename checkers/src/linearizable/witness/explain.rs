//! Turns a verified witness into an [`Anomaly`] with a step-by-step explanation.

use deposed_history::{Call, Outcome, Position};

use super::dependencies::dependencies;
use super::{Label, Start, Witness};
use crate::linearizable::object::Scope;
use crate::linearizable::reductions::Reductions;
use crate::linearizable::verify::{DeadEnd, Refutation};
use crate::{Anomaly, AnomalyKind, Edge, EdgeKind};

/// The largest witness whose ordering edges are listed.
const EDGES_MAX_OPS: usize = 24;

/// The maximum number of operations introduced individually.
const INTRODUCED_MAX: usize = 60;

/// The most steps of an argument that are printed.
const STEPS_MAX: usize = 60;

/// The longest order that is printed in full.
const ORDERED_MAX: usize = 12;

/// The explanation of a witness, built sentence by sentence.
pub(crate) struct Explanation<'a, M: Reductions> {
    model: &'a M,
    scope: Scope<'a>,
    witness: &'a Witness<M::Op>,
    sentences: Vec<String>,
    edges: Vec<Edge>,
}

impl<'a, M: Reductions> Explanation<'a, M> {
    /// Starts an explanation that introduces the operations of `witness`.
    pub(crate) fn new(model: &'a M, scope: Scope<'a>, witness: &'a Witness<M::Op>) -> Self {
        let empty = Self { model, scope, witness, sentences: Vec::new(), edges: Vec::new() };
        Self { sentences: empty.introductions(), ..empty }
    }

    fn call(&self, op: Label) -> Call {
        self.witness.ops[op].call.call(self.scope.history)
    }

    /// The number by which the reader finds an event in the history file.
    fn index(&self, position: Position) -> u64 {
        self.scope.history.op(position).index()
    }

    /// The operation as recorded in the history, even if the witness has relaxed it.
    fn recorded(&self, op: Label) -> M::Op {
        let kept = &self.witness.ops[op];
        let parsed = self.model.parse(&self.scope.view(kept.call));
        parsed.ok().flatten().unwrap_or_else(|| kept.op.clone())
    }

    /// Describes an operation, for example `process 3 read 5`.
    pub(crate) fn describe(&self, op: Label) -> String {
        let process = self.scope.view(self.witness.ops[op].call).process();
        format!("process {process} {}", self.model.describe(&self.recorded(op)))
    }

    fn introduction(&self, op: Label) -> String {
        let call = self.call(op);
        let kept = &self.witness.ops[op];
        let action = self.describe(op);
        let completion = call.completion().filter(|_| call.outcome() != Outcome::Info);
        let is_relaxed = self.recorded(op) != kept.op;
        let weakened = match (is_relaxed, completion.is_some() && kept.is_optional()) {
            (false, false) => "",
            (true, false) => "; its precondition is irrelevant",
            (false, true) => "; its return time is irrelevant",
            (true, true) => "; its precondition and return time are irrelevant",
        };
        let first = self.index(call.invocation());
        match completion.map(|completion| self.index(completion)) {
            Some(last) => format!("Let {op} = {action} (ops {first} to {last}{weakened})."),
            None => format!("Let {op} = {action} (op {first}; indeterminate{weakened})."),
        }
    }

    /// Introduces every operation, or only the first and last ones of a large witness.
    fn introductions(&self) -> Vec<String> {
        let count = self.witness.ops.len();
        let introduce = |index| self.introduction(Label::new(index));
        if count <= INTRODUCED_MAX {
            return (0..count).map(introduce).collect();
        }
        let skipped = INTRODUCED_MAX / 2..count - INTRODUCED_MAX / 2;
        let first = Label::new(skipped.start);
        let last = Label::new(skipped.end - 1);
        let between = format!(
            "Let {first} to {last} be the {} operations of the witness between them (ops {} to {}).",
            skipped.len(),
            self.index(self.call(first).invocation()),
            self.index(self.call(last).invocation())
        );
        let before = 0..skipped.start;
        let after = skipped.end..count;
        before.map(introduce).chain([between]).chain(after.map(introduce)).collect()
    }

    pub(crate) fn say(&mut self, sentence: String) {
        self.sentences.push(sentence);
    }

    /// States that `from` comes before `to`, as a sentence and as an edge.
    pub(crate) fn order(&mut self, from: Label, to: Label, kind: EdgeKind, because: String) {
        self.say(format!("Then {from} comes before {to}, because {because}."));
        self.edge(from, to, kind, because);
    }

    fn edge(&mut self, from: Label, to: Label, kind: EdgeKind, because: String) {
        let [from, to] = [from, to].map(|op| self.call(op).invocation());
        self.edges.push(Edge { from, to, kind, because });
    }

    pub(crate) fn finish(mut self, kind: AnomalyKind, summary: String) -> Anomaly {
        let first_step = self.witness.ops.len().min(INTRODUCED_MAX + 1);
        if self.sentences.len() > first_step + STEPS_MAX + 1 {
            let skipped = first_step + STEPS_MAX / 2..self.sentences.len() - STEPS_MAX / 2;
            let note = format!("{} further steps are left out here.", skipped.len());
            self.sentences.splice(skipped, [note]);
        }
        let witness = self.witness.ops.indices().map(|op| self.call(op).invocation()).collect();
        Anomaly { kind, key: None, summary, sentences: self.sentences, witness, edges: self.edges }
    }

    /// States the write-read dependencies and the transitively reduced real-time order.
    fn order_all(&mut self) {
        let ops = &self.witness.ops;
        let dependencies = dependencies(self.model, self.witness);
        let precedes = |one: Label, other: Label| ops[one].returned < ops[other].invoked;
        for (from, to) in ops.indices().flat_map(|to| ops.indices().map(move |from| (from, to))) {
            let is_between = |op: Label| precedes(from, op) && precedes(op, to);
            if dependencies.contains(&(from, to)) {
                let because = format!("{to} is possible only after {from}");
                self.order(from, to, EdgeKind::WriteRead, because);
            } else if precedes(from, to) && !ops.indices().any(is_between) {
                let because = format!("{from} had returned before {to} was invoked");
                self.order(from, to, EdgeKind::RealTime, because);
            }
        }
    }

    fn dead_end(&mut self, dead_end: &DeadEnd<M::State>) {
        let DeadEnd { order, state, stuck, is_ruled_out, alternatives } = dead_end;
        let list = |ops: &[Label], separator| {
            ops.iter().map(Label::to_string).collect::<Vec<_>>().join(separator)
        };
        let why = format!("{}, so {stuck} cannot happen", self.model.describe_state(state));
        let after = match &order[..] {
            [] => "Before anything else".to_owned(),
            [first, .., last] if order.len() > ORDERED_MAX => {
                format!("After {first}, … {last} ({} operations in all),", order.len())
            }
            order => format!("After {},", list(order, ", ")),
        };
        let nor_later = match &alternatives[..] {
            // The verifier showed that all other operations are irrelevant.
            _ if self.witness.ops.len() == 1 && self.witness.start == Start::Initial => {
                ", and no operation invoked by then produces the state it requires".to_owned()
            }
            _ if *is_ruled_out => ", whatever else happens".to_owned(),
            [] => String::new(),
            others => format!("; it is also impossible directly after {}", list(others, " or ")),
        };
        self.say(format!("{after} {why}{nor_later}."));
        if let Some(&last) = order.last() {
            self.edge(last, *stuck, EdgeKind::DeadEnd, why);
        }
    }
}

/// Explains a witness by the dead ends that the verifier found.
pub(crate) fn explain_dead_ends<M: Reductions>(
    model: &M,
    scope: Scope<'_>,
    witness: &Witness<M::Op>,
    refutation: &Refutation<M::State>,
    kind: AnomalyKind,
) -> Anomaly {
    let mut explanation = Explanation::new(model, scope, witness);
    explanation.say(match witness.start {
        Start::Initial => format!("Initially {}.", model.describe_state(&model.init())),
        Start::Unknown(_) => "Starting from any state:".to_owned(),
    });
    if witness.ops.len() <= EDGES_MAX_OPS {
        explanation.order_all();
    }
    refutation.dead_ends.iter().for_each(|dead_end| explanation.dead_end(dead_end));
    if let more @ 1.. = refutation.count - refutation.dead_ends.len() {
        explanation.say(format!("The other {more} orders fail similarly."));
    }
    let action = explanation.describe(refutation.stuck);
    explanation.say(format!("So there is no legal order, and yet {action}: a contradiction."));
    let summary = match witness.ops.len() {
        1 => format!("{action}, which is impossible"),
        count => format!("{action}, which no order of {count} operations allows"),
    };
    explanation.finish(kind, summary)
}
