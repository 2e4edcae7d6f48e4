//! Builds a small witness and an ordering argument from a cycle of the precedence graph.
//!
//! The argument is a list of steps "A comes before B" that form a cycle. For
//! `write 1; write 2; read 1`, the first step justifies the order of the values:
//!
//! 1. `write 1` comes before `write 2`, in real time;
//! 2. `write 2` comes before `read 1`, in real time;
//! 3. `read 1` comes before `write 2`, which replaced the 1 for good.
//!
//! The witness holds the operations of the steps, the writer of each value that they observe, and
//! for each optional writer an observer that shows it took effect.

use std::collections::BTreeMap;
use std::iter::successors;

use index_vec::IndexVec;

use super::clusters::Clusters;
use super::operation::{Action, OpId, RegisterHistory, ValueId};
use super::precedence::Violation;
use crate::graph::{Edge, Graph, Path, Relation, Relations, has_cycle};
use crate::linearizable::time::Time;
use crate::{AnomalyKind, EdgeKind};

/// A proof of non-linearizability.
#[derive(Debug)]
pub(crate) struct Proof {
    pub(super) kind: AnomalyKind,
    /// The witness. A cas whose precondition is irrelevant appears as a write.
    pub(crate) ops: BTreeMap<OpId, Action>,
    /// Ordering constraints that cannot all hold.
    pub(super) steps: Vec<Step>,
    pub(super) conclusion: Conclusion,
    /// The end time of the witness.
    pub(super) until: Time,
}

/// `from` comes before `to`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) from: OpId,
    pub(super) to: OpId,
    pub(super) kind: EdgeKind,
}

/// The contradiction that ends a proof.
#[derive(Debug, Clone, Copy)]
pub(super) enum Conclusion {
    /// The observed value was never written.
    Unwritten { observer: OpId, value: ValueId },
    /// No write of the observed value was invoked before the observer returned.
    NotYetWritten { observer: OpId, value: ValueId },
    /// The observer returned before the value's only writer was invoked.
    Future { observer: OpId, writer: OpId },
    /// Two cas operations replaced a value that was written only once.
    Fork { first: OpId, second: OpId, value: ValueId },
    /// The cas `failed` found another value than `value`, which was there at `before` and still at `after`.
    Unchanged { before: Option<OpId>, failed: OpId, after: OpId, value: ValueId },
    /// The cas operations depend on each other in a cycle.
    Cycle,
    /// `op` saw or wrote a value although `newer`, a later one of its chain, had been seen.
    Backwards { op: OpId, newer: ValueId },
    /// `value` was current before `newer` and again at `op`, but was written only once.
    Reappeared { op: OpId, value: ValueId, newer: ValueId },
}

/// Proves a violation that was found in `register`. Returns `None` if the argument
/// is incomplete.
pub(crate) fn prove(register: &RegisterHistory, violation: Violation) -> Option<Proof> {
    if let Violation::NotYetWritten { observer } = violation {
        return prove_not_yet_written(register, observer);
    }
    let clusters = Clusters::new(register)?;
    let mut prover = Prover { register, clusters, kept: BTreeMap::new(), steps: Vec::new() };
    let (kind, conclusion) = prover.argue(violation)?;
    prover.complete_witness();
    let Prover { kept, steps, .. } = prover;
    // Ordering constraints prove a violation only if they form a cycle.
    let is_sound = steps.is_empty() || has_cycle(steps.iter().map(|step| (step.from, step.to)));
    is_sound.then_some(Proof { kind, ops: kept, steps, conclusion, until: Time::NEVER })
}

/// Proves a violation of lemma R6, whose witness is the observer alone.
fn prove_not_yet_written(register: &RegisterHistory, observer: OpId) -> Option<Proof> {
    let op = register.ops[observer];
    let value = op.action.observed()?;
    let (kind, conclusion) = match register.ops.iter().any(|op| op.action.written() == Some(value))
    {
        true => (AnomalyKind::FutureRead, Conclusion::NotYetWritten { observer, value }),
        false => (AnomalyKind::ReadOfUnwrittenValue, Conclusion::Unwritten { observer, value }),
    };
    let ops = [(observer, op.action)].into();
    Some(Proof { kind, ops, steps: Vec::new(), conclusion, until: op.returned })
}

