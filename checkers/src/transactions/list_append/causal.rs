//! PRAM and causal consistency violations that span several lists (PROOFS.md, S19).

use super::versions::Versions;
use super::weak_levels::ListAnalysis;
use crate::Exhausted;
use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Graph, Rel, Stop};
use crate::transactions::levels::causal_past::{CausalPast, TRIED_MAX, shortest};
use crate::transactions::levels::sessions::Sessions;
use crate::transactions::witness::certificate::{EdgeReason, Findings, Proof, Step};

/// A reachability query: is any of a set of elements in a micro-operation's causal past?
#[derive(Debug, Clone, Copy)]
struct Query {
    txn: u32,
    at: usize,
    /// The micro-operation's node.
    to: u32,
    /// The node that leads to the elements.
    from: u32,
}

impl<'h> ListAnalysis<'_, 'h> {
    /// Reports a read that misses an element in its causal past, or elements listed against causal
    /// order. Returns whether one was found.
    pub(super) fn find_causal_violation(
        &self,
        causes: bool,
        found: &mut Findings<'h>,
    ) -> Result<bool, Stop> {
        let past = CausalPast::of(self.txns, causes, self.budget)?;
        let graph = self.graph_of(&past)?;
        if let Some(proof) = past.cycle_proof(&graph)? {
            found.add(past.anomaly(), || proof);
            return Ok(true);
        }
        let queries = self.queries(&past)?;
        let pairs = queries.iter().map(|one| (one.to, one.from));
        let pairs = ReservedVec::of(pairs, self.budget)?;
        let yes = reachability::reachable_pairs(
            &graph,
            Sessions::VISIBILITY,
            &pairs,
            TRIED_MAX,
            self.budget,
        )?;
        let mut proofs = Vec::new();
        for &at in yes.iter().take(TRIED_MAX) {
            proofs.extend(self.proof(&past, &graph, queries[at])?);
        }
        let Some(proof) = shortest(proofs) else { return Ok(false) };
        found.add(past.anomaly(), || proof);
        Ok(true)
    }

    /// The first auxiliary node. There is one per version, leading to all later observed elements,
    /// and one per key, leading to its tail.
    const fn later(past: &CausalPast<'_, '_>) -> u32 {
        past.nodes()
    }

    /// The node that leads to a key's unobserved elements.
    fn tail(&self, past: &CausalPast<'_, '_>, key: u32) -> u32 {
        Self::later(past) + self.versions.length() as u32 + key
    }

    fn graph_of(&self, past: &CausalPast<'_, 'h>) -> Result<Graph, Stop> {
        let Self { txns, versions, data, .. } = self;
        let keys = txns.key_count() as u32;
        past.graph(|edges| {
            for key in 0..keys {
                if edges.should_stop() {
                    break;
                }
                let order = versions.order(key);
                for (length, &value) in (0..).zip(order) {
                    let after = self.after(key, length, Self::later(past));
                    // Only the first occurrence of a repeated element counts.
                    let is_first = versions.place(value) == length + 1;
                    if let Some(write) = past.wrote(value).filter(|_| is_first) {
                        edges.push(after, write, Rel::AUX);
                    }
                    if length as usize + 1 < order.len() {
                        edges.push(after, after + 1, Rel::AUX);
                    }
                }
                for write in data.tail(key).iter().filter_map(|unseen| past.wrote(unseen.value)) {
                    edges.push(self.tail(past, key), write, Rel::AUX);
                }
            }
            let shown = self.tail(past, keys);
            self.add_shown(shown, edges, |value| past.wrote(value), |txn, at| past.sees(txn, at));
            shown + versions.length() as u32
        })
    }

    fn queries(&self, past: &CausalPast<'_, 'h>) -> Result<ReservedVec<Query>, Exhausted> {
        let Self { txns, versions, .. } = self;
        let later = |key: u32, length: u32| {
            let is_last = length as usize == versions.order(key).len();
            (!is_last).then(|| self.after(key, length, Self::later(past)))
        };
        let mut queries = ReservedVec::new(self.budget);
        let reads = past.reads().filter(|(.., mop)| Versions::divergent(mop.data).is_none());
        for read in self.budget.pace(reads) {
            let (txn, at, read) = read?;
            let missing =
                later(read.key(), read.data).into_iter().chain([self.tail(past, read.key())]);
            let to = past.sees(txn, at);
            queries.extend(missing.map(|from| Query { txn, at, to, from }))?;
        }
        for txn in self.budget.pace(txns.committed()) {
            let txn = txn?;
            for (at, mop) in txns.mops(txn).iter().enumerate().filter(|(_, mop)| mop.is_write()) {
                let place = versions.place(mop.data);
                if place > 0 && txns.writer(mop.data) == Some(txn) {
                    let above = later(mop.key(), place);
                    let to = past.done(txn, at);
                    queries.extend(above.map(|from| Query { txn, at, to, from }).into_iter())?;
                }
            }
        }
        Ok(queries)
    }

    /// Builds the proof for a query whose answer is yes.
    fn proof(
        &self,
        past: &CausalPast<'_, 'h>,
        graph: &Graph,
        Query { txn, at, to, from }: Query,
    ) -> Result<Option<Proof<'h>>, Stop> {
        let txns = self.txns;
        let Some((write, mut steps)) = past.steps(graph, (from, to))? else { return Ok(None) };
        let mop = txns.mops(txn)[at];
        if !mop.is_write() {
            return Ok(Some(past.missed((write, steps), (txn, at), Vec::new())));
        }
        let Some(first) = steps.first() else { return Ok(None) };
        let because = EdgeReason::Overwrote {
            key: txns.key_value(mop.key()),
            before: txns.original_value(mop.data),
            after: txns.original_value(write.data),
            reader: txns.invoke(self.versions.longest_reader(txns, mop.key())),
            seen: true,
        };
        steps.push(Step { from: txns.invoke(txn), to: first.from, because });
        Ok(Some(Proof::Unseen { older: Vec::new(), steps }))
    }
}
