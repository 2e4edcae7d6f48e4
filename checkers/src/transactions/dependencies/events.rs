//! The graph of start and commit events, which decides snapshot isolation (PROOFS.md, S1 to S3).
//!
//! Each transaction is split into two events. Its commit keeps the transaction's node number, and
//! the starts are numbered after all other nodes. An auxiliary node remains a single event.
//!
//! | dependency from a to b | edge |
//! |---|---|
//! | none (a = b) | start(a) -> commit(a) |
//! | ww, wr, order | commit(a) -> start(b) |
//! | rw | start(a) -> commit(b) |
//!
//! A cycle of events is a cycle of transactions without two adjacent rw edges.

use crate::Budget;
use crate::budget::ReservedVec;
use crate::graph::{Graph, Path, Rel, Rels, Stop};

/// The event graph of a dependency graph.
pub(crate) struct Events {
    pub(crate) graph: Graph,
    first_start: u32,
    txn_count: u32,
}

impl Events {
    /// The events under snapshot isolation. The first `txn_count` nodes are transactions.
    pub(crate) fn snapshot(
        graph: &Graph,
        txn_count: u32,
        rels: Rels,
        budget: &Budget,
    ) -> Result<Self, Stop> {
        Self::new(graph, txn_count, rels, false, budget)
    }

    /// Like [`Self::snapshot`]. With `overlapping_writers`, ww orders only the commits, which gives
    /// prefix consistency.
    pub(crate) fn new(
        dependencies: &Graph,
        txn_count: u32,
        rels: Rels,
        overlapping_writers: bool,
        budget: &Budget,
    ) -> Result<Self, Stop> {
        let first_start = dependencies.nodes() as u32;
        let start = |node| if node < txn_count { first_start + node } else { node };
        let graph = Graph::build(budget, |edges| {
            edges.extend((0..first_start).flat_map(|from| {
                let out = dependencies.out(from).filter(|&(_, rel)| rels.has(rel));
                out.map(move |(to, rel)| match rel {
                    Rel::RW => (start(from), to, rel),
                    Rel::AUX => (from, to, rel),
                    Rel::WW if overlapping_writers => (from, to, rel),
                    _ => (from, start(to), rel),
                })
            }));
            edges.extend((0..txn_count).map(|txn| (start(txn), txn, Rel::AUX)));
            first_start + txn_count
        })?;
        Ok(Self { graph, first_start, txn_count })
    }

    /// The start event of a transaction.
    pub(crate) const fn start(&self, txn: u32) -> u32 {
        self.first_start + txn
    }

    /// The rw edges of `dependencies` that lie on a cycle of events.
    pub(crate) fn cyclic_rw_edges(
        &self,
        dependencies: &Graph,
        budget: &Budget,
    ) -> Result<ReservedVec<(u32, u32)>, Stop> {
        let components = self.graph.components(Rels::ALL, budget)?;
        Ok(dependencies.rw_edges(
            self.txn_count,
            |from, to| components.same(self.start(from), to),
            budget,
        )?)
    }

    /// A short closed walk of transactions that begins with an rw edge. It may visit a transaction
    /// twice, once per event.
    pub(crate) fn cycle_through(
        &self,
        (from, to): (u32, u32),
        budget: &Budget,
    ) -> Result<Option<Path>, Stop> {
        let node = |event: u32| event.checked_sub(self.first_start).unwrap_or(event);
        let is_dependency = |event, rel| rel != Rel::AUX && node(event) < self.txn_count;
        let back =
            self.graph.cheapest_path(to, self.start(from), Rels::ALL, is_dependency, budget)?;
        Ok(back.map(|back| {
            let back = back.into_iter().filter(|&(event, rel)| is_dependency(event, rel));
            [(from, Rel::RW)]
                .into_iter()
                .chain(back.map(|(event, rel)| (node(event), rel)))
                .collect()
        }))
    }
}
