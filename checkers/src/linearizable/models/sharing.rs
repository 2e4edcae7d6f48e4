//! Hashing and size estimates for states built from persistent data structures.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Hashes one element, with enough mixing that element hashes can be summed into a state's hash.
pub(super) fn hash(part: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    part.hash(&mut hasher);
    hasher.finish()
}

/// The overhead of a reference-counted allocation, in bytes.
const SHARED: usize = 16;

/// The bytes allocated by a push onto a persistent list.
pub(super) const fn list_bytes<Item>() -> usize {
    2 * SHARED + 2 * size_of::<usize>() + size_of::<Item>()
}

/// The bytes allocated by an insertion into a persistent red-black tree of `len` entries. Assumes
/// the worst-case depth, which ascending insertions reach.
pub(super) const fn tree_bytes<Entry>(len: usize) -> usize {
    let depth = 2 * (len + 1).ilog2() as usize;
    SHARED + size_of::<Entry>() + depth * (SHARED + 4 * size_of::<usize>())
}