struct Prover<'a> {
    register: &'a RegisterHistory,
    clusters: Clusters,
    /// The witness so far.
    kept: BTreeMap<OpId, Action>,
    steps: Vec<Step>,
}

/// An operation of a chain.
#[derive(Debug, Clone, Copy)]
struct Member {
    /// `None` for the implicit write of the initial value.
    op: Option<OpId>,
    /// The number of values before the operation's own in the chain.
    depth: usize,
    invoked: Time,
    returned: Time,
}

impl Prover<'_> {
    /// Adds the steps and operations that show `violation`.
    fn argue(&mut self, violation: Violation) -> Option<(AnomalyKind, Conclusion)> {
        match violation {
            Violation::Unwritten { observer } | Violation::NotYetWritten { observer } => {
                self.keep(observer);
                let value = self.action(observer).observed()?;
                Some((AnomalyKind::ReadOfUnwrittenValue, Conclusion::Unwritten { observer, value }))
            }
            Violation::Fork { first, second } => {
                let value = self.action(first).observed()?;
                self.keep(first);
                self.keep(second);
                if let Some(writer) = self.clusters[value].writer {
                    self.keep_as_write(writer);
                    self.step(writer, first, EdgeKind::WriteRead);
                    self.step(writer, second, EdgeKind::WriteRead);
                }
                self.step(first, second, EdgeKind::ReadWrite);
                self.step(second, first, EdgeKind::ReadWrite);
                Some((AnomalyKind::LostUpdate, Conclusion::Fork { first, second, value }))
            }
            Violation::Unchanged { before, failed, after } => {
                let value = self.action(after).observed()?;
                if let Some(before) = before {
                    self.keep_as_write(before);
                    self.step(before, failed, EdgeKind::RealTime);
                }
                self.keep(failed);
                self.keep(after);
                self.step(failed, after, EdgeKind::RealTime);
                self.step(after, failed, EdgeKind::ReadWrite);
                let conclusion = Conclusion::Unchanged { before, failed, after, value };
                Some((AnomalyKind::NotLinearizable, conclusion))
            }
            Violation::Cycle(graph) => {
                match graph.short_cycle(Relations::DATA.with(Relation::Order)) {
                    Some(cycle) => self.argue_cycle(cycle),
                    None => self.argue_guessed_cycle(&graph),
                }
            }
        }
    }

    /// Takes the edges of a cycle as the steps, and names the anomaly after them.
    fn argue_cycle(&mut self, mut cycle: Path) -> Option<(AnomalyKind, Conclusion)> {
        let is_real_time = |at: &usize| cycle[*at].relation == Relation::Order;
        let leads_to_read = |at: &usize| self.action(cycle[*at].to.into()).is_read();
        let real_time = (0..cycle.len()).filter(is_real_time).max_by_key(leads_to_read);
        cycle.rotate_left(real_time.map_or(0, |at| at + 1));
        for &Edge { from, to, relation } in &cycle {
            let from = OpId::from(from);
            let to = OpId::from(to);
            self.keep_as_write(from);
            if relation == Relation::Order {
                self.step(from, to, EdgeKind::RealTime);
                continue;
            }
            self.keep(to);
            if relation == Relation::Wr {
                self.step(from, to, EdgeKind::WriteRead);
                continue;
            }
            if let Some(writer) = self.clusters[self.action(from).observed()?].writer {
                self.step(writer, from, EdgeKind::WriteRead);
            }
            self.step(from, to, EdgeKind::ReadWrite);
        }
        let (later, earlier) = cycle.last().map(|last| (last.from.into(), last.to.into()))?;
        let backwards =
            Conclusion::Backwards { op: earlier, newer: self.action(later).resulting()? };
        Some(if real_time.is_none() {
            (AnomalyKind::FutureRead, Conclusion::Cycle)
        } else if self.action(earlier).is_read() {
            (AnomalyKind::StaleRead, backwards)
        } else if cycle.len() == 2 {
            (AnomalyKind::FutureRead, Conclusion::Future { observer: later, writer: earlier })
        } else {
            (AnomalyKind::FutureRead, backwards)
        })
    }

    /// Argues from a cycle that needs the order between chains. Only real time can lead back in that
    /// order, and the two chains of such an edge must each precede the other (R4).
    fn argue_guessed_cycle(&mut self, graph: &Graph) -> Option<(AnomalyKind, Conclusion)> {
        let head = |op: OpId| {
            let replaced = |&value: &ValueId| self.action(self.clusters[value].writer?).observed();
            successors(self.action(op).resulting(), replaced).last()
        };
        let mut cycle = graph.short_cycle(Relations::ALL)?;
        cycle.retain(|edge| edge.relation == Relation::Order);
        let mut chains =
            cycle.iter().filter_map(|edge| head(edge.to.into()).zip(head(edge.from.into())));
        let (one, other) =
            chains.find(|&(to, from)| self.clusters.moment(to) < self.clusters.moment(from))?;
        self.argue_overlap(one, other)
    }

    /// Shows that each of two chains must precede the other (R4). An *outer* chain has a member
    /// `before` that precedes the member `entered` of the *inner* chain in real time, and a member
    /// `after` that follows the inner chain's `left`. The inner two are the same if possible.
    fn argue_overlap(&mut self, one: ValueId, other: ValueId) -> Option<(AnomalyKind, Conclusion)> {
        let mut outer = self.members(one);
        let mut inner = self.members(other);
        let mut outer_head = one;
        let mut inner_head = other;
        if enclosed(&outer, &inner).is_none() && enclosed(&inner, &outer).is_some() {
            (outer, inner, outer_head, inner_head) = (inner, outer, other, one);
        }
        let real = || inner.iter().copied().filter(|member| member.op.is_some());
        let (entered, left) = match enclosed(&outer, &inner) {
            Some(member) => (member, member),
            None => (
                real().max_by_key(|operation| operation.invoked)?,
                real().min_by_key(|operation| operation.returned)?,
            ),
        };
        let (before, after) = surrounding(&outer, entered.invoked, left.returned)?;
        self.keep_stretch(outer_head, before, after);
        let replacer = self.keep_stretch(inner_head, entered, left);

        let before = before.op;
        let entered = entered.op?;
        let left = left.op?;
        let after = after.op?;
        if let Some(before) = before {
            self.step(before, entered, EdgeKind::RealTime);
        }
        if let Some(replacer) = replacer {
            self.step(replacer, left, EdgeKind::WriteRead);
            if entered != left {
                self.step(replacer, entered, EdgeKind::WriteRead);
            }
        }
        self.step(left, after, EdgeKind::RealTime);
        self.step(after, replacer.unwrap_or(left), EdgeKind::ReadWrite);

        // If the proof relies on a read, that read may be stale and the cas correct.
        let has_read =
            before.into_iter().chain([entered, left]).any(|op| self.action(op).is_read());
        let (kind, value) = match self.action(after) {
            Action::Read(value) => (AnomalyKind::StaleRead, value),
            Action::Cas { from, .. } if !has_read => (AnomalyKind::LostUpdate, from),
            Action::Cas { from: value, .. } | Action::Write(value) | Action::FailedCas(value) => {
                (AnomalyKind::NotLinearizable, value)
            }
        };
        let newer = self.action(left).resulting()?;
        Some((kind, Conclusion::Reappeared { op: after, value, newer }))
    }

    /// The operations of the chain that starts with the value `head`.
    fn members(&self, head: ValueId) -> Vec<Member> {
        let depths: BTreeMap<ValueId, usize> = self.clusters.chain(head).zip(0..).collect();
        let initial = Member { op: None, depth: 0, invoked: Time::START, returned: Time::START };
        let members = self.clusters.members(self.register).filter_map(|(id, op, value)| {
            let depth = *depths.get(&value)?;
            Some(Member { op: Some(id), depth, invoked: op.invoked, returned: op.returned })
        });
        (head == ValueId::INITIAL).then_some(initial).into_iter().chain(members).collect()
    }

    /// Keeps two operations of a chain, and the writers of their values and of those between.
    /// Returns the writer of the first of these values.
    fn keep_stretch(&mut self, head: ValueId, one: Member, other: Member) -> Option<OpId> {
        let values = self.clusters.chain(head).take(one.depth.max(other.depth) + 1);
        let mut writers = values.skip(one.depth.min(other.depth)).map(|v| self.clusters[v].writer);
        let first = writers.next().flatten();
        let links: Vec<OpId> = writers.chain([one.op, other.op]).flatten().collect();
        links.into_iter().for_each(|op| self.keep(op));
        first.inspect(|&writer| self.keep_as_write(writer))
    }

    fn action(&self, op: OpId) -> Action {
        self.register.ops[op].action
    }

    fn keep(&mut self, op: OpId) {
        self.kept.insert(op, self.action(op));
    }

    /// Keeps an operation only for the value it writes, unless it is already kept in full.
    fn keep_as_write(&mut self, op: OpId) {
        let write = self.action(op).relaxed();
        self.kept.entry(op).or_insert(write);
    }

    /// Adds a step, unless both ends are the same operation.
    fn step(&mut self, from: OpId, to: OpId, kind: EdgeKind) {
        if from != to {
            self.steps.push(Step { from, to, kind });
        }
    }

    /// Adds the writer of every observed value, and for each optional writer an observer that shows
    /// it took effect (R1).
    fn complete_witness(&mut self) {
        let observers = self.certain_observers();
        let mut unchecked: Vec<OpId> = self.kept.keys().copied().collect();
        while let Some(op) = unchecked.pop() {
            let action = self.kept[&op];
            if let Some(writer) = action.observed().and_then(|value| self.clusters[value].writer)
                && !self.kept.contains_key(&writer)
            {
                self.keep_as_write(writer);
                unchecked.push(writer);
            }
            if self.register.ops[op].is_optional()
                && let Some(observer) = action.written().and_then(|value| observers[value])
                && self.kept.get(&observer) != Some(&self.action(observer))
            {
                self.keep(observer);
                unchecked.push(observer);
            }
        }
    }

    /// For each value, an observer that is definite or is itself shown to have taken effect.
    fn certain_observers(&self) -> IndexVec<ValueId, Option<OpId>> {
        let ops = &self.register.ops;
        let mut observers = self.register.per_value(None);
        // Returns the writer of the observed value, if this is what shows that it took effect.
        let mut record = |observer: OpId| {
            let value = ops[observer].action.observed().filter(|&v| observers[v].is_none())?;
            observers[value] = Some(observer);
            self.clusters[value].writer.filter(|&writer| ops[writer].is_optional())
        };
        let definite = ops.indices().filter(|&op| !ops[op].is_optional());
        let mut shown: Vec<OpId> = definite.filter_map(&mut record).collect();
        while let Some(writer) = shown.pop() {
            shown.extend(record(writer));
        }
        observers
    }
}

/// Finds an operation of `inner` that lies strictly between two operations of `outer` in real time.
fn enclosed(outer: &[Member], inner: &[Member]) -> Option<Member> {
    let first_return = outer.iter().map(|member| member.returned).min()?;
    let last_invocation = outer.iter().map(|member| member.invoked).max()?;
    inner
        .iter()
        .copied()
        .find(|operation| first_return < operation.invoked && operation.returned < last_invocation)
}

/// Finds a member that returned before `start` and one that was invoked after `end`, as close
/// together in the chain as possible.
fn surrounding(members: &[Member], start: Time, end: Time) -> Option<(Member, Member)> {
    // The earliest such member at each depth.
    let mut before: BTreeMap<usize, Member> = BTreeMap::new();
    for &member in members.iter().filter(|member| member.returned < start) {
        before.entry(member.depth).or_insert(member);
    }
    let pairs = members.iter().filter(|member| member.invoked > end).flat_map(|&after| {
        let nearest = [before.range(..after.depth).next_back(), before.range(after.depth..).next()];
        nearest.into_iter().flatten().map(move |(_, &before)| (before, after))
    });
    pairs.min_by_key(|(before, after)| (before.depth.abs_diff(after.depth), after.invoked))
}
