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
    /// The first and last moment at which it may have happened.
    pub(super) during: (Position, Position),
    /// The leader that served it. A node does not supersede itself.
    pub(super) leader: Option<NodeId>,
}

impl Event {
    pub(super) const fn during(span: Span, token: i64) -> Self {
        Self { token, during: (span.invocation, span.completion), leader: None }
    }
}

/// Returns for each event the one that superseded it, if any: of those that ended before it began,
/// the first with the greatest token, provided that this is greater than its own.
pub(super) fn superseded_in_real_time(events: &[Event]) -> Vec<Option<usize>> {
    shortest_cycles(events, Relation::Order)
}

/// The same for the tokens of a log. Of equal tokens, the nearest supersedes.
pub(super) fn superseded_in_log(tokens: impl Iterator<Item = i64>) -> Vec<Option<usize>> {
    let event = |(line, token)| Event { token, during: (line, line), leader: None };
    shortest_cycles(&Vec::from_iter((0..).map(Position::new).zip(tokens).map(event)), Relation::Log)
}

/// Returns for each event the other end of a cycle that enters it by an edge of the `observed` order.
fn shortest_cycles(events: &[Event], observed: Relation) -> Vec<Option<usize>> {
    let mut graph = Graph::new(events.len());
    let nodes = || Node::range(events.len()).zip(events);
    graph.add_order(observed, nodes().map(|(node, event)| (node, event.during.0, event.during.1)));
    graph.add_order(Relation::Token, nodes().map(|(node, event)| (node, event.token, event.token)));
    let mut superseded = vec![None; events.len()];
    if graph.topological_order().is_some() {
        return superseded;
    }
    // Every anomaly is counted, so one pass over a component finds the cycles of all its members.
    for component in graph.cyclic_components(Relations::ALL) {
        let members = component.into_iter().filter(|&node| graph.is_primary(node));
        let mut by_begin = Vec::from_iter(members.map(Node::index));
        let mut by_end = by_begin.clone();
        by_begin.sort_by_key(|&at| events[at].during.0);
        by_end.sort_by_key(|&at| events[at].during.1);
        let mut by_end = by_end.into_iter().peekable();
        let mut greatest = BestOfOthers::new();
        let source = |at: usize| events[at].leader.ok_or(at);
        for at in by_begin {
            while let Some(earlier) =
                by_end.next_if(|&index| events[index].during.1 < events[at].during.0)
            {
                let nearness = if observed == Relation::Log { earlier } else { 0 };
                greatest.add(source(earlier), (events[earlier].token, nearness), earlier);
            }
            let newer =
                greatest.get(source(at)).filter(|&((token, _), _)| token > events[at].token);
            superseded[at] = newer.map(|(_, newer)| newer);
        }
    }
    superseded
}
