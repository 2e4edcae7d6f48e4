//! Strongly connected components.

use index_vec::{IndexVec, index_vec};
use petgraph::algo::kosaraju_scc;

use super::{Edge, Graph, Node, Relation, Relations};
use crate::id::id_type;

id_type! {
    /// A strongly connected component. No edge leads to a component with a higher id.
    pub(super) struct ComponentId;
}

/// The strongly connected components of a graph.
pub(super) struct Components {
    pub(super) members: IndexVec<ComponentId, Vec<Node>>,
    pub(super) containing: IndexVec<Node, ComponentId>,
}

impl Graph {
    /// The strongly connected components of the edges that have one of `relations`.
    pub(super) fn components(&self, relations: Relations) -> Components {
        // `tarjan_scc` recurses, which overflows the stack on long histories.
        let found = kosaraju_scc(&self.view(relations)).into_iter();
        let members: IndexVec<ComponentId, Vec<Node>> =
            found.map(|nodes| nodes.into_iter().map(Node::from).collect()).collect();
        let mut containing = index_vec![ComponentId::new(0); self.node_count()];
        for (component, nodes) in members.iter_enumerated() {
            nodes.iter().for_each(|&node| containing[node] = component);
        }
        Components { members, containing }
    }

    /// Whether the graph has no cycle of two or more nodes.
    pub(crate) fn is_acyclic(&self) -> bool {
        self.cyclic_components(Relations::ALL).is_empty()
    }

    /// The sorted members of each component that has several, ordered by their first member.
    pub(crate) fn cyclic_components(&self, relations: Relations) -> Vec<Vec<Node>> {
        let mut cyclic = self.components(relations).members.raw;
        cyclic.retain(|members| members.len() > 1);
        cyclic.iter_mut().for_each(|members| members.sort_unstable());
        cyclic.sort_unstable();
        cyclic
    }

    /// The rw edges that lie on a cycle of `relations`, sorted.
    pub(crate) fn cyclic_rw_edges(&self, relations: Relations) -> Vec<Edge> {
        let Components { containing, .. } = self.components(relations);
        let rw = self.edges(Relations::NONE.with(Relation::Rw));
        let mut cyclic = Vec::from_iter(rw.filter(|rw| containing[rw.from] == containing[rw.to]));
        cyclic.sort_unstable();
        cyclic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_cycle_does_not_overflow_the_stack() {
        const NODES: usize = 200_000;
        let work = || {
            let edges = (0..NODES).map(|from| (from, (from + 1) % NODES, Relation::Ww));
            Graph::from_triples(NODES, edges).components(Relations::WW).members.len()
        };
        let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(work);
        assert_eq!(thread.map(|t| t.join().ok()).ok().flatten(), Some(1));
    }
}
