//! A persistent sequence with an incremental hash, for queue states.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use deposed_history::Value;
use rpds::ListSync;

use super::sharing::{hash, list_bytes};

/// A sequence of values that shares structure with the sequence it was derived from.
#[derive(Debug, Clone)]
pub(super) struct Sequence {
    /// The oldest items, of which the first `removed` have been removed.
    front: Arc<[Value]>,
    removed: usize,
    /// The newer items, newest first. Only the first `back_len` belong to the sequence.
    back: ListSync<Value>,
    back_len: usize,
    /// A rolling hash of the items (Karp and Rabin, 1987).
    hash: u64,
}

/// The number of items moved from `back` to `front` at once. Moving all would be wasteful, because
/// the search may backtrack after one pop.
const MOVED: usize = 256;

/// The base of the rolling hash; it must be odd.
const BASE: u64 = 0x9e37_79b9_7f4a_7c15;

impl Sequence {
    pub(super) fn new(items: &Arc<[Value]>) -> Self {
        let front = Arc::clone(items);
        let hash = items.iter().fold(0, |all: u64, item| extend_hash(all, item));
        Self { front, removed: 0, back: ListSync::new_sync(), back_len: 0, hash }
    }

    pub(super) fn len(&self) -> usize {
        self.front.len() - self.removed + self.back_len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn latest_first(&self) -> impl Iterator<Item = &Value> {
        self.back.iter().take(self.back_len).chain(self.front[self.removed..].iter().rev())
    }

    pub(super) fn push(&mut self, item: &Value) {
        self.back.push_front_mut(item.clone());
        self.back_len += 1;
        self.hash = extend_hash(self.hash, item);
    }

    /// Removes and returns the oldest item.
    pub(super) fn pop(&mut self) -> Option<Value> {
        if self.removed == self.front.len() {
            let stay = self.back_len.saturating_sub(MOVED);
            let mut moved: Vec<Value> =
                self.back.iter().take(self.back_len).skip(stay).cloned().collect();
            moved.reverse();
            (self.front, self.removed, self.back_len) = (moved.into(), 0, stay);
        }
        let first = self.front.get(self.removed)?.clone();
        let place = BASE.wrapping_pow(self.len() as u32 - 1);
        self.hash = self.hash.wrapping_sub(hash(&first).wrapping_mul(place));
        self.removed += 1;
        Some(first)
    }

    pub(super) fn to_vec(&self) -> Vec<Value> {
        let mut items: Vec<Value> = self.latest_first().cloned().collect();
        items.reverse();
        items
    }

    /// The approximate bytes allocated by the last push, or by the last pop if `popped`.
    pub(super) fn bytes(&self, popped: bool) -> usize {
        let new_front = if popped && self.removed == 1 { size_of_val(&*self.front) } else { 0 };
        new_front + list_bytes::<Value>()
    }
}

/// Extends a rolling hash by one item.
fn extend_hash(before: u64, item: &Value) -> u64 {
    before.wrapping_mul(BASE).wrapping_add(hash(item))
}

impl PartialEq for Sequence {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
            && self.len() == other.len()
            && self.latest_first().eq(other.latest_first())
    }
}

impl Eq for Sequence {}

impl Hash for Sequence {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_equal_where_their_items_are() {
        let mut random = crate::random::Random::new(7);
        let mut seen: Vec<(Sequence, Vec<Value>)> = vec![(Sequence::new(&[].into()), Vec::new())];
        for _ in 0..300 {
            let (mut sequence, mut items) = seen[random.below(seen.len() as u64) as usize].clone();
            match random.below(4) {
                0 => sequence = Sequence::new(&items.clone().into()),
                1 => {
                    let first = (!items.is_empty()).then(|| items.remove(0));
                    assert_eq!(sequence.pop(), first);
                }
                _ => {
                    let item = Value::Int(random.below(2) as i64);
                    sequence.push(&item);
                    items.push(item);
                }
            }
            assert_eq!(sequence.is_empty(), items.is_empty());
            assert_eq!(sequence.to_vec(), items);
            for (other, others) in &seen {
                assert_eq!(sequence == *other, items == *others);
                assert!(sequence != *other || hash(&sequence) == hash(other));
            }
            seen.push((sequence, items));
        }
    }
}
