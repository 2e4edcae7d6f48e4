//! Tagged 64-bit encoding of values.

use std::ops::Range;

use super::strings::Symbol;

/// A handle to a value of one history; its arena decodes it.
///
/// The low bits hold a type tag, the rest either the value itself or its place in the history's
/// arena. Equal words of one history are equal values, but equal values may have different words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Word(u64);

/// Type tags of a [`Word`].
pub(crate) mod tag {
    pub(crate) const NIL: u64 = 0;
    pub(crate) const BOOL: u64 = 1;
    pub(crate) const SMALL_INT: u64 = 2;
    pub(crate) const WIDE_INT: u64 = 3;
    pub(crate) const FLOAT: u64 = 4;
    pub(crate) const STR: u64 = 5;
    pub(crate) const KEYWORD: u64 = 6;
    pub(crate) const LITERAL: u64 = 7;
    pub(crate) const LIST: u64 = 8;
    pub(crate) const SET: u64 = 9;
    pub(crate) const MAP: u64 = 10;
}

const TAG_BITS: u32 = 4;

/// Bits for the length of a collection. The remaining 32 hold its start.
const LEN_BITS: u32 = 28;

impl Word {
    /// The encoding of `nil`.
    pub(crate) const NIL: Self = Self::new(tag::NIL, 0);

    pub(crate) const fn new(tag: u64, payload: u64) -> Self {
        Self(payload << TAG_BITS | tag)
    }

    pub(crate) const fn bool(value: bool) -> Self {
        Self::new(tag::BOOL, value as u64)
    }

    pub(crate) const fn collection(tag: u64, start: usize, len: usize) -> Self {
        assert!(start <= u32::MAX as usize && len < 1 << LEN_BITS, "too many list elements");
        Self::new(tag, (start as u64) << LEN_BITS | len as u64)
    }

    pub(crate) const fn tag(self) -> u64 {
        self.0 & ((1 << TAG_BITS) - 1)
    }

    pub(crate) const fn payload(self) -> u64 {
        self.0 >> TAG_BITS
    }

    /// The arena range that holds the elements of a collection.
    pub(crate) const fn range(self) -> Range<usize> {
        let start = (self.payload() >> LEN_BITS) as usize;
        start..start + (self.payload() & ((1 << LEN_BITS) - 1)) as usize
    }

    /// The value, if it is an integer that fits in 60 bits.
    #[inline]
    pub(crate) const fn small_int(self) -> Option<i64> {
        if self.tag() == tag::SMALL_INT { Some(self.0 as i64 >> TAG_BITS) } else { None }
    }

    /// The interned text of a string or keyword.
    #[inline]
    pub(crate) const fn symbol(self) -> Option<Symbol> {
        match self.tag() {
            tag::STR | tag::KEYWORD => Some(Symbol(self.payload() as u32)),
            _ => None,
        }
    }
}
