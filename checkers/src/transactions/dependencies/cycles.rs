//! Finding dependency cycles and classifying them as Adya's anomalies.
//!
//! A graph can have exponentially many cycles, so they are never enumerated. Whether a strongly
//! connected component has a cycle of some kind is a question of components and reachability:
//!
//! | kind | edges | test |
//! |---|---|---|
//! | G0 | ww | the ww edges alone have a cycle |
//! | G1c | ww, wr | the ww and wr edges have a cycle |
//! | G-single | one rw | ww and wr edges lead from the target of an rw edge to its source |
//! | G-nonadjacent | no two rw in a row | an rw edge lies on a cycle of [`Events`] |
//! | G2 | any | an rw edge lies on a cycle |
//!
//! A shortest-path search then extracts one example. Kinds are tried from the top, skipping those
//! that are implied. If T1 reads a write of T2 and misses another, `T1 -rw-> T2 -wr-> T1` is
//! reported as G-single and not also as G2. The search is then repeated with the order edges, for
//! kinds such as G0-realtime.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::events::Events;
use super::timing::{OrderKind, add_order};
use crate::graph::{Edge, Graph, Node, Path, Relation, Relations};
use crate::transactions::txns::{Spans, TxnId};
use crate::{Budget, Exhausted, consistency};

/// The number of cycles kept per kind.
const SHOWN_MAX: usize = 8;

/// The number of starting points tried when looking for a short cycle.
const STARTS_MAX: usize = 16;

/// A cycle of primary nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cycle {
    /// The name of the anomaly.
    pub(crate) name: &'static str,
    kind: Kind,
    /// The meaning of the cycle's order edges, or `Data` if it has none.
    pub(crate) order: OrderKind,
    pub(crate) edges: Path,
}

/// The cycles found in a graph.
#[derive(Debug, Default)]
pub(crate) struct Cycles {
    /// The shortest cycles of each kind, most severe kind first.
    pub(crate) shown: Vec<Cycle>,
    /// The number of components that contain each kind.
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

/// Finds the cycles of a graph of transactions whose order edges are those of `order`.
pub(crate) fn find_cycles(
    graph: &Graph,
    order: OrderKind,
    spans: &Spans,
    budget: &Budget,
) -> Result<Cycles, Exhausted> {
    let mut counts = BTreeMap::new();
    let mut shown: BTreeMap<&'static str, Vec<Cycle>> = BTreeMap::new();
    for members in graph.cyclic_components(Relations::DATA.with(Relation::Order)) {
        for cycle in cycles_in_component(graph, &members, order, spans, budget)? {
            *counts.entry(cycle.name).or_default() += 1;
            let shortest = shown.entry(cycle.name).or_default();
            let rank = shortest.partition_point(|other| other.edges.len() <= cycle.edges.len());
            shortest.insert(rank, cycle);
            shortest.truncate(SHOWN_MAX);
        }
    }
    let mut shown: Vec<Cycle> = shown.into_values().flatten().collect();
    shown.sort_by_key(|cycle| consistency::severity(cycle.name));
    Ok(Cycles { shown, counts })
}

/// One cycle of each kind in a strongly connected component, without the implied kinds.
fn cycles_in_component(
    graph: &Graph,
    members: &[Node],
    order: OrderKind,
    spans: &Spans,
    budget: &Budget,
) -> Result<Vec<Cycle>, Exhausted> {
    let component = graph.induced(members);
    let mut found = Vec::new();
    Search { graph: &component, order: OrderKind::Data, found: &mut found, budget }.run()?;
    if order != OrderKind::Data {
        Search { graph: &component, order, found: &mut found, budget }.run()?;
    }
    if found.iter().any(|cycle| cycle.order == OrderKind::RealTime) {
        // A cycle that needs only process order rules out more levels, so prefer it.
        let txns = members[..component.primary_count()].iter();
        let spans: Spans = txns.map(|&node| spans[TxnId::from_node(node)]).collect();
        let mut by_process = component.without_edges();
        by_process.add_edges(component.edges(Relations::DATA));
        add_order(&mut by_process, OrderKind::Process, &spans);
        Search { graph: &by_process, order: OrderKind::Process, found: &mut found, budget }
            .run()?;
        let (by_process, mut others): (Vec<Cycle>, Vec<Cycle>) =
            found.into_iter().partition(|cycle| cycle.order == OrderKind::Process);
        others.retain(|cycle| !is_implied(cycle.kind, cycle.order, &by_process));
        found = [others, by_process].concat();
    }
    for edge in found.iter_mut().flat_map(|cycle| &mut cycle.edges) {
        (edge.from, edge.to) = (members[edge.from.index()], members[edge.to.index()]);
    }
    Ok(found)
}

/// Whether one of the cycles `found` is a special case of `kind` with `order`, or the same.
fn is_implied(kind: Kind, order: OrderKind, found: &[Cycle]) -> bool {
    found.iter().any(|cycle| cycle.kind.implies(kind) && cycle.order <= order)
}

/// A search for each kind of cycle over the data dependencies and one kind of order.
struct Search<'a> {
    graph: &'a Graph,
    order: OrderKind,
    found: &'a mut Vec<Cycle>,
    budget: &'a Budget,
}

