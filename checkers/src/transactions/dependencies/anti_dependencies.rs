//! Anti-dependencies from many readers to many writers, using a linear number of edges.
//!
//! One auxiliary node between them is not enough: a transaction that both reads and writes would
//! reach itself. So each writer gets two auxiliary nodes, of which one reaches it and all earlier
//! writers, and the other reaches it and all later writers. With the writers A, B, C and D, the
//! reader B needs two edges: to "A and earlier" and to "C and later".

use crate::graph::{Graph, Node, Relation};
use crate::transactions::txns::TxnId;

/// Connects every reader to every writer except itself. `writers` must be sorted and distinct.
pub(crate) fn add_anti_dependencies(
    graph: &mut Graph,
    readers: impl ExactSizeIterator<Item = TxnId>,
    writers: &[TxnId],
) {
    if readers.len() == 0 {
        return;
    }
    let and_earlier: Vec<Node> = writers.iter().map(|_| graph.add_node()).collect();
    let and_later: Vec<Node> = writers.iter().map(|_| graph.add_node()).collect();
    for (at, &writer) in writers.iter().enumerate() {
        graph.add_edge(and_earlier[at], writer, Relation::Aux);
        graph.add_edge(and_later[at], writer, Relation::Aux);
        if at > 0 {
            graph.add_edge(and_earlier[at], and_earlier[at - 1], Relation::Aux);
            graph.add_edge(and_later[at - 1], and_later[at], Relation::Aux);
        }
    }
    for reader in readers {
        let targets = match writers.binary_search(&reader) {
            Ok(at) => [and_earlier[..at].last(), and_later.get(at + 1)],
            Err(_) => [None, and_later.first()],
        };
        for &target in targets.into_iter().flatten() {
            graph.add_edge(reader, target, Relation::Rw);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_reaches_every_other_writer() {
        for writers in [&[1, 3][..], &[0, 2, 3, 5, 6], &[4], &[]] {
            let writers: Vec<TxnId> = writers.iter().copied().map(TxnId::new).collect();
            let mut graph = Graph::new(8);
            add_anti_dependencies(&mut graph, TxnId::range(8), &writers);
            for reader in TxnId::range(8) {
                let mut reached = Vec::new();
                let mut next: Vec<Node> = graph.successors(reader.into()).collect();
                while let Some(node) = next.pop() {
                    if graph.is_primary(node) {
                        reached.push(TxnId::from_node(node));
                    } else {
                        next.extend(graph.successors(node));
                    }
                }
                reached.sort_unstable();
                let others = writers.iter().filter(|&&writer| writer != reader);
                assert!(reached.iter().eq(others), "{reader:?}: {reached:?}");
            }
        }
    }
}
