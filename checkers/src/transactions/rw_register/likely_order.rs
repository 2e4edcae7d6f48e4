//! Checks for G-monotonic and G-update under the most likely version order.
//!
//! Only one order is tried. If it has no anomaly the level holds; otherwise nothing follows
//! (PROOFS.md, S21).

use super::saturation::{Saturated, Saturation};
use crate::Exhausted;
use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Graph, Rel, Rels, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::witness::certificate::Visibility;

impl Saturation<'_, '_> {
    /// Whether the likely version order has no G-monotonic: no read misses a write that its
    /// transaction already depended on.
    pub(crate) fn has_monotonic_views(&self) -> Result<bool, Stop> {
        let Self { txns, facts, budget } = self;
        let Saturated::Ordered(known) = self.saturate(Visibility::ReadSoFar, &[])? else {
            return Ok(false);
        };
        let places = self.likely_positions(&self.graph(&known)?)?;
        let ordered = facts.in_order(|node| places[node as usize], budget)?;
        // Each micro-operation gets a node, reachable from everything observed up to that point.
        let mut event = facts.txns.len() as u32;
        let mut seen = ReservedVec::new(budget);
        let mut missed = ReservedVec::new(budget);
        let mut steps = budget.steps();
        for (node, &txn) in (0..).zip(facts.txns.iter()) {
            for (at, mop) in txns.mops(txn).iter().enumerate() {
                steps.step()?;
                if at > 0 {
                    seen.push((event - 1, event, Rel::AUX))?;
                }
                let chain = ordered.writers_of(mop.key()).chain;
                // The number of versions up to and including this writer's.
                let upto = |writer: u32| {
                    chain.partition_point(|&w| places[w as usize] <= places[writer as usize])
                };
                // A read misses the next version, unless the reader wrote it.
                let others = |next: Option<&u32>| {
                    next.filter(|&&next| next != node).map(|&next| (event, next)).into_iter()
                };
                if mop.is_write() {
                    let before = upto(node).checked_sub(2).filter(|_| txns.is_version(mop.data));
                    if let Some(before) = before {
                        seen.push((chain[before], event, Rel::WW))?;
                    }
                } else if mop.data == NONE {
                    missed.extend(others(chain.first()))?;
                } else if let Some(writer) = txns.writer(mop.data).filter(|&writer| writer != txn)
                    && let Ok(writer) = facts.txns.binary_search(&writer)
                {
                    seen.push((writer as u32, event, Rel::WR))?;
                    missed.extend(others(chain.get(upto(writer as u32))))?;
                }
                event += 1;
            }
        }
        let graph = ordered.graph(OrderKind::Data, budget)?;
        let graph = Graph::build(budget, |edges| {
            for from in 0..graph.nodes() as u32 {
                let flow = graph.out(from).filter(|&(_, rel)| rel != Rel::RW);
                edges.extend(flow.map(|(to, rel)| (from, to, rel)));
            }
            edges.extend(seen.iter().copied());
            edges.extend(missed.iter().map(|&(from, to)| (from, to, Rel::RW)));
            event
        })?;
        let single = reachability::single(&graph, event, Rels::FLOW, budget)?;
        Ok(single.is_none())
    }

    /// Whether the likely version order has no G-update: the writers are serializable together with
    /// any one read-only transaction.
    pub(crate) fn avoids_g_update(&self) -> Result<bool, Stop> {
        let Self { txns, facts, budget } = self;
        let Saturated::Ordered(known) = self.saturate(Visibility::Past, &[])? else {
            return Ok(false);
        };
        let places = self.likely_positions(&self.graph(&known)?)?;
        let ordered = facts.in_order(|node| places[node as usize], budget)?;
        let graph = ordered.graph(OrderKind::Data, budget)?;
        let count = facts.txns.len() as u32;
        // Split each read-only transaction into a sink and a source, so no path passes through it.
        let leaves = |node: u32| {
            if txns.is_update(facts.txns[node as usize]) { node } else { node + count }
        };
        let apart = Graph::build(budget, |edges| {
            for from in 0..count {
                edges.extend(graph.out(from).map(|(to, rel)| (leaves(from), to, rel)));
            }
            2 * count
        })?;
        let all = graph.components(Rels::DATA, budget)?;
        let on_cycle = |node: u32| graph.out(node).any(|(to, _)| all.same(node, to));
        let readers = (0..count).filter(|&node| leaves(node) != node && on_cycle(node));
        let readers = ReservedVec::of(readers.map(|node| (node, leaves(node))), budget)?;
        Ok(apart.components(Rels::DATA, budget)?.is_acyclic()
            && reachability::reachable_pairs(&apart, Rels::DATA, &readers, 1, budget)?.is_empty())
    }

    /// Whether every transaction reads its own writes.
    pub(crate) fn sees_own_writes(&self) -> Result<bool, Exhausted> {
        let Self { txns, budget, .. } = self;
        // The last writer and value of each key.
        let mut written = ReservedVec::filled((NONE, NONE), txns.key_count(), budget)?;
        for txn in budget.pace(txns.committed()) {
            let txn = txn?;
            for mop in txns.mops(txn) {
                let (by, value) = &mut written[mop.key() as usize];
                if mop.is_write() {
                    (*by, *value) = (txn, mop.data);
                } else if *by == txn && *value != mop.data {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
