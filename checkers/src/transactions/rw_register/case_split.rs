//! Backtracking search for a version order without G-single (PROOFS.md, S16).
//!
//! Saturation may leave versions unordered. If the likely order has a G-single, the search picks
//! two unordered versions on that cycle and tries both orders.

use super::saturation::{Saturated, Saturation, VersionPair};
use crate::Exhausted;
use crate::graph::reachability;
use crate::graph::{Graph, Rel, Rels, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::facts::{Read, Writers};
use crate::transactions::dependencies::timing::{OrderKind, Times};
use crate::transactions::order::polygraph::{Choices, Polygraph, Violated};
use crate::transactions::witness::certificate::{Proof, Visibility};

/// The maximum number of cases to explore.
const CASES_MAX: u32 = 1 << 10;

/// The result of the search for a version order.
pub(crate) enum SearchResult<'h> {
    /// An order without G-single exists.
    Found,
    /// Every order has a G-single.
    Refuted(Proof<'h>),
    /// The search gave up.
    Open,
}

/// The result of trying the likely version order.
enum Likely {
    /// The order has no G-single.
    Fits,
    /// The order has a G-single that depends on this unproven pair.
    Ambiguous(VersionPair),
    /// The order has a G-single with no unproven pair.
    Wrong,
}

/// A constraint source that accepts any order and records it.
struct Places<'a>(&'a mut Vec<u32>);

impl Choices for Places<'_> {
    fn violated(&mut self, place: &[u32], _choices: &mut Violated<'_>) -> Result<(), Exhausted> {
        place.clone_into(self.0);
        Ok(())
    }
}

impl<'h> Saturation<'_, 'h> {
    /// Searches for a version order without G-single.
    pub(crate) fn search(&self) -> Result<SearchResult<'h>, Stop> {
        self.search_among(&mut Vec::new(), &mut 0)
    }

    fn search_among(
        &self,
        assumed: &mut Vec<VersionPair>,
        cases: &mut u32,
    ) -> Result<SearchResult<'h>, Stop> {
        *cases += 1;
        let known = match self.saturate(Visibility::Past, assumed)? {
            Saturated::Ordered(known) => known,
            Saturated::Refuted(proof) => return Ok(SearchResult::Refuted(proof)),
        };
        let pair = match self.likely(&known)? {
            Likely::Fits => return Ok(SearchResult::Found),
            Likely::Ambiguous(pair) if *cases < CASES_MAX => pair,
            Likely::Ambiguous(_) | Likely::Wrong => return Ok(SearchResult::Open),
        };
        // Release the memory before recursing.
        drop(known);
        let mut proofs = Vec::new();
        // The likely order failed, so try its reverse first.
        for pair in [pair.reversed(), pair] {
            assumed.push(pair);
            let searched = self.search_among(assumed, cases)?;
            assumed.pop();
            let SearchResult::Refuted(proof) = searched else { return Ok(searched) };
            let (key, before, after) = self.texts(&pair);
            if !proof.assumes(key, before, after) {
                return Ok(SearchResult::Refuted(proof));
            }
            proofs.push(((key, before, after), Box::new(proof)));
        }
        let mut proofs = proofs.into_iter();
        let Some(((key, one, other), first)) = proofs.next() else { return Ok(SearchResult::Open) };
        let Some((_, second)) = proofs.next() else { return Ok(SearchResult::Open) };
        Ok(SearchResult::Refuted(Proof::Cases { key, one, other, first, second }))
    }

    /// Each node's position in a topological order of `known`, with ties broken by completion time.
    pub(crate) fn likely_positions(&self, known: &Graph) -> Result<Vec<u32>, Stop> {
        let Self { txns, facts, budget } = self;
        let times = |txn: u32| txns.end(txn);
        let mut places = Vec::new();
        Polygraph::new(known, &times, Places(&mut places), budget)?.solve(usize::MAX)?;
        let place = |&txn: &u32| places.get(txn as usize).copied().unwrap_or(NONE);
        Ok(facts.txns.iter().map(place).collect())
    }

    /// Tries the version order that extends `known` by completion time.
    fn likely(&self, known: &[VersionPair]) -> Result<Likely, Stop> {
        let Self { facts, budget, .. } = self;
        let graph = self.graph(known)?;
        let places = self.likely_positions(&graph)?;
        let txn = |node: u32| facts.txns[node as usize];
        let ordered = facts.in_order(|node| places[node as usize], budget)?;
        let likely = ordered.graph(OrderKind::Data, budget)?;
        let single = reachability::single(&likely, facts.txns.len() as u32, Rels::FLOW, budget)?;
        let Some((reader, next)) = single else { return Ok(Likely::Fits) };
        // Candidates are the cycle's ww edges and the pair behind its rw edge.
        let path = likely.path(next, reader, Rels::FLOW, budget)?.unwrap_or_default();
        let ends = path.iter().skip(1).map(|&(node, _)| node).chain([reader]);
        let over = path.iter().zip(ends).filter(|((_, rel), _)| *rel == Rel::WW);
        let mut pairs: Vec<(u32, u32)> = over.map(|(&(from, _), to)| (from, to)).collect();
        let is_missed = |read: &&Read| {
            read.reader == reader
                && read.writer != NONE
                && ordered.writers_of(read.key).chain.contains(&next)
        };
        pairs.extend(facts.reads.iter().filter(is_missed).map(|read| (read.writer, next)));
        let ends: Vec<(u32, u32)> = pairs.iter().map(|&(a, b)| (txn(b), txn(a))).collect();
        let certain = reachability::reachable_pairs(&graph, Rels::FLOW, &ends, usize::MAX, budget)?;
        let open = (0..pairs.len()).find(|at| !certain.contains(at));
        let doubtful = open.and_then(|at| {
            let (before, after) = pairs[at];
            let both = |&(_, Writers { chain, .. }, _): &(u32, Writers<'_>, &[Read])| {
                chain.contains(&before) && chain.contains(&after)
            };
            let (key, ..) = ordered.by_key().find(both)?;
            Some(VersionPair { before: txn(before), after: txn(after), key, reader: NONE })
        });
        Ok(doubtful.map_or(Likely::Wrong, Likely::Ambiguous))
    }
}
