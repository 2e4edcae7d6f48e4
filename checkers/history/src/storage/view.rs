//! A borrowed view of a value inside a history.

use std::fmt;
use std::hash::{Hash, Hasher};

use super::arena::Arena;
use super::strings::Symbol;
use super::word::{Word, tag};
use crate::Value;
use crate::value::{bits, hash_pairs};

/// A value inside a [`History`](crate::History), without copying it.
#[derive(Debug, Clone, Copy)]
pub enum ValueRef<'h> {
    /// Nil.
    Nil,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A float.
    Float(f64),
    /// A string.
    Str(&'h str),
    /// A keyword, without its colon.
    Keyword(&'h str),
    /// See [`Value::Literal`].
    Literal(&'h str),
    /// A list, or a set in ascending order. A set never equals a list.
    List(ListRef<'h>),
    /// A map.
    Map(MapRef<'h>),
}

/// The elements of a list inside a history.
#[derive(Clone, Copy)]
pub struct ListRef<'h> {
    is_set: bool,
    arena: &'h Arena,
    items: &'h [Word],
}

/// The pairs of a map inside a history.
#[derive(Clone, Copy)]
pub struct MapRef<'h> {
    arena: &'h Arena,
    items: &'h [Word],
}

impl Arena {
    /// Decodes a word of this arena.
    #[inline]
    pub(crate) fn view(&self, word: Word) -> ValueRef<'_> {
        if let Some(n) = word.small_int() {
            return ValueRef::Int(n);
        }
        let text = || self.strings.get(Symbol(word.payload() as u32));
        match word.tag() {
            tag::NIL => ValueRef::Nil,
            tag::BOOL => ValueRef::Bool(word == Word::bool(true)),
            tag::WIDE_INT => ValueRef::Int(self.wide_bits(word) as i64),
            tag::FLOAT => ValueRef::Float(f64::from_bits(self.wide_bits(word))),
            tag::STR => ValueRef::Str(text()),
            tag::KEYWORD => ValueRef::Keyword(text()),
            tag::LITERAL => ValueRef::Literal(text()),
            tag::MAP => ValueRef::Map(MapRef { arena: self, items: self.elements(word) }),
            tag => ValueRef::List(ListRef {
                is_set: tag == tag::SET,
                arena: self,
                items: self.elements(word),
            }),
        }
    }
}

impl<'h> ListRef<'h> {
    /// The number of elements.
    pub const fn len(self) -> usize {
        self.items.len()
    }

    /// Whether there are none.
    pub const fn is_empty(self) -> bool {
        self.items.is_empty()
    }

    /// The element at a position.
    pub fn get(self, position: usize) -> Option<ValueRef<'h>> {
        self.items.get(position).map(|&word| self.arena.view(word))
    }

    /// Whether it begins with all elements of another list.
    pub fn starts_with(self, prefix: Self) -> bool {
        let Some(head) = self.items.get(..prefix.len()) else { return false };
        // Equal words of one arena are equal values, which avoids decoding in most cases.
        std::ptr::eq(self.arena, prefix.arena) && head == prefix.items
            || (head.iter().zip(prefix.items.iter()))
                .all(|(&a, &b)| self.arena.view(a) == prefix.arena.view(b))
    }

    /// The elements in order.
    pub fn iter(self) -> impl ExactSizeIterator<Item = ValueRef<'h>> + DoubleEndedIterator {
        self.items.iter().map(move |&word| self.arena.view(word))
    }
}

impl<'h> MapRef<'h> {
    /// The number of pairs.
    pub const fn len(self) -> usize {
        self.items.len() / 2
    }

    /// Whether there are none.
    pub const fn is_empty(self) -> bool {
        self.items.is_empty()
    }

    /// The pairs in the order they were read.
    pub fn iter(self) -> impl ExactSizeIterator<Item = (ValueRef<'h>, ValueRef<'h>)> {
        self.items
            .chunks_exact(2)
            .map(move |pair| (self.arena.view(pair[0]), self.arena.view(pair[1])))
    }

    /// The value under a string or keyword key.
    pub fn get(self, key: &str) -> Option<ValueRef<'h>> {
        self.iter().find(|(k, _)| k.as_str() == Some(key)).map(|(_, v)| v)
    }
}

