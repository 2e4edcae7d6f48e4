//! Levels weaker than snapshot isolation, for lists.
//!
//! These levels are defined by which transactions must be visible to a reader (Cerone, Bernardi &
//! Gotsman, CONCUR 2015). With known version orders, a level is violated exactly when a read misses
//! the append of a transaction that must be visible (PROOFS.md, S8 to S10).
//!
//! Let W append to `x` and `y`, and let R read the new `x` and the old `y`. R read from W, so W is
//! visible under read atomic, and R violates it. If R saw W only through a third transaction, which
//! read `x` and then appended to `z`, read atomic holds but causal consistency does not.

use super::version_nodes::Tail;
use super::versions::{Append, Lists};
use crate::Consistency;
use crate::Exhausted;
use crate::budget::ReservedVec;
use crate::graph::{Edge, Graph, GraphBuilder, Node, Path, Relation, Relations, Stop};
use crate::transactions::dependencies::cycles::{
    find_data_cycles, has_g_single, short_cycle_through, simplify,
};
use crate::transactions::dependencies::events::{ConcurrentWriters, Events};
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::txns::{KeyMap, TxnId};
use crate::transactions::witness::certificate::{FoundAnomalies, Proof};

/// The levels that hold if there is no G-single (PROOFS.md, S9 and S10).
const WITHOUT_G_SINGLE: [&str; 7] =
    ["PL-CS", "PL-2L", "PL-MSR", "PL-2+", "PL-FCV", "update-atomic", "parallel-snapshot-isolation"];

/// The question whether a reader, through a node that it `missed`, reaches a `source` it read from.
#[derive(Debug, Clone, Copy)]
struct Query {
    reader: TxnId,
    missed: Node,
    source: TxnId,
}

impl<'h> Lists<'h> {
    /// Tries to decide a level of this module, and returns whether it did. `found` must hold the
    /// cycles of `graph`, and nothing that rules out the level.
    pub(super) fn decide_weak_level(
        &self,
        level: Consistency,
        graph: &Graph,
        found: &mut FoundAnomalies<'h>,
    ) -> Result<bool, Stop> {
        let reason = |from, relation, to| self.reason(from, relation, to);
        let proof =
            |cycle: Option<Path>| Some(self.txns.cycle_proof(&cycle?, OrderKind::Data, &reason));
        let g_single = found.shown.get("G-single-item").and_then(|shown| shown.first());
        let g_single = g_single.map(|certificate| certificate.proof.clone());
        let has_certain_g_single = g_single.is_some();
        let (anomaly, violation) = if level.is("monotonic-atomic-view") {
            ("monotonic-atomic-view-cycle-exists", self.vanishing_append()?)
        } else if level.is("read-atomic") || level.is("update-atomic") {
            ("read-atomic-cycle-exists", proof(self.fractured_read()?))
        } else if level.is("causal-cerone") {
            ("causal-cerone-cycle-exists", proof(self.missed_cause()?))
        } else if level.is("prefix") {
            ("prefix-cycle-exists", proof(prefix_violation(graph)?))
        } else if level.is("update-serializable") {
            ("G-update", proof(self.update_cycle(graph)?))
        } else if WITHOUT_G_SINGLE.into_iter().any(|name| level.is(name)) {
            // A G-single rules out only the strongest of these.
            let violation = g_single.filter(|_| level.is("parallel-snapshot-isolation"));
            ("parallel-snapshot-isolation-cycle-exists", violation)
        } else {
            return Ok(false);
        };
        if let Some(proof) = violation {
            found.add(anomaly, || proof);
            return Ok(true);
        }
        // Some levels also depend on the order of the writers within a tail.
        let is_order_known = !self.has_unordered_writers();
        if !WITHOUT_G_SINGLE.into_iter().any(|name| level.is(name)) {
            return Ok(is_order_known || !level.is("update-serializable"));
        }
        let guessed = Relations::FLOW.with(Relation::Guess);
        Ok(!has_certain_g_single
            && (is_order_known || graph.is_acyclic(guessed)? && !has_g_single(graph, guessed)?))
    }

    /// The other transactions that `txn` read from.
    fn sources(&self, txn: TxnId) -> impl Iterator<Item = TxnId> {
        let appends = self.txns.reads(txn).filter_map(|read| self.newest_append(read));
        appends.map(|append| append.writer).filter(move |&writer| writer != txn)
    }