impl Search<'_> {
    fn run(mut self) -> Result<(), Exhausted> {
        let Self { graph, order, budget, .. } = self;
        budget.check()?;
        let [ww, flow, all] = [Relations::WW, Relations::FLOW, Relations::DATA]
            .map(|data| if order == OrderKind::Data { data } else { data.with(Relation::Order) });
        for (kind, relations) in [(Kind::G0, ww), (Kind::G1c, flow)] {
            if self.is_wanted(kind) {
                self.add(graph.short_cycle(relations));
            }
        }
        // Anything that implies G-single also implies G-nonadjacent.
        if self.is_wanted(Kind::Single) {
            let events = Events::new(graph, all);
            let rw = events.cyclic_rw_edges();
            let single =
                graph.filter_reachable(flow, &rw, |rw| (rw.to, rw.from), STARTS_MAX, budget)?;
            if !single.is_empty() {
                self.add(short_cycle_through(graph, single, budget, |rw| close(graph, rw, flow))?);
            } else if self.is_wanted(Kind::Nonadjacent) {
                self.add(short_cycle_through(graph, rw, budget, |rw| {
                    events.closed_walk_through(rw).map(simplify)
                })?);
            }
        }
        if self.is_wanted(Kind::G2) {
            let rw = graph.cyclic_rw_edges(all);
            self.add(short_cycle_through(graph, rw, budget, |rw| close(graph, rw, all))?);
        }
        Ok(())
    }

    fn is_wanted(&self, kind: Kind) -> bool {
        !is_implied(kind, self.order, self.found)
    }

    fn add(&mut self, cycle: Option<Path>) {
        let Some(edges) = cycle else { return };
        let uses_order = edges.iter().any(|edge| edge.relation == Relation::Order);
        let order = if uses_order { self.order } else { OrderKind::Data };
        let kind = Kind::classify(&edges);
        if !is_implied(kind, order, self.found) {
            self.found.push(Cycle { name: kind.name(order), kind, order, edges });
        }
    }
}

/// A short one of the cycles that `cycle_through` finds for `edges`.
fn short_cycle_through(
    graph: &Graph,
    mut edges: Vec<Edge>,
    budget: &Budget,
    cycle_through: impl Fn(Edge) -> Option<Path>,
) -> Result<Option<Path>, Exhausted> {
    edges.sort_by_key(|edge| graph.out_degree(edge.from) + graph.out_degree(edge.to));
    let mut best: Option<Path> = None;
    for &edge in edges.iter().take(STARTS_MAX) {
        budget.check()?;
        best = best.into_iter().chain(cycle_through(edge)).min_by_key(Vec::len);
        if best.as_ref().is_some_and(|best| best.len() <= 2) {
            break;
        }
    }
    Ok(best)
}

/// The cycle through the fewest primary nodes that begins with `edge` and returns over `relations`.
fn close(graph: &Graph, edge: Edge, relations: Relations) -> Option<Path> {
    let back = graph.cheapest_path(edge.to, edge.from, relations, |e| graph.is_primary(e.from))?;
    Some(graph.skip_auxiliary([edge].into_iter().chain(back)))
}

/// Reduces a closed walk without adjacent rw edges to a simple cycle without them.
///
/// A walk that visits a transaction twice, such as `a b c b`, splits there into the closed walks
/// `b c` and `a b`. One of them has no adjacent rw edges either (PROOFS.md, S2).
fn simplify(mut walk: Path) -> Path {
    loop {
        let mut visits: FxHashMap<Node, usize> = FxHashMap::default();
        let mut edges = walk.iter().enumerate();
        let repeated = edges.find_map(|(at, edge)| Some(visits.insert(edge.from, at)?..at));
        let Some(repeated) = repeated else { return walk };
        let inner: Path = walk.drain(repeated).collect();
        let has_rw = |part: &Path| part.iter().any(|edge| edge.relation == Relation::Rw);
        let parts = [inner, walk].into_iter().filter(|part| Kind::classify(part) != Kind::G2);
        walk = parts.min_by_key(|part| (Reverse(has_rw(part)), part.len())).unwrap_or_default();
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
    fn classify(cycle: &[Edge]) -> Self {
        let is_rw = |at: usize| cycle[at % cycle.len()].relation == Relation::Rw;
        match (0..cycle.len()).filter(|&at| is_rw(at)).count() {
            0 if cycle.iter().any(|edge| edge.relation == Relation::Wr) => Self::G1c,
            0 => Self::G0,
            1 => Self::Single,
            _ if (0..cycle.len()).any(|at| is_rw(at) && is_rw(at + 1)) => Self::G2,
            _ => Self::Nonadjacent,
        }
    }

    fn implies(self, general: Self) -> bool {
        let is_special_case = matches!(
            (self, general),
            (Self::G0, Self::G1c)
                | (Self::Single, Self::Nonadjacent)
                | (Self::Single | Self::Nonadjacent, Self::G2)
        );
        self == general || is_special_case
    }

    const fn name(self, order: OrderKind) -> &'static str {
        let [data, process, real_time] = match self {
            Self::G0 => ["G0", "G0-process", "G0-realtime"],
            Self::G1c => ["G1c", "G1c-process", "G1c-realtime"],
            Self::Single => ["G-single-item", "G-single-item-process", "G-single-item-realtime"],
            Self::Nonadjacent => {
                ["G-nonadjacent-item", "G-nonadjacent-item-process", "G-nonadjacent-item-realtime"]
            }
            Self::G2 => ["G2-item", "G2-item-process", "G2-item-realtime"],
        };
        match order {
            OrderKind::Data => data,
            OrderKind::Process => process,
            OrderKind::RealTime => real_time,
        }
    }
}
