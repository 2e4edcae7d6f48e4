//! Finding dependency cycles and classifying them as Adya's anomalies.
//!
//! Each strongly connected component is searched for the most severe kinds first, skipping kinds
//! that are already implied. Components and reachability decide whether a kind is present, so
//! cycles are never enumerated. A shortest-path search then extracts one example.
//!
//! Cycles without adjacent rw edges, which violate snapshot isolation, are found in the event graph
//! (Cerone & Gotsman, PODC 2016; PROOFS.md, S2).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::events::Events;
use super::timing::{OrderKind, Span, Times, add_order};
use crate::Budget;
use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Graph, Path, Rel, Rels, Stop};
use crate::transactions::levels;

/// The number of cycles kept per kind.
const SHOWN_MAX: usize = 8;

/// The number of starting points tried per component when looking for a short cycle.
const STARTS_MAX: usize = 16;

/// The length of the shortest possible cycle.
const STEPS_MIN: usize = 2;

/// A cycle of transactions: each step's relation leads to the transaction of the next step, and
/// that of the last one to the first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cycle {
    pub(crate) name: &'static str,
    /// The meaning of the cycle's order edges, or `Data` if it has none.
    pub(crate) order: OrderKind,
    pub(crate) steps: Vec<(u32, Rel)>,
}

/// The cycles found in a graph.
#[derive(Debug, Default)]
pub(crate) struct Cycles {
    /// The shortest cycles of each kind, most severe kind first.
    pub(crate) shown: Vec<Cycle>,
    /// The number of components that contain each kind.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

/// Finds cycles of data dependencies. The first `txn_count` nodes are transactions and the rest are
/// auxiliary.
pub(crate) fn of_data(graph: &Graph, txn_count: u32, budget: &Budget) -> Result<Cycles, Stop> {
    find(graph, txn_count, OrderKind::Data, &[][..], budget)
}

/// Finds cycles of data dependencies and of the graph's `order` edges.
pub(crate) fn find(
    graph: &Graph,
    txn_count: u32,
    order: OrderKind,
    times: &(impl Times + ?Sized),
    budget: &Budget,
) -> Result<Cycles, Stop> {
    let all = Rels::DATA.with(Rel::ORDER);
    let components = graph.components(all, budget)?;
    let mut cycles = Cycles::default();
    if components.is_acyclic() {
        return Ok(cycles);
    }
    let cyclic = components.cyclic(budget)?;

    let mut shown: BTreeMap<&'static str, Vec<Cycle>> = BTreeMap::new();
    for members in cyclic.iter() {
        budget.check()?;
        let part = Component {
            graph: graph.induced(members, budget)?,
            txn_count: members.partition_point(|&node| node < txn_count) as u32,
            members,
            budget,
        };

        for cycle in part.search(order, times)? {
            *cycles.counts.entry(cycle.name).or_default() += 1;
            let best = shown.entry(cycle.name).or_default();
            let at = best.partition_point(|other| other.steps.len() <= cycle.steps.len());
            if at < SHOWN_MAX {
                best.insert(at, cycle);
                best.truncate(SHOWN_MAX);
            }
        }
    }
    cycles.shown = shown.into_values().flatten().collect();
    cycles.shown.sort_by_key(|cycle| levels::severity(cycle.name));
    Ok(cycles)
}

/// A strongly connected component.
struct Component<'a> {
    graph: Graph,
    members: &'a [u32],
    /// The number of leading nodes that are transactions.
    txn_count: u32,
    budget: &'a Budget,
}

