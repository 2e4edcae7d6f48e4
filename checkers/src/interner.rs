//! Maps from history values to ids.

use deposed_history::{History, ValueRef, Word};
use rustc_hash::FxHashMap;

/// A map from values to ids, which copies no values.
#[derive(Debug)]
pub(crate) struct Interner<'h, I> {
    /// Small integers, strings and keywords. Their words are smaller than their views.
    by_word: FxHashMap<Word, I>,
    by_view: FxHashMap<ValueRef<'h>, I>,
}

impl<I> Default for Interner<'_, I> {
    fn default() -> Self {
        Self { by_word: FxHashMap::default(), by_view: FxHashMap::default() }
    }
}

impl<'h, I: Copy> Interner<'h, I> {
    /// Returns the memory used, in bytes. Up to a quarter of a table is beyond its capacity.
    pub(crate) fn bytes(&self) -> usize {
        let usable = self.by_word.capacity() * size_of::<(Word, I)>()
            + self.by_view.capacity() * size_of::<(ValueRef<'_>, I)>();
        usable * 4 / 3
    }

    /// Returns the id of a value, if it has one.
    #[inline]
    pub(crate) fn find(&self, history: &'h History, value: Word) -> Option<I> {
        match has_one_word(value) {
            true => self.by_word.get(&value).copied(),
            false => self.by_view.get(&history.view(value)).copied(),
        }
    }

    /// Assigns an id to a new value.
    pub(crate) fn insert(&mut self, history: &'h History, value: Word, id: I) {
        match has_one_word(value) {
            true => self.by_word.insert(value, id),
            false => self.by_view.insert(history.view(value), id),
        };
    }
}

/// Whether every equal value of the history has the same word.
const fn has_one_word(value: Word) -> bool {
    value.small_int().is_some() || value.symbol().is_some()
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, OpType, Process, Value};

    use super::*;

    /// Returns a history of distinct values: small and large, and text.
    fn values() -> History {
        let sparse = [1 << 40, -1, 0, 3000, i64::MAX].map(Value::Int);
        let text = [Value::str("x"), Value::Keyword("x".into())];
        let values = [40].into_iter().chain((1..=100).filter(|&n| n != 40)).map(Value::Int);
        let op = |value| Op::new(OpType::Invoke, Process::Client(0), "f", value);
        History::from_ops(
            Header::default(),
            &Vec::from_iter(values.chain(sparse).chain(text).map(op)),
        )
    }

    #[test]
    fn values_keep_their_ids() {
        let (history, mut interner) = (values(), Interner::default());
        for op in history.ops() {
            assert_eq!(interner.find(&history, op.word()), None, "{}", op.value());
            interner.insert(&history, op.word(), op.position());
        }
        assert!(history.ops().all(|op| interner.find(&history, op.word()) == Some(op.position())));
    }
}
