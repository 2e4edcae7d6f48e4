//! Maps from history values to numbers, using direct indexing for small integers and strings.

use deposed_history::{History, ValueRef, Word};
use rustc_hash::FxHashMap;

/// The sentinel for an absent number, node or transaction.
pub(crate) const NONE: u32 = u32::MAX;

/// A map from values to numbers. Strings, keywords and other values use three separate tables.
#[derive(Debug)]
pub(crate) struct Interner<'h>(Interners<'h>);

impl Default for Interner<'_> {
    fn default() -> Self {
        let mut all = Interners::default();
        (0..3).for_each(|_| all.push_key());
        Self(all)
    }
}

impl<'h> Interner<'h> {
    /// Returns the memory used, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Returns the number of a value, if it has one.
    #[inline]
    pub(crate) fn find(&self, history: &'h History, value: Word) -> Option<u32> {
        let (key, slot) = Self::place(value);
        self.0.find_at(history, key, slot, value)
    }

    /// Assigns a number to a new value.
    pub(crate) fn insert(&mut self, history: &'h History, value: Word, number: u32) {
        let (key, slot) = Self::place(value);
        self.0.insert_at(history, key, slot, value, number);
    }

    /// Returns the table and slot of a value. The slot of a string or keyword is its symbol.
    #[inline]
    fn place(value: Word) -> (u32, Option<u32>) {
        match value.symbol() {
            Some(symbol) => (1 + u32::from(value.is_keyword()), Some(symbol.index() as u32)),
            None => (0, small(value)),
        }
    }
}

/// Returns a value as a `u32`, if it is one.
#[inline]
fn small(value: Word) -> Option<u32> {
    value.small_int().and_then(|n| u32::try_from(n).ok())
}

/// One map from values to numbers per key, sharing an allocation because keys can be numerous.
#[derive(Debug, Default)]
pub(crate) struct Interners<'h> {
    /// Each key's range of `slots`.
    blocks: Vec<Block>,
    /// Within each block, the numbers of the values 0, 1, ...
    slots: Vec<u32>,
    /// The starts of outgrown blocks, indexed by the base-2 logarithm of their length.
    free: [Vec<u32>; u32::BITS as usize],
    /// Values that have no slot.
    far: FxHashMap<(u32, ValueRef<'h>), u32>,
}

/// The slots of a key.
#[derive(Debug, Clone, Copy, Default)]
struct Block {
    start: u32,
    len: u32,
    /// The number of values that the key has.
    count: u32,
}

impl<'h> Interners<'h> {
    /// A block is limited to `SLOTS_MIN` slots plus this many per value, so sparse values go to
    /// `far`.
    const SLOTS_PER_VALUE: usize = 8;
    const SLOTS_MIN: usize = 16;

    /// Adds a key.
    pub(crate) fn push_key(&mut self) {
        self.blocks.push(Block::default());
    }

