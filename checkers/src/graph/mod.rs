//! Graphs of dependencies and of witnesses. petgraph stores and searches them.

mod digraph;
mod paths;
mod reachability;
mod relation;
mod scc;
mod witness;

pub(crate) use digraph::{Edge, Graph, Node, NodeRange};
pub(crate) use paths::Path;
pub(crate) use relation::{Relation, Relations};
pub(crate) use witness::has_cycle;