    /// Finds a transaction that read from another and afterwards missed one of its appends.
    fn vanishing_append(&self) -> Result<Option<Proof<'h>>, Exhausted> {
        let txns = &self.txns;
        // For each key, the latest append that reads must contain, and the element through which
        // the transaction observed its writer.
        let mut required = KeyMap::new(txns.key_count(), &self.budget)?;
        let lateness = |value| self.ordinal(value).unwrap_or(u32::MAX);
        // The inner loop can be quadratic, so it checks the budget.
        let mut steps = self.budget.steps();
        for txn in txns.acknowledged() {
            required.clear();
            let reads = txns.indexed_reads(txn).filter(|(_, read)| read.prefix_length().is_some());
            for (index, read) in reads {
                if let Some((value, Append { writer, value: observed, .. })) =
                    required.get(read.key)
                    && !self.contains(read, value)
                {
                    return Ok(Some(Proof::Cycle(vec![
                        txns.step(txn, writer, txns.because_missed(index, value)),
                        txns.step(writer, txn, txns.because_read(observed)),
                    ])));
                }
                let source = self.newest_append(read).filter(|source| source.writer != txn);
                let Some(source) = source else { continue };
                for write in txns.writes(source.writer) {
                    steps.step()?;
                    let latest = required.get(write.key).map(|(value, _)| lateness(value));
                    if latest < Some(lateness(write.value)) {
                        required.insert(write.key, (write.value, source));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Finds a transaction that observed only some of another's appends.
    fn fractured_read(&self) -> Result<Option<Path>, Exhausted> {
        let txns = &self.txns;
        let mut shortest_reads = KeyMap::new(txns.key_count(), &self.budget)?;
        // The inner loop can be quadratic, so it checks the budget.
        let mut steps = self.budget.steps();
        for txn in txns.acknowledged() {
            // Later reads of a key add the transaction's own appends, so the first is the shortest.
            shortest_reads.clear();
            for read in txns.reads(txn).rev() {
                shortest_reads.insert(read.key, read);
            }
            for source in self.sources(txn) {
                for write in txns.writes(source) {
                    steps.step()?;
                    if shortest_reads.get(write.key).is_some_and(|r| !self.contains(r, write.value))
                    {
                        let (reader, source) = (txn.into(), source.into());
                        return Ok(Some(vec![
                            Edge { from: reader, to: source, relation: Relation::Rw },
                            Edge { from: source, to: reader, relation: Relation::Wr },
                        ]));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Finds a transaction that missed an append of one that it transitively read from.
    fn missed_cause(&self) -> Result<Option<Path>, Stop> {
        let mut graph = GraphBuilder::new(self.txns.len(), &self.budget);
        let missed =
            self.add_missed_appends(&mut graph, Tail::Included, |a| Some(a.writer.into()))?;
        for txn in self.txns.acknowledged() {
            for source in self.sources(txn) {
                graph.add_edge(source, txn, Relation::Wr)?;
            }
            for version in self.versions_read(txn) {
                graph.add_edge(txn, missed.node(version), Relation::Rw)?;
            }
        }
        let graph = graph.finish()?;
        let closed = self.closed_query(&graph, self.txns.acknowledged(), &graph, Relations::WR)?;
        let Some(Query { reader, missed, source }) = closed else { return Ok(None) };
        let (reader, source) = (reader.into(), source.into());
        let mut cycle = vec![Edge { from: reader, to: missed, relation: Relation::Rw }];
        cycle.extend(graph.shortest_path(missed, source, Relations::WR)?.unwrap_or_default());
        cycle.push(Edge { from: source, to: reader, relation: Relation::Wr });
        Ok(Some(graph.skip_auxiliary(cycle)))
    }

    /// Finds a cycle with at most one read-only transaction.
    fn update_cycle(&self, graph: &Graph) -> Result<Option<Path>, Stop> {
        let is_read_only = |txn: &TxnId| self.txns.is_read_only(*txn);
        // The graph without the read-only transactions, except `reader`.
        let writers_and = |reader: Option<TxnId>| {
            let is_kept = |node| {
                let txn = TxnId::from_node(node);
                !graph.is_primary(node) || Some(txn) == reader || !is_read_only(&txn)
            };
            let mut part = GraphBuilder::with_nodes_of(graph);
            part.add_edges(
                graph.edges(Relations::DATA).filter(|e| is_kept(e.from) && is_kept(e.to)),
            )?;
            part.finish()
        };
        let any_cycle = |graph: &Graph| -> Result<Option<Path>, Stop> {
            Ok(find_data_cycles(graph)?.shown.into_iter().next().map(|cycle| cycle.edges))
        };
        let writers = writers_and(None)?;
        if let Some(cycle) = any_cycle(&writers)? {
            return Ok(Some(cycle));
        }
        let readers = self.txns.acknowledged().filter(is_read_only);
        match self.closed_query(graph, readers, &writers, Relations::DATA)? {
            Some(query) => any_cycle(&writers_and(Some(query.reader))?),
            None => Ok(None),
        }
    }

    /// Finds one of `readers` with an rw edge in `graph` from whose target `way_back` has a path
    /// over `relations` to a transaction that it read from.
    fn closed_query(
        &self,
        graph: &Graph,
        readers: impl Iterator<Item = TxnId>,
        way_back: &Graph,
        relations: Relations,
    ) -> Result<Option<Query>, Exhausted> {
        let components = graph.components(Relations::DATA)?;
        let mut queries = ReservedVec::new(&self.budget);
        for reader in self.budget.pace(readers) {
            let reader = reader?;
            let shares_cycle = |node| components.are_connected(reader.into(), node);
            let rw = graph.edges_from(reader.into(), Relations::NONE.with(Relation::Rw));
            for missed in rw.map(|edge| edge.to).filter(|&missed| shares_cycle(missed)) {
                let sources = self.sources(reader).filter(|&source| shares_cycle(source.into()));
                queries.extend(sources.map(|source| Query { reader, missed, source }))?;
            }
        }
        let ends = |query: Query| (query.missed, query.source.into());
        Ok(way_back.filter_reachable(relations, &queries, ends, 1)?.first().copied())
    }
}

/// Finds a cycle in which every rw edge follows a wr edge.
fn prefix_violation(graph: &Graph) -> Result<Option<Path>, Stop> {
    let events = Events::new(graph, Relations::DATA, ConcurrentWriters::Allowed)?;
    let rw_follows_wr = |cycle: &[Edge]| {
        let mut adjacent = cycle.iter().zip(cycle.iter().cycle().skip(1));
        adjacent.all(|(edge, next)| next.relation != Relation::Rw || edge.relation == Relation::Wr)
    };
    Ok(short_cycle_through(graph, events.cyclic_rw_edges()?, |rw| {
        Ok(events.closed_walk_through(rw)?.map(|walk| simplify(walk, rw_follows_wr)))
    })?)
}