impl Component<'_> {
    fn search(&self, order: OrderKind, times: &(impl Times + ?Sized)) -> Result<Vec<Cycle>, Stop> {
        let mut found: Vec<Cycle> = Vec::new();
        self.search_over(Order { rels: Rels(0), kind: OrderKind::Data }, &mut found)?;
        if order != OrderKind::Data {
            self.search_over(Order { rels: Rel::ORDER.set(), kind: order }, &mut found)?;
        }
        let is_of_time = |cycle: &Cycle| cycle.order == OrderKind::RealTime;
        if found.iter().any(is_of_time) {
            // A cycle that needs only process order rules out more levels, so prefer it.
            let by_session = Order { rels: Rel::ORDER.set(), kind: OrderKind::Process };
            self.in_sessions(times)?.search_over(by_session, &mut found)?;
            let named = |cycle: &Cycle| (cycle.order == OrderKind::Process).then_some(cycle.name);
            let in_sessions: Vec<&str> = found.iter().filter_map(named).collect();
            let is_more =
                |cycle: &Cycle| !in_sessions.iter().any(|name| levels::implies(name, cycle.name));
            found.retain(|cycle| !is_of_time(cycle) || is_more(cycle));
        }
        Ok(found)
    }

    /// The same component with process order in place of real-time order.
    fn in_sessions(&self, times: &(impl Times + ?Sized)) -> Result<Self, Stop> {
        let txns = self.members[..self.txn_count as usize].iter();
        let spans = ReservedVec::of(txns.map(|&txn| Span::of(times, txn)), self.budget)?;
        let nodes = self.graph.nodes() as u32;
        let graph = Graph::build(self.budget, |edges| {
            for from in 0..nodes {
                let data = self.graph.out(from).filter(|(_, rel)| *rel != Rel::ORDER);
                edges.extend(data.map(|(to, rel)| (from, to, rel)));
            }
            add_order(OrderKind::Process, &spans[..], nodes, edges)
        })?;
        Ok(Self { graph, ..*self })
    }

    /// Searches for each kind of cycle over the data and `order` edges, most severe first.
    fn search_over(&self, order: Order, found: &mut Vec<Cycle>) -> Result<(), Stop> {
        for (base, rels) in [(Kind::G0, Rels::WW), (Kind::G1c, Rels::FLOW)] {
            if !order.is_implied(base, found) {
                let cycle = self.through_any_node(rels.union(order.rels))?;
                self.add(cycle, order, found);
            }
        }
        // Anything that implies G-single also implies G-nonadjacent.
        if !order.is_implied(Kind::Single, found) {
            let events = Events::snapshot(
                &self.graph,
                self.txn_count,
                Rels::DATA.union(order.rels),
                self.budget,
            )?;
            let rw = events.cyclic_rw_edges(&self.graph, self.budget)?;
            let flow = Rels::FLOW.union(order.rels);
            let single =
                reachability::reachable_pairs(&self.graph, flow, &rw, STARTS_MAX, self.budget)?;
            let cycle = if !single.is_empty() {
                let rw: Vec<(u32, u32)> = single.iter().map(|&i| rw[i]).collect();
                self.through_edges(&rw, |edge| self.close(edge, flow))?
            } else if !order.is_implied(Kind::Nonadjacent, found) {
                self.through_edges(&rw, |edge| {
                    Ok(events.cycle_through(edge, self.budget)?.map(simplify_cycle))
                })?
            } else {
                None
            };
            self.add(cycle, order, found);
        }
        if !order.is_implied(Kind::G2, found) {
            let rels = Rels::DATA.union(order.rels);
            let components = self.graph.components(rels, self.budget)?;
            let is_in = |a, b| components.same(a, b);
            let rw = self.graph.rw_edges(self.txn_count, is_in, self.budget)?;
            let cycle = self.through_edges(&rw, |edge| self.close(edge, rels))?;
            self.add(cycle, order, found);
        }
        Ok(())
    }

    fn add(&self, cycle: Option<Path>, order: Order, found: &mut Vec<Cycle>) {
        let Some(path) = cycle else { return };
        let steps: Vec<(u32, Rel)> =
            path.into_iter().map(|(node, rel)| (self.members[node as usize], rel)).collect();
        let kind = Kind::of(&steps);

        let ordered = steps.iter().any(|(_, rel)| *rel == Rel::ORDER);
        let order = if ordered { order.kind } else { OrderKind::Data };
        let name = kind.name(order);
        if !found.iter().any(|known| levels::implies(known.name, name)) {
            found.push(Cycle { name, order, steps });
        }
    }

    fn degree(&self, node: u32) -> usize {
        self.graph.out(node).len()
    }

    /// A short cycle over some relations, if there is one.
    fn through_any_node(&self, rels: Rels) -> Result<Option<Path>, Stop> {
        let components = self.graph.components(rels, self.budget)?;
        let cyclic = components.cyclic(self.budget)?;
        let Some(smallest) = cyclic.iter().min_by_key(|members| members.len()) else {
            return Ok(None);
        };
        let starts = smallest.iter().copied().filter(|&node| node < self.txn_count);
        let mut starts = ReservedVec::of(starts, self.budget)?;
        starts.sort_by_key(|&node| self.degree(node));
        starts.truncate(STARTS_MAX);
        let mut best: Option<Path> = None;
        for &node in starts.iter() {
            best = shorter(best, self.path(node, node, rels)?);
            if best.as_ref().is_some_and(|best| best.len() <= STEPS_MIN) {
                break;
            }
        }
        Ok(best)
    }

    /// The shortest cycle that `close` finds through a sample of `edges`.
    fn through_edges(
        &self,
        edges: &[(u32, u32)],
        close: impl Fn((u32, u32)) -> Result<Option<Path>, Stop>,
    ) -> Result<Option<Path>, Stop> {
        let mut edges = ReservedVec::of(edges.iter().copied(), self.budget)?;
        edges.sort_by_key(|&(a, b)| self.degree(a) + self.degree(b));
        edges.truncate(STARTS_MAX);
        let mut best: Option<Path> = None;
        for &edge in edges.iter() {
            best = shorter(best, close(edge)?);
            if best.as_ref().is_some_and(|best| best.len() <= STEPS_MIN) {
                break;
            }
        }
        Ok(best)
    }

    /// A short cycle that begins with an rw edge and returns over `rels`.
    fn close(&self, (from, to): (u32, u32), rels: Rels) -> Result<Option<Path>, Stop> {
        Ok(self.path(to, from, rels)?.map(|back| [vec![(from, Rel::RW)], back].concat()))
    }

    /// A path through few transactions, with the auxiliary nodes left out.
    fn path(&self, from: u32, to: u32, rels: Rels) -> Result<Option<Path>, Stop> {
        let path = self.graph.cheapest_path(
            from,
            to,
            rels,
            |node, _| node < self.txn_count,
            self.budget,
        )?;
        Ok(path.map(|path| path.into_iter().filter(|&(node, _)| node < self.txn_count).collect()))
    }
}

