//! Inferring the version order of registers from a visibility rule.
//!
//! If one writer of a key is visible to a transaction that reads another writer's version, the
//! version read must be the later one. A level that only constrains visibility holds exactly when
//! these inferences are acyclic (PROOFS.md, S15; Biswas & Enea, "On the complexity of checking
//! transactional consistency", OOPSLA 2019).

use deposed_history::ValueRef;
use rustc_hash::FxHashSet;

use crate::Budget;
use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Edges, Graph, Rel, Rels, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::cycles;
use crate::transactions::dependencies::facts::Facts;
use crate::transactions::dependencies::timing::{OrderKind, add_order};
use crate::transactions::levels::sessions::{Rules, Sessions};
use crate::transactions::txns::Txns;
use crate::transactions::witness::certificate::{EdgeReason, Proof, Step, Visibility};

/// An ordered pair of writers of a key: `before` was visible to `reader`, which read from `after`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionPair {
    pub(crate) before: u32,
    /// The later writer. [`NONE`] is the initial version, which is a contradiction.
    pub(crate) after: u32,
    pub(crate) key: u32,
    /// The reader that implies the order, or [`NONE`] if a case split assumes it.
    pub(crate) reader: u32,
}

impl VersionPair {
    /// The same versions in the other order.
    pub(crate) const fn reversed(self) -> Self {
        Self { before: self.after, after: self.before, ..self }
    }
}

/// The result of saturation.
pub(crate) enum Saturated<'h> {
    /// The inferred pairs, which are acyclic together with the wr edges.
    Ordered(ReservedVec<VersionPair>),
    /// A proof that no version order satisfies the rule.
    Refuted(Proof<'h>),
}

/// The batch size for reachability queries.
const PAIRS_MAX: usize = 1 << 20;

/// Infers the order of versions.
pub(crate) struct Saturation<'a, 'h> {
    pub(crate) txns: &'a Txns<'h>,
    pub(crate) facts: &'a Facts,
    pub(crate) budget: &'a Budget,
}

