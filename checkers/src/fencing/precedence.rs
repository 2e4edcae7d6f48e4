//! The precedence graph of a resource's events that carry a token: grants, writes, or a leader's replies.
//!
//! One kind of edge is the order in which they happened, by real time or by the resource's log. The
//! other leads from smaller to greater tokens. The tokens have been respected if there is no cycle.
//!
//! ```text
//! write under 34 --real time--> write under 33 --token--> write under 34
//! ```
//!
//! Both orders are transitive, so a shortest cycle has one edge of each kind (`PROOFS.md`, F1).

use deposed_history::Position;

use super::facts::{NodeId, Span};
use super::lookup::BestOfOthers;
use crate::graph::{Graph, Node, Relation, Relations};

/// A node of the graph.
#[derive(Clone, Copy)]
pub(super) struct Event {
    /// A fencing token, or an epoch.
    pub(super) token: i64,
    /// The first moment at which it may have happened.
    pub(super) begin: Position,
    /// The last such moment.
    pub(super) end: Position,
    /// The leader that served it. A node does not supersede itself.
    pub(super) leader: Option<NodeId>,
}

impl Event {
    pub(super) const fn during(span: Span, token: i64) -> Self {
        Self { token, begin: span.invocation, end: span.completion, leader: None }
    }
}

/// Returns for each event the one that superseded it, if any: of those that ended before it began,
/// the first with the greatest token, provided that this is greater than its own.
pub(super) fn superseded_in_real_time(events: &[Event]) -> Vec<Option<usize>> {
    shortest_cycles(events, Relation::Order)
}

/// The same for the tokens of a log. Of equal tokens, the nearest supersedes.
pub(super) fn superseded_in_log(tokens: impl Iterator<Item = i64>) -> Vec<Option<usize>> {
    let mut events = Vec::new();
    for (line, token) in (0..).map(Position::new).zip(tokens) {
        events.push(Event { token, begin: line, end: line, leader: None });
    }
    shortest_cycles(&events, Relation::Log)
}

/// Returns for each event the other end of a cycle that enters it by an edge of the `observed` order.
fn shortest_cycles(events: &[Event], observed: Relation) -> Vec<Option<usize>> {
    let mut graph = Graph::new(events.len());
    let nodes = || Node::range(events.len()).zip(events);
    graph.add_order(observed, nodes().map(|(node, event)| (node, event.begin, event.end)));
    graph.add_order(Relation::Token, nodes().map(|(node, event)| (node, event.token, event.token)));
    let mut superseded = vec![None; events.len()];
    if graph.topological_order().is_some() {
        return superseded;
    }
    for component in graph.cyclic_components(Relations::ALL) {
        let members = component.into_iter().filter(|&node| graph.is_primary(node));
        sweep(events, members.map(Node::index).collect(), observed, &mut superseded);
    }
    superseded
}

/// Finds the cycles of all `members` of one component, since every anomaly is counted.
///
/// The sweep visits them as they begin, and keeps the greatest token of those that have ended. If a write under 33
/// begins while that token is 34, the write under 34 has superseded it.
fn sweep(
    events: &[Event],
    members: Vec<usize>,
    observed: Relation,
    superseded: &mut [Option<usize>],
) {
    let mut by_begin = members.clone();
    by_begin.sort_by_key(|&index| events[index].begin);
    let mut by_end = members;
    by_end.sort_by_key(|&index| events[index].end);
    let mut by_end = by_end.into_iter().peekable();

    // An event without a leader is a source of its own, so any other can supersede it.
    let source = |index: usize| events[index].leader.ok_or(index);
    let mut greatest = BestOfOthers::new();
    for current in by_begin {
        while let Some(ended) = by_end.next_if(|&index| events[index].end < events[current].begin) {
            let nearness = if observed == Relation::Log { ended } else { 0 };
            greatest.add(source(ended), (events[ended].token, nearness), ended);
        }
        if let Some(((token, _), newer)) = greatest.get(source(current))
            && token > events[current].token
        {
            superseded[current] = Some(newer);
        }
    }
}