impl fmt::Debug for ListRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl fmt::Debug for MapRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<'h> ValueRef<'h> {
    /// The integer, if it is one.
    pub const fn as_int(self) -> Option<i64> {
        match self {
            Self::Int(n) => Some(n),
            _ => None,
        }
    }

    /// Whether the value is a number other than a 64-bit integer.
    pub fn is_inexact(self) -> bool {
        match self {
            Self::Literal(text) => {
                text.trim_start_matches(['-', '+']).starts_with(|c: char| c.is_ascii_digit())
            }
            _ => matches!(self, Self::Float(_)),
        }
    }

    /// The text of a string, keyword or literal.
    pub const fn as_str(self) -> Option<&'h str> {
        match self {
            Self::Str(s) | Self::Keyword(s) | Self::Literal(s) => Some(s),
            _ => None,
        }
    }

    /// The elements of a list or set.
    pub const fn as_list(self) -> Option<ListRef<'h>> {
        match self {
            Self::List(items) => Some(items),
            _ => None,
        }
    }

    /// The two elements, if it is a list of two.
    #[inline]
    pub fn as_pair(self) -> Option<(Self, Self)> {
        match self {
            Self::List(ListRef { is_set: false, arena, items: &[a, b] }) => {
                Some((arena.view(a), arena.view(b)))
            }
            _ => None,
        }
    }

    /// The pairs, if it is a map.
    pub const fn as_map(self) -> Option<MapRef<'h>> {
        match self {
            Self::Map(pairs) => Some(pairs),
            _ => None,
        }
    }

    /// The items of a list or set. Any other value has none.
    #[inline]
    pub fn items(self) -> impl DoubleEndedIterator<Item = Self> {
        self.as_list().into_iter().flat_map(ListRef::iter)
    }

    /// The value under a key, if this is a map that has the key.
    pub fn get(self, key: &str) -> Option<Self> {
        self.as_map()?.get(key)
    }

    /// Whether the value is nil.
    pub const fn is_nil(self) -> bool {
        matches!(self, Self::Nil)
    }

    /// An owned copy.
    pub fn to_value(self) -> Value {
        match self {
            Self::Nil => Value::Nil,
            Self::Bool(b) => Value::Bool(b),
            Self::Int(n) => Value::Int(n),
            Self::Float(x) => Value::Float(x),
            Self::Str(s) => Value::Str(s.into()),
            Self::Keyword(s) => Value::Keyword(s.into()),
            Self::Literal(s) => Value::Literal(s.into()),
            Self::List(items) if items.is_set => {
                Value::Set(items.iter().map(Self::to_value).collect())
            }
            Self::List(items) => Value::List(items.iter().map(Self::to_value).collect()),
            Self::Map(pairs) => {
                Value::Map(pairs.iter().map(|(k, v)| (k.to_value(), v.to_value())).collect())
            }
        }
    }
}

impl PartialEq for ValueRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (*self, *other) {
            (Self::Nil, Self::Nil) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Int(a), Self::Int(b)) => a == b,
            (Self::Float(a), Self::Float(b)) => bits(a) == bits(b),
            (Self::Str(a), Self::Str(b))
            | (Self::Keyword(a), Self::Keyword(b))
            | (Self::Literal(a), Self::Literal(b)) => a == b,
            (Self::List(a), Self::List(b)) => {
                a.is_set == b.is_set && a.len() == b.len() && a.starts_with(b)
            }
            (Self::Map(a), Self::Map(b)) => {
                a.len() == b.len() && (a.iter().eq(b.iter()) || self.to_value() == other.to_value())
            }
            _ => false,
        }
    }
}

impl Eq for ValueRef<'_> {}

impl Hash for ValueRef<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match *self {
            Self::Nil => {}
            Self::Bool(b) => b.hash(state),
            Self::Int(n) => n.hash(state),
            Self::Float(x) => bits(x).hash(state),
            Self::Str(s) | Self::Keyword(s) | Self::Literal(s) => s.hash(state),
            Self::List(items) => items.iter().for_each(|v| v.hash(state)),
            Self::Map(pairs) => hash_pairs(pairs.iter(), state),
        }
    }
}

impl fmt::Display for ValueRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_value().fmt(f)
    }
}