impl<'h> Saturation<'_, 'h> {
    /// Infers all version pairs that follow from `visibility` and the `assumed` pairs.
    pub(crate) fn saturate(
        &self,
        visibility: Visibility,
        assumed: &[VersionPair],
    ) -> Result<Saturated<'h>, Stop> {
        let mut all = ReservedVec::of(assumed.iter().copied(), self.budget)?;
        let rels = if visibility == Visibility::Past { Rels::FLOW } else { Rel::WR.set() };
        let mut more = match visibility {
            Visibility::ReadSoFar | Visibility::Sources => self.shown_by_sources(visibility)?,
            Visibility::Causal | Visibility::Past => {
                self.shown_through(&self.graph(assumed)?, rels, |txn| txn)?
            }
        };
        // The number of pairs known before each round.
        let mut rounds = Vec::new();
        loop {
            rounds.push(all.len());
            all.extend(more.drain(..))?;
            let inference = Inference { of: self, visibility, ordered: &all, rounds: &rounds };
            if let Some(proof) = inference.missed()? {
                return Ok(Saturated::Refuted(proof));
            }
            let graph = self.graph(&all)?;
            let nodes = self.txns.len() as u32;
            let cycles = cycles::of_data(&graph, nodes, self.budget)?;
            if let Some(cycle) = cycles.shown.first() {
                return inference.cycle_proof(&cycle.steps).map(Saturated::Refuted);
            }
            if visibility != Visibility::Past {
                return Ok(Saturated::Ordered(all));
            }
            let known: FxHashSet<(u32, u32)> =
                all.iter().map(|pair| (pair.before, pair.after)).collect();
            more = self.shown_through(&graph, Rels::FLOW, |txn| txn)?;
            more.retain(|pair| !known.contains(&(pair.before, pair.after)));
            if more.is_empty() {
                return Ok(Saturated::Ordered(all));
            }
        }
    }

    /// Whether `rules` hold with atomically visible transactions (Lemma S13). Every read must
    /// correspond to a version.
    pub(crate) fn satisfies_sessions(&self, rules: Rules) -> Result<bool, Stop> {
        let Self { txns, facts, budget } = self;
        let count = txns.len() as u32;
        let dependencies = Graph::build(budget, |edges| {
            self.add_reads(edges);
            add_order(OrderKind::Process, *txns, count, edges)
        })?;
        let sessions = Sessions { txns: count, rules };
        let writes = |txn| txns.is_update(txn);
        let commits = |pair: &VersionPair| {
            let [before, after] = [pair.before, pair.after].map(|txn| sessions.own(txn));
            (before, after, Rel::WW)
        };
        let graph = |ordered: &[VersionPair]| {
            Graph::build(budget, |edges| {
                sessions.add_edges(&dependencies, facts.txns.iter().copied(), writes, edges);
                edges.extend(ordered.iter().map(commits));
                sessions.events()
            })
        };
        let seen = |txn| sessions.seen(txn);
        let ordered = self.shown_through(&graph(&[])?, Sessions::VISIBILITY, seen)?;
        if ordered.iter().any(|pair| pair.after == NONE) {
            return Ok(false);
        }
        let commits = graph(&ordered)?.components(Sessions::VISIBILITY.with(Rel::WW), budget)?;
        Ok(commits.is_acyclic())
    }

    /// The graph of the wr edges and the given ww pairs.
    pub(crate) fn graph(&self, ordered: &[VersionPair]) -> Result<Graph, Stop> {
        let nodes = self.txns.len();
        Graph::build(self.budget, |edges| {
            self.add_reads(edges);
            edges.extend(ordered.iter().map(|pair| (pair.before, pair.after, Rel::WW)));
            nodes as u32
        })
    }

    fn add_reads(&self, edges: &mut Edges) {
        let txn = |node: u32| self.facts.txns[node as usize];
        let reads = self.facts.reads.iter().filter(|read| read.writer != NONE);
        edges.extend(reads.map(|read| (txn(read.writer), txn(read.reader), Rel::WR)));
    }

    /// The pairs that follow if a transaction sees those it reads from.
    fn shown_by_sources(&self, visibility: Visibility) -> Result<ReservedVec<VersionPair>, Stop> {
        let txns = self.txns;
        // For each key, its current reader and the writer it read from.
        let mut read = ReservedVec::filled((NONE, NONE), txns.key_count(), self.budget)?;
        // `ReadSoFar` constrains only later reads. The next read of each key is enough, since the
        // rest follow by transitivity.
        let is_later = visibility == Visibility::ReadSoFar;
        let mut ordered = ReservedVec::new(self.budget);
        // The inner loop can be quadratic, so it checks the budget.
        let mut steps = self.budget.steps();
        for &reader in self.facts.txns.iter() {
            steps.step()?;
            let reads = || {
                txns.reads(reader).filter_map(|mop| match mop.data {
                    NONE => Some((mop.key(), NONE)),
                    value => Some((mop.key(), txns.writer(value).filter(|&w| w != reader)?)),
                })
            };
            if !is_later {
                reads().for_each(|(key, writer)| read[key as usize] = (reader, writer));
            }
            for (key_read, source) in reads().rev() {
                let versions = (source != NONE).then(|| txns.versions(source));
                for mop in versions.into_iter().flatten() {
                    steps.step()?;
                    let key = mop.key();
                    let (by, after) = read[key as usize];
                    if by == reader && after != source {
                        ordered.push(VersionPair { before: source, after, key, reader })?;
                    }
                }
                if is_later {
                    read[key_read as usize] = (reader, source);
                }
            }
        }
        ordered.sort_by(Ord::cmp)?;
        ordered.dedup_by_key(|pair| (pair.before, pair.after));
        Ok(ordered)
    }

    /// The pairs that follow if a transaction sees every writer with a path to `seen(txn)`.
    fn shown_through(
        &self,
        graph: &Graph,
        rels: Rels,
        seen: impl Fn(u32) -> u32,
    ) -> Result<ReservedVec<VersionPair>, Stop> {
        let txn = |node: u32| if node == NONE { NONE } else { self.facts.txns[node as usize] };
        let mut ordered = ReservedVec::new(self.budget);
        let mut queries: ReservedVec<VersionPair> = ReservedVec::new(self.budget);
        let mut answer = |queries: &mut ReservedVec<VersionPair>| -> Result<(), Stop> {
            let pairs = queries.iter().map(|pair| (seen(pair.reader), pair.before));
            let pairs = ReservedVec::of(pairs, self.budget)?;
            let reachable_pairs =
                reachability::reachable_pairs(graph, rels, &pairs, usize::MAX, self.budget)?;
            ordered.extend(reachable_pairs.iter().map(|&at| queries[at]))?;
            ordered.sort_by(Ord::cmp)?;
            ordered.dedup_by_key(|pair| (pair.before, pair.after));
            queries.clear();
            Ok(())
        };
        for read in self.facts.reads.iter() {
            let (key, reader, after) = (read.key, txn(read.reader), txn(read.writer));
            let writers = self.facts.writers_of(key).unordered.iter().map(|&writer| txn(writer));
            for before in writers.filter(|&before| before != after && before != reader) {
                if queries.len() == PAIRS_MAX {
                    answer(&mut queries)?;
                }
                queries.push(VersionPair { before, after, key, reader })?;
            }
        }
        answer(&mut queries)?;
        Ok(ordered)
    }
}

