//! The precedence graph that the checkers of registers, transactions and fencing share, and the graph
//! of a witness. petgraph stores and searches them.
//!
//! A checker adds a node for each operation, and an edge for each reason that one must precede another
//! (`digraph`, `relation`, `order`). A topological order then explains the history. Otherwise there
//! is a cycle (`scc`), and a short one (`paths`) becomes the witness that reports draw (`witness`).

mod digraph;
mod order;
mod paths;
mod reachability;
mod relation;
mod scc;
mod witness;

pub(crate) use digraph::{Edge, Graph, Node, NodeRange};
pub(crate) use paths::Path;
pub(crate) use relation::{Relation, Relations};
pub(crate) use witness::has_cycle;
