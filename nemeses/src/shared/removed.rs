//! The nodes that changes of membership keep out of the cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use deposed_core::minority;

use crate::lock;

/// The nodes of a run that are leaving the cluster, out of it, or not yet ready after their return.
#[derive(Clone, Default)]
pub struct Removed(Arc<Mutex<BTreeSet<String>>>);

impl Removed {
    /// Returns the nodes, sorted by name.
    pub(crate) fn nodes(&self) -> Vec<String> {
        lock(&self.0).iter().cloned().collect()
    }

    /// Adds a node, unless those that remain would be no majority of all `replicas`. They can then
    /// finish any change alone, whichever of the others count as members.
    pub(crate) fn reserve(&self, node: &str, replicas: usize) -> bool {
        let mut nodes = lock(&self.0);
        nodes.len() < minority(replicas) && nodes.insert(node.to_owned())
    }

    /// Takes out nodes that are members again.
    pub(crate) fn release(&self, nodes: &[String]) {
        lock(&self.0).retain(|node| !nodes.contains(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_minority_is_out_at_a_time() {
        for (replicas, expected) in [(2, 0), (3, 1), (4, 1), (5, 2)] {
            let removed = Removed::default();
            let reserved = ["n1", "n1", "n2", "n3"].map(|node| removed.reserve(node, replicas));
            assert_eq!(reserved.into_iter().filter(|&is_reserved| is_reserved).count(), expected);
            assert_eq!(removed.nodes().len(), expected);
        }
    }
}