/// The number of contradictions compared to find a short proof.
const TRIED_MAX: usize = 16;

/// Reconstructs a proof from the inferred pairs.
struct Inference<'a, 'h> {
    of: &'a Saturation<'a, 'h>,
    visibility: Visibility,
    ordered: &'a [VersionPair],
    /// The number of pairs known before each round.
    rounds: &'a [usize],
}

/// Proof steps and their premises.
#[derive(Default)]
struct Argument<'h> {
    known: Vec<Step<'h>>,
    steps: Vec<Step<'h>>,
}

impl<'h> Argument<'h> {
    fn proof(self, visibility: Visibility) -> Proof<'h> {
        let Self { known, steps } = self;
        let is_assumed = |step: &Step<'h>| matches!(step.because, EdgeReason::Assumed { .. });
        match known.is_empty() && !steps.iter().any(is_assumed) {
            true => Proof::Cycle(steps),
            false => Proof::Inferred { visibility, known, steps },
        }
    }

    /// Adds another argument's steps as premises.
    fn follow_from(&mut self, other: Self) {
        for step in other.known.into_iter().chain(other.steps) {
            if !self.known.iter().any(|known| (known.from, known.to) == (step.from, step.to)) {
                self.known.push(step);
            }
        }
    }
}

impl<'h> Inference<'_, 'h> {
    /// A proof that a transaction read the initial version although a writer was visible.
    fn missed(&self) -> Result<Option<Proof<'h>>, Stop> {
        let txns = self.of.txns;
        let mut best: Option<Argument<'h>> = None;
        let first = (0..).zip(self.ordered).filter(|(_, pair)| pair.after == NONE);
        for (at, pair) in first.take(TRIED_MAX) {
            let mut argument = self.why_seen(at)?;
            let (from, to) = (txns.invoke(pair.reader), txns.invoke(pair.before));
            let because = self.of.missed(pair);
            argument.steps.extend(because.map(|because| Step { from, to, because }));
            if best.as_ref().is_none_or(|best| argument.steps.len() < best.steps.len()) {
                best = Some(argument);
            }
        }
        Ok(best.map(|best| best.proof(self.visibility)))
    }

    /// The proof for a cycle in the inferred order.
    fn cycle_proof(&self, cycle: &[(u32, Rel)]) -> Result<Proof<'h>, Stop> {
        let next = cycle.iter().cycle().skip(1).map(|&(to, _)| to);
        Ok(self.justify(cycle, next)?.proof(self.visibility))
    }

    /// The argument that the earlier writer of pair `at` was visible to its reader.
    fn why_seen(&self, at: usize) -> Result<Argument<'h>, Stop> {
        let VersionPair { before, reader, .. } = self.ordered[at];
        let round = self.rounds.partition_point(|&from| from <= at) - 1;
        let graph = self.of.graph(&self.ordered[..self.rounds[round]])?;
        let path = graph.path(before, reader, Rels::FLOW, self.of.budget)?.unwrap_or_default();
        self.justify(&path, path.iter().skip(1).map(|&(node, _)| node).chain([reader]))
    }

    /// Justifies each edge of `path`, whose targets are given by `next`.
    fn justify(
        &self,
        path: &[(u32, Rel)],
        next: impl Iterator<Item = u32>,
    ) -> Result<Argument<'h>, Stop> {
        let txns = self.of.txns;
        let mut argument = Argument::default();
        for (&(from, rel), to) in path.iter().zip(next) {
            let because = if rel == Rel::WR {
                self.of.saw(from, to)
            } else {
                let is_it = |pair: &VersionPair| (pair.before, pair.after) == (from, to);
                let Some(at) = self.ordered.iter().position(is_it) else { continue };
                let pair = self.ordered[at];
                if pair.reader == NONE {
                    let (key, before, after) = self.of.texts(&pair);
                    Some(EdgeReason::Assumed { key, before, after })
                } else {
                    argument.follow_from(self.why_seen(at)?);
                    self.of.superseded(&pair)
                }
            };
            let (from, to) = (txns.invoke(from), txns.invoke(to));
            argument.steps.extend(because.map(|because| Step { from, to, because }));
        }
        Ok(argument)
    }
}

