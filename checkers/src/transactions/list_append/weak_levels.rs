//! Levels weaker than snapshot isolation, for lists.
//!
//! These levels are defined by which transactions must be visible to a reader (Cerone, Bernardi &
//! Gotsman, CONCUR 2015). With known version orders, a level is violated exactly when a read misses
//! the write of a transaction that must be visible (PROOFS.md, S8).

use super::edges::DataDependencies;
use super::versions::Versions;
use crate::Budget;
use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Edges, Graph, Path, Rel, Rels, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::cycles;
use crate::transactions::dependencies::events::Events;
use crate::transactions::levels::Consistency;
use crate::transactions::txns::Txns;

/// A level that is decided here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WeakLevel {
    /// A transaction's writes become visible together.
    ReadAtomic,
    /// Visibility is transitive.
    Causal,
    /// Each transaction sees a prefix of the commit order.
    Prefix,
    /// Causal, and one of any two writers of a key sees the other.
    ParallelSnapshot,
    /// The writers are serializable together with any one read-only transaction.
    Updates,
}

impl WeakLevel {
    const ALL: [(Self, &'static str, &'static str); 5] = [
        (Self::ReadAtomic, "read-atomic", "read-atomic-cycle-exists"),
        (Self::Causal, "causal-cerone", "causal-cerone-cycle-exists"),
        (Self::Prefix, "prefix", "prefix-cycle-exists"),
        (
            Self::ParallelSnapshot,
            "parallel-snapshot-isolation",
            "parallel-snapshot-isolation-cycle-exists",
        ),
        (Self::Updates, "update-serializable", "G-update"),
    ];

    /// The variant for `level`, if there is one, and the name of its anomaly.
    pub(crate) fn of(level: Consistency) -> Option<(Self, &'static str)> {
        let found = Self::ALL.into_iter().find(|(_, name, _)| level.is(name));
        found.map(|(weak, _, anomaly)| (weak, anomaly))
    }
}

/// The data derived from a list history in which no anomaly has yet ruled out the requested level.
pub(crate) struct ListAnalysis<'a, 'h> {
    pub(crate) txns: &'a Txns<'h>,
    pub(crate) versions: &'a Versions,
    pub(crate) data: &'a DataDependencies,
    pub(crate) graph: &'a Graph,
    pub(crate) budget: &'a Budget,
}

impl ListAnalysis<'_, '_> {
    /// A cycle that rules a level out, if there is one.
    pub(crate) fn violation(&self, weak: WeakLevel) -> Result<Option<Path>, Stop> {
        match weak {
            WeakLevel::ReadAtomic => self.fractured_read(),
            WeakLevel::Causal => self.causal_violation(),
            WeakLevel::Prefix => self.prefix_violation(),
            // Cycle detection has already looked for G-single.
            WeakLevel::ParallelSnapshot => Ok(None),
            WeakLevel::Updates => self.updates(),
        }
    }

    /// Whether parallel snapshot isolation holds under the guessed order of unobserved appends. The
    /// certain edges must be free of G-single.
    pub(crate) fn is_parallel_snapshot(&self, guessed: bool) -> Result<bool, Stop> {
        if !guessed {
            return Ok(true);
        }
        let flow = Rels::FLOW.with(Rel::GUESS);
        Ok(self.graph.components(flow, self.budget)?.is_acyclic()
            && reachability::single(self.graph, self.txns.len() as u32, flow, self.budget)?
                .is_none())
    }

    /// Finds a cycle with at most one read-only transaction, ignoring guessed edges.
    fn updates(&self) -> Result<Option<Path>, Stop> {
        let txn_count = self.txns.len() as u32;
        let reads = |node: u32| node < txn_count && !self.txns.is_update(node);
        let with = |reader: u32| {
            let nodes = self.graph.nodes() as u32;
            let is_in = |node: &u32| *node == reader || !reads(*node);
            Graph::build(self.budget, |edges| {
                for from in (0..nodes).filter(is_in) {
                    if edges.should_stop() {
                        break;
                    }
                    let out = self.graph.out(from).filter(|(to, _)| is_in(to));
                    out.for_each(|(to, rel)| edges.push(from, to, rel));
                }
                nodes
            })
        };
        let cycle = |graph: &Graph| -> Result<Option<Path>, Stop> {
            let cycles = cycles::of_data(graph, txn_count, self.budget)?;
            Ok(cycles.shown.into_iter().next().map(|cycle| cycle.steps))
        };
        let updates = with(NONE)?;
        if let Some(steps) = cycle(&updates)? {
            return Ok(Some(steps));
        }
        let all = self.graph.components(Rels::DATA, self.budget)?;
        let mut pairs = ReservedVec::new(self.budget);
        let mut readers = ReservedVec::new(self.budget);
        for reader in self.txns.committed().filter(|txn| reads(*txn)) {
            for (next, _) in self.graph.out(reader).filter(|&(next, _)| all.same(reader, next)) {
                for source in self.sources(reader).filter(|&source| all.same(reader, source)) {
                    pairs.push((source, next))?;
                    readers.push(reader)?;
                }
            }
        }
        let found = reachability::reachable_pairs(&updates, Rels::DATA, &pairs, 1, self.budget)?;
        found.first().map_or(Ok(None), |&first| cycle(&with(readers[first])?))
    }

