//! Arena that holds the strings, wide numbers and collection elements of a history.

use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

use super::strings::{Strings, Symbol};
use super::word::{Word, tag};
use crate::Value;

/// Storage behind the [`Word`]s of one history.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    pub(crate) strings: Strings,
    /// Elements of all collections. The keys and values of a map alternate.
    elements: Vec<Word>,
    /// Bit patterns of floats, and of integers that do not fit in a word.
    wide: Vec<u64>,
    /// Direct-mapped cache of recent collections, indexed by a hash of their first elements.
    recent: Vec<Allocation>,
}

/// A range of [`Arena::elements`], with spare capacity to grow in place.
#[derive(Debug, Clone, Copy, Default)]
struct Allocation {
    start: usize,
    len: usize,
    capacity: usize,
}

const CACHE_SLOTS: usize = 1 << 10;
const HASHED_ELEMENTS: usize = 4;

impl Arena {
    #[inline]
    pub(crate) fn int(&mut self, n: i64) -> Word {
        let word = Word::new(tag::SMALL_INT, n as u64);
        if word.small_int() == Some(n) { word } else { self.push_wide(tag::WIDE_INT, n as u64) }
    }

    pub(crate) fn float(&mut self, x: f64) -> Word {
        self.push_wide(tag::FLOAT, x.to_bits())
    }

    fn push_wide(&mut self, tag: u64, bits: u64) -> Word {
        self.wide.push(bits);
        Word::new(tag, self.wide.len() as u64 - 1)
    }

    /// Stores a well-formed decimal number. One that is out of range becomes a literal, so that
    /// different numbers never compare equal.
    pub(crate) fn decimal(&mut self, text: &str) -> Word {
        let text = text.strip_prefix('+').unwrap_or(text);
        if let Ok(n) = text.parse() {
            return self.int(n);
        }
        match text.parse::<f64>() {
            Ok(x) if x.is_finite() && text.contains(['.', 'e', 'E']) => self.float(x),
            _ => self.text(tag::LITERAL, text),
        }
    }

    /// Stores a string, keyword or literal.
    pub(crate) fn text(&mut self, tag: u64, text: &str) -> Word {
        Word::new(tag, self.strings.intern(text).0.into())
    }

    /// Stores a list, set or map, sharing elements with a recent one where either is a prefix of
    /// the other. Without this, repeated reads of a growing list would take quadratic memory.
    pub(crate) fn collection(&mut self, tag: u64, items: &[Word]) -> Word {
        let Self { elements, recent, .. } = self;
        recent.resize(CACHE_SLOTS, Allocation::default());
        let len = items.len();
        let hash = FxBuildHasher.hash_one(&items[..len.min(HASHED_ELEMENTS)]);
        let slot = &mut recent[hash as usize % CACHE_SLOTS];
        let common = len.min(slot.len);
        let matches = common > 0 && elements[slot.start..][..common] == items[..common];
        if matches && len <= slot.capacity {
            elements[slot.start..][common..len].copy_from_slice(&items[common..]);
            slot.len = slot.len.max(len);
        } else {
            // A list that has grown once is likely to grow again.
            let capacity = if matches { 2 * len } else { len };
            *slot = Allocation { start: elements.len(), len, capacity };
            elements.extend_from_slice(items);
            elements.resize(slot.start + capacity, Word::NIL);
        }
        Word::collection(tag, slot.start, len)
    }

    /// Stores an owned value.
    pub(crate) fn pack(&mut self, value: &Value) -> Word {
        let (tag, items): (_, Vec<_>) = match value {
            Value::Nil => return Word::NIL,
            Value::Bool(value) => return Word::bool(*value),
            Value::Int(n) => return self.int(*n),
            Value::Float(x) => return self.float(*x),
            Value::Str(text) => return self.text(tag::STR, text),
            Value::Keyword(text) => return self.text(tag::KEYWORD, text),
            Value::Literal(text) => return self.text(tag::LITERAL, text),
            Value::List(items) => (tag::LIST, items.iter().map(|v| self.pack(v)).collect()),
            Value::Set(items) => (tag::SET, items.iter().map(|v| self.pack(v)).collect()),
            Value::Map(pairs) => {
                (tag::MAP, pairs.iter().flat_map(|(k, v)| [self.pack(k), self.pack(v)]).collect())
            }
        };
        self.collection(tag, &items)
    }

    /// The elements of a collection.
    #[inline]
    pub(crate) fn elements(&self, collection: Word) -> &[Word] {
        &self.elements[collection.range()]
    }

    /// The bit pattern of a float or wide integer.
    pub(crate) fn wide_bits(&self, number: Word) -> u64 {
        self.wide[number.payload() as usize]
    }

    /// Whether the values in `bytes` of text would stay within the limits of the word encoding.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        // A byte holds at most one element, which may get spare capacity, and be parsed twice.
        self.strings.len() + bytes <= Symbol::LIMIT
            && self.elements.len() + 4 * bytes <= u32::MAX as usize
    }

    /// Releases memory that was only needed while building.
    pub(crate) fn shrink(&mut self) {
        self.recent = Vec::new();
        self.elements.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn values() -> Vec<Value> {
        vec![
            Value::Nil,
            Value::Bool(true),
            Value::Bool(false),
            Value::Int(0),
            Value::Int(-1),
            Value::Int((1 << 59) - 1),
            Value::Int(1 << 59),
            Value::Int(-(1 << 59) - 1),
            Value::Int(i64::MAX),
            Value::Int(i64::MIN),
            Value::Float(-0.0),
            Value::Float(f64::NAN),
            Value::str(""),
            Value::str("x"),
            Value::Keyword("x".into()),
            Value::List(vec![]),
            Value::Map(vec![]),
            Value::Literal("x".into()),
            Value::Set(vec![1.into(), "k".into()]),
            Value::pair("k", 1),
            Value::Map(vec![(1.into(), Value::pair("k", 1))]),
            Value::List(vec![Value::Int(7); 9]),
        ]
    }

    #[test]
    fn values_survive_packing() {
        let mut arena = Arena::default();
        let words: Vec<Word> = values().iter().map(|value| arena.pack(value)).collect();
        for (value, word) in values().into_iter().zip(words) {
            assert_eq!(arena.view(word).to_value(), value);
        }
    }

    #[test]
    fn reads_of_a_growing_list_take_linear_space() {
        let mut arena = Arena::default();
        let items: Vec<Word> = (0..1000).map(|n| arena.int(n)).collect();
        for len in 0..items.len() {
            arena.collection(tag::LIST, &items[..len]);
            arena.collection(tag::LIST, &items[..len / 2]);
        }
        assert!(arena.elements.len() < 4 * items.len(), "{}", arena.elements.len());
    }

    proptest! {
        /// The lists share a head, so they hit the same cache slot, then grow, shrink and diverge.
        #[test]
        fn sharing_never_changes_an_earlier_list(
            tails in prop::collection::vec(prop::collection::vec(prop::bool::weighted(0.1), 0..12), 0..40),
        ) {
            let mut arena = Arena::default();
            let stored: Vec<_> = tails.into_iter().map(|tail| {
                let mut items = vec![Word::NIL; HASHED_ELEMENTS];
                items.extend(tail.into_iter().map(Word::bool));
                (arena.collection(tag::LIST, &items), items)
            }).collect();
            for (word, items) in stored {
                prop_assert_eq!(arena.elements(word), items);
            }
        }
    }
}