impl<'h> Saturation<'_, 'h> {
    /// The first read of one transaction from another.
    fn saw(&self, from: u32, to: u32) -> Option<EdgeReason<'h>> {
        let txns = self.txns;
        let mut reads = txns.mops(to).iter().filter(|mop| !mop.is_write() && mop.data != NONE);
        let seen = reads.find(|mop| txns.writer(mop.data) == Some(from))?;
        let (key, value) = (txns.key_value(seen.key()), txns.original_value(seen.data));
        Some(EdgeReason::ReadFrom { key, value })
    }

    /// The reason for the rw edge from the pair's last read of the initial version.
    fn missed(&self, pair: &VersionPair) -> Option<EdgeReason<'h>> {
        let mops = (0..).zip(self.txns.mops(pair.reader));
        let of_key = mops.filter(|(_, mop)| !mop.is_write() && mop.key() == pair.key);
        let (mop, _) = of_key.filter(|(_, mop)| mop.data == NONE).last()?;
        let (key, after) = self.version(pair.before, pair.key)?;
        Some(EdgeReason::Missed { key, mop, after })
    }

    fn superseded(&self, pair: &VersionPair) -> Option<EdgeReason<'h>> {
        let (key, before, after) = self.texts(pair);
        Some(EdgeReason::Superseded { key, before, after, reader: self.txns.invoke(pair.reader) })
    }

    /// The key of two versions, and both values.
    pub(crate) fn texts(&self, pair: &VersionPair) -> (ValueRef<'h>, ValueRef<'h>, ValueRef<'h>) {
        let value = |txn| self.version(txn, pair.key).map_or(ValueRef::Nil, |(_, value)| value);
        (self.txns.key_value(pair.key), value(pair.before), value(pair.after))
    }

    /// A key and the final value that a transaction wrote to it.
    fn version(&self, txn: u32, key: u32) -> Option<(ValueRef<'h>, ValueRef<'h>)> {
        let version = self.txns.versions(txn).find(|mop| mop.key() == key)?;
        Some((self.txns.key_value(key), self.txns.original_value(version.data)))
    }
}