    /// Returns the memory used, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.blocks.len() * size_of::<Block>()
            + self.slots.len() * size_of::<u32>()
            + self.far.capacity() * size_of::<((u32, ValueRef<'_>), u32)>()
    }

    /// The number of a key's value, if it has one.
    #[inline]
    pub(crate) fn find(&self, history: &'h History, key: u32, value: Word) -> Option<u32> {
        self.find_at(history, key, small(value), value)
    }

    #[inline(always)]
    fn find_at(
        &self,
        history: &'h History,
        key: u32,
        slot: Option<u32>,
        value: Word,
    ) -> Option<u32> {
        let block = self.blocks[key as usize];
        match slot.filter(|&slot| slot < block.len) {
            Some(slot) if self.slots[(block.start + slot) as usize] != NONE => {
                Some(self.slots[(block.start + slot) as usize])
            }
            _ if self.far.is_empty() => None,
            _ => self.far.get(&(key, history.view(value))).copied(),
        }
    }

    /// Assigns a number to a new value of a key.
    pub(crate) fn insert(&mut self, history: &'h History, key: u32, value: Word, number: u32) {
        self.insert_at(history, key, small(value), value, number);
    }

    fn insert_at(
        &mut self,
        history: &'h History,
        key: u32,
        slot: Option<u32>,
        value: Word,
        number: u32,
    ) {
        let block = &mut self.blocks[key as usize];
        block.count += 1;
        let block = *block;
        let room = Self::SLOTS_MIN + Self::SLOTS_PER_VALUE * block.count as usize;
        match slot.filter(|&slot| slot < block.len || (slot as usize) < room) {
            Some(slot) if slot < block.len || self.grow(key, slot) => {
                let start = self.blocks[key as usize].start;
                self.slots[(start + slot) as usize] = number;
            }
            _ => {
                self.far.insert((key, history.view(value)), number);
            }
        }
    }

    /// Grows a key's block to a power of two that includes `slot`. Returns false on overflow.
    fn grow(&mut self, key: u32, slot: u32) -> bool {
        let Some(longer) = slot.checked_add(1).and_then(u32::checked_next_power_of_two) else {
            return false;
        };
        let Self { blocks, slots, free, .. } = self;
        let Block { start, len, .. } = &mut blocks[key as usize];
        let old = *start as usize..(*start + *len) as usize;
        let to = match free[longer.ilog2() as usize].pop() {
            Some(to) => to as usize,
            None if slots.len() + longer as usize >= u32::MAX as usize => return false,
            None => {
                slots.resize(slots.len() + longer as usize, NONE);
                slots.len() - longer as usize
            }
        };
        if !old.is_empty() {
            slots.copy_within(old.clone(), to);
            slots[old].fill(NONE);
            free[len.ilog2() as usize].push(*start);
        }
        (*start, *len) = (to as u32, longer);
        true
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, OpType, Process, Value};

    use super::*;

    /// Small and large, dense and sparse values keep their numbers.
    #[test]
    fn numbers_are_kept() {
        let values = [3, 1 << 40, -1, 40, 0, 30, i64::MAX].map(Value::Int);
        let values = values.into_iter().chain([Value::str("x"), Value::Keyword("x".into())]);
        let mut ops: Vec<Op> =
            values.map(|v| Op::new(OpType::Invoke, Process::Client(0), "f", v)).collect();
        let last = ops.len() as u32;
        ops.push(Op::new(OpType::Invoke, Process::Client(0), "f", Value::Int(4)));
        let history = History::from_ops(Header::default(), &ops);
        let word = |at| history.op(at).word();
        let mut interner = Interner::default();
        for at in 0..last {
            assert_eq!(interner.find(&history, word(at)), None, "{at}");
            interner.insert(&history, word(at), at);
        }
        for at in 0..last {
            assert_eq!(interner.find(&history, word(at)), Some(at), "{at}");
        }
        assert_eq!(interner.find(&history, word(last)), None);
    }

    /// Keys keep their numbers while their blocks grow in turn.
    #[test]
    fn numbers_of_each_key_are_kept() {
        let odd = [1 << 40, -1, 0, 30, i64::MAX].map(Value::Int);
        let text = [Value::str("x"), Value::Keyword("x".into())];
        let values = (1..=100).map(Value::Int).chain(odd).chain(text);
        let ops: Vec<Op> =
            values.map(|v| Op::new(OpType::Invoke, Process::Client(0), "f", v)).collect();
        let history = History::from_ops(Header::default(), &ops);
        let word = |at: u32| history.op(at).word();
        let mut all = Interners::default();
        let keys = 0..5u32;
        keys.clone().for_each(|_| all.push_key());
        // The element 30 comes twice.
        let at: Vec<u32> = (0..history.len() as u32).filter(|&at| at != 103).collect();
        for &at in &at {
            for key in keys.clone() {
                assert_eq!(all.find(&history, key, word(at)), None, "{key} {at}");
                all.insert(&history, key, word(at), 1000 * key + at);
            }
        }
        for &at in &at {
            for key in keys.clone() {
                assert_eq!(all.find(&history, key, word(at)), Some(1000 * key + at));
            }
        }
        assert!(all.slots.len() < 5 * 400 && all.far.len() <= 5 * 7, "{all:?}");
    }
}