/// The shorter of two cycles, preferring the first.
fn shorter(one: Option<Path>, other: Option<Path>) -> Option<Path> {
    one.into_iter().chain(other).min_by_key(Vec::len)
}

/// Reduces a closed walk without adjacent rw edges to a simple cycle without them, by splitting it
/// at repeated transactions (Lemma S2).
fn simplify_cycle(mut cycle: Path) -> Path {
    while let Some((from, to)) = repetition(&cycle) {
        let inner: Path = cycle.drain(from..to).collect();
        let good = |part: &Path| Kind::of(part) != Kind::G2;
        let has_rw = |part: &Path| part.iter().any(|(_, rel)| *rel == Rel::RW);
        cycle = [inner, cycle]
            .into_iter()
            .filter(good)
            .min_by_key(|part| (Reverse(has_rw(part)), part.len()))
            .unwrap_or_default();
    }
    cycle
}

/// Two positions in a closed walk that hold the same transaction.
pub(crate) fn repetition(cycle: &Path) -> Option<(usize, usize)> {
    let mut places: FxHashMap<u32, usize> = FxHashMap::default();
    cycle.iter().enumerate().find_map(|(at, (node, _))| Some((places.insert(*node, at)?, at)))
}

/// The order edges that a search may follow.
#[derive(Debug, Clone, Copy)]
struct Order {
    rels: Rels,
    kind: OrderKind,
}

impl Order {
    fn is_implied(self, kind: Kind, found: &[Cycle]) -> bool {
        found.iter().any(|cycle| levels::implies(cycle.name, kind.name(self.kind)))
    }
}

/// The classification of a cycle by its data dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    G0,
    G1c,
    Single,
    Nonadjacent,
    G2,
}

impl Kind {
    fn of(cycle: &[(u32, Rel)]) -> Self {
        let is_rw = |at: usize| cycle[at % cycle.len()].1 == Rel::RW;
        match (0..cycle.len()).filter(|&at| is_rw(at)).count() {
            0 if cycle.iter().any(|(_, rel)| *rel == Rel::WR) => Self::G1c,
            0 => Self::G0,
            1 => Self::Single,
            _ if (0..cycle.len()).any(|at| is_rw(at) && is_rw(at + 1)) => Self::G2,
            _ => Self::Nonadjacent,
        }
    }

    const fn name(self, order: OrderKind) -> &'static str {
        match (self, order) {
            (Self::G0, OrderKind::Data) => "G0",
            (Self::G0, OrderKind::Process) => "G0-process",
            (Self::G0, OrderKind::RealTime) => "G0-realtime",
            (Self::G1c, OrderKind::Data) => "G1c",
            (Self::G1c, OrderKind::Process) => "G1c-process",
            (Self::G1c, OrderKind::RealTime) => "G1c-realtime",
            (Self::Single, OrderKind::Data) => "G-single-item",
            (Self::Single, OrderKind::Process) => "G-single-item-process",
            (Self::Single, OrderKind::RealTime) => "G-single-item-realtime",
            (Self::Nonadjacent, OrderKind::Data) => "G-nonadjacent-item",
            (Self::Nonadjacent, OrderKind::Process) => "G-nonadjacent-item-process",
            (Self::Nonadjacent, OrderKind::RealTime) => "G-nonadjacent-item-realtime",
            (Self::G2, OrderKind::Data) => "G2-item",
            (Self::G2, OrderKind::Process) => "G2-item-process",
            (Self::G2, OrderKind::RealTime) => "G2-item-realtime",
        }
    }
}