    /// The transactions that `txn` read from.
    fn sources(&self, txn: u32) -> impl Iterator<Item = u32> + '_ {
        let reads = self.txns.reads(txn);
        let newest = reads.filter_map(|mop| self.versions.seen(mop.key(), mop.data).last());
        newest.filter_map(|&value| self.txns.writer(value)).filter(move |&writer| writer != txn)
    }

    /// Finds a transaction that observed only some of another's writes.
    fn fractured_read(&self) -> Result<Option<Path>, Stop> {
        // For each key, its latest reader and that reader's shortest read.
        let mut read = ReservedVec::filled((NONE, 0u32), self.txns.key_count(), self.budget)?;
        // The inner loop can be quadratic, so it checks the budget.
        let mut steps = self.budget.steps();
        for txn in self.txns.committed() {
            let mops = self.txns.mops(txn).iter();
            for mop in mops.filter(|mop| !mop.is_write()) {
                let (by, length) = &mut read[mop.key() as usize];
                *length = if *by == txn { mop.data.min(*length) } else { mop.data };
                *by = txn;
            }
            for writer in self.sources(txn) {
                for mop in self.txns.writes(writer) {
                    steps.step()?;
                    let (by, length) = read[mop.key() as usize];
                    let place = self.versions.place(mop.data);
                    let missed = by == txn && (place > length || place == 0);
                    if missed {
                        return Ok(Some(vec![(txn, Rel::RW), (writer, Rel::WR)]));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Finds a transaction that missed a write of a transaction it transitively read from.
    ///
    /// Each read has an edge to the node of the next version, which reaches all later writers.
    fn causal_violation(&self) -> Result<Option<Path>, Stop> {
        let (txns, versions) = (self.txns, self.versions);
        let txn_count = txns.len() as u32;
        let missed = |txn: u32| self.missed(txn, txn_count).map(move |next| (txn, next));
        let nodes = txn_count as usize + versions.length() + txns.key_count();
        let graph = Graph::build(self.budget, |edges| {
            self.add_versions(txn_count, edges);
            for txn in self.txns.committed() {
                if edges.should_stop() {
                    break;
                }
                for writer in self.sources(txn) {
                    edges.push(writer, txn, Rel::WR);
                }
                missed(txn).for_each(|(txn, next)| edges.push(txn, next, Rel::RW));
            }
            nodes as u32
        })?;
        let flow = Rels(Rel::WR.set().0 | Rel::AUX.set().0);
        let all = graph.components(flow.with(Rel::RW), self.budget)?;
        let mut pairs = ReservedVec::new(self.budget);
        let mut readers = ReservedVec::new(self.budget);
        let missed = self.txns.committed().flat_map(missed);
        for (txn, next) in missed.filter(|&(txn, next)| all.same(txn, next)) {
            for source in self.sources(txn).filter(|&source| all.same(txn, source)) {
                pairs.push((source, next))?;
                readers.push(txn)?;
            }
        }
        let found = reachability::reachable_pairs(&graph, flow, &pairs, 1, self.budget)?;
        let Some(&first) = found.first() else { return Ok(None) };
        let (source, next) = pairs[first];
        let mut steps = vec![(readers[first], Rel::RW)];
        let path = graph.path(next, source, flow, self.budget)?.unwrap_or_default();
        steps.extend(path.into_iter().filter(|&(node, _)| node < txn_count));
        steps.push((source, Rel::WR));
        Ok(Some(steps))
    }

    /// Adds a node for each version, which leads to its writer and to the next one, and then one for the
    /// tail of each key, which leads to its writers. They are numbered from `first`.
    pub(super) fn add_versions(&self, first: u32, edges: &mut Edges) {
        let Self { txns, versions, data, .. } = self;
        for key in 0..txns.key_count() as u32 {
            if edges.should_stop() {
                break;
            }
            for (at, &value) in (0..).zip(versions.order(key)) {
                let version = self.after(key, at, first);
                if let Some(writer) = txns.writer(value) {
                    edges.push(version, writer, Rel::AUX);
                }
                edges.push(version, self.after(key, at + 1, first), Rel::AUX);
            }
            let tail = self.after(key, versions.order(key).len() as u32, first);
            for unseen in data.tail(key) {
                edges.push(tail, unseen.writer, Rel::AUX);
            }
        }
    }

    /// Adds a node per version, numbered from `first`, that connects the writes it contains to the
    /// reads that returned it. `write` and `sees` give the nodes of writes and reads.
    pub(super) fn add_shown(
        &self,
        first: u32,
        edges: &mut Edges,
        write: impl Fn(u32) -> Option<u32>,
        sees: impl Fn(u32, usize) -> u32,
    ) {
        let Self { txns, versions, .. } = self;
        for key in 0..txns.key_count() as u32 {
            if edges.should_stop() {
                break;
            }
            let order = versions.order(key);
            let base = first + versions.first(key) as u32;
            for (at, &value) in (0..).zip(order) {
                // Only the first occurrence of a repeated element counts.
                if let Some(write) = write(value).filter(|_| versions.place(value) == at + 1) {
                    edges.push(write, base + at, Rel::WR);
                }
                if at as usize + 1 < order.len() {
                    edges.push(base + at, base + at + 1, Rel::AUX);
                }
            }
        }
        for txn in txns.acknowledged() {
            if edges.should_stop() {
                break;
            }
            for (at, read) in txns.mops(txn).iter().enumerate().filter(|(_, mop)| !mop.is_write()) {
                if Versions::divergent(read.data).is_some() {
                    continue;
                }
                // Skip the reader's own trailing appends.
                let shown = versions.seen(read.key(), read.data);
                let last = shown.iter().rposition(|&value| txns.writer(value) != Some(txn));
                if let Some(last) = last {
                    let version = first + (versions.first(read.key()) + last) as u32;
                    edges.push(version, sees(txn, at), Rel::AUX);
                }
            }
        }
    }

    /// The nodes of the versions that come next after those a transaction read.
    pub(super) fn missed(&self, txn: u32, first: u32) -> impl Iterator<Item = u32> + '_ {
        let reads = self.txns.reads(txn);
        reads.map(move |mop| self.after(mop.key(), mop.data, first))
    }

    /// The node of the version or tail that follows the first `length` elements of a key.
    pub(super) fn after(&self, key: u32, length: u32, first: u32) -> u32 {
        let versions = self.versions;
        if length as usize >= versions.order(key).len() {
            first + versions.length() as u32 + key
        } else {
            first + versions.first(key) as u32 + length
        }
    }

    /// Finds a cycle in which every rw edge follows a wr edge.
    fn prefix_violation(&self) -> Result<Option<Path>, Stop> {
        let txn_count = self.txns.len() as u32;
        let events = Events::new(self.graph, txn_count, Rels::DATA, true, self.budget)?;
        let mut cycles = Vec::new();
        for &edge in events.cyclic_rw_edges(self.graph, self.budget)?.iter().take(STARTS_MAX) {
            cycles.extend(events.cycle_through(edge, self.budget)?.map(simplify_cycle));
        }
        Ok(cycles.into_iter().min_by_key(Vec::len))
    }
}

/// The number of starting edges tried when looking for a short cycle.
const STARTS_MAX: usize = 16;

/// Reduces a closed walk in which every rw follows a wr to a simple cycle with the same property
/// (Lemma S8).
fn simplify_cycle(mut cycle: Path) -> Path {
    let follows = |part: &Path| {
        (0..part.len()).all(|at| {
            let before = part[(at + part.len() - 1) % part.len()].1;
            part[at].1 != Rel::RW || before == Rel::WR
        })
    };
    while let Some((from, to)) = cycles::repetition(&cycle) {
        let inner: Path = cycle.drain(from..to).collect();
        cycle = if follows(&inner) { inner } else { cycle };
    }
    cycle
}
