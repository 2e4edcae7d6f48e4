//! A persistent set with an incremental hash, for set states.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use deposed_history::Value;
use rpds::RedBlackTreeSetSync;

use super::sharing::{hash, tree_bytes};

/// A set of values that shares structure with the set it was derived from.
#[derive(Debug, Clone)]
pub(super) struct Elements {
    /// The sorted result of a read.
    read: Arc<[Value]>,
    /// The elements added since that read.
    added: RedBlackTreeSetSync<Value>,
    /// The sum of the elements' hashes.
    hash: u64,
}

/// Whether `some` is a subset of `all`. Both must be sorted.
fn is_subset<'a>(mut some: impl Iterator<Item = &'a Value>, all: &[Value]) -> bool {
    let mut all = all.iter();
    some.all(|one| all.any(|other| other == one))
}

impl Elements {
    /// Creates a set from sorted, distinct elements.
    pub(super) fn new(elements: &Arc<[Value]>) -> Self {
        Self {
            read: Arc::clone(elements),
            added: RedBlackTreeSetSync::new_sync(),
            hash: elements.iter().fold(0, |sum: u64, element| sum.wrapping_add(hash(element))),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.read.len() + self.added.size()
    }

    fn contains(&self, element: &Value) -> bool {
        self.read.binary_search(element).is_ok() || self.added.contains(element)
    }

    pub(super) fn insert(&mut self, element: &Value) {
        if !self.contains(element) {
            self.added.insert_mut(element.clone());
            self.hash = self.hash.wrapping_add(hash(element));
        }
    }

    /// Whether this is a subset of the sorted slice `others`.
    pub(super) fn is_subset(&self, others: &[Value]) -> bool {
        self.len() <= others.len()
            && is_subset(self.read.iter(), others)
            && is_subset(self.added.iter(), others)
    }

    /// The elements in sorted order.
    pub(super) fn to_vec(&self) -> Vec<&Value> {
        let mut all: Vec<&Value> = self.read.iter().chain(&self.added).collect();
        all.sort_unstable();
        all
    }

    /// The approximate bytes allocated by the last insertion.
    pub(super) fn bytes(&self) -> usize {
        tree_bytes::<Value>(self.added.size())
    }
}

impl PartialEq for Elements {
    fn eq(&self, other: &Self) -> bool {
        let is_same = || Arc::ptr_eq(&self.read, &other.read) && self.added.ptr_eq(&other.added);
        self.hash == other.hash && (is_same() || self.to_vec() == other.to_vec())
    }
}

impl Eq for Elements {}

impl Hash for Elements {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}
