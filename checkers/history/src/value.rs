//! Values of operations as an owned tree. Inside a history they are kept compactly and seen
//! through [`ValueRef`](crate::ValueRef).

use std::cmp::Ordering;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use rustc_hash::FxBuildHasher;

/// An argument, result or error of an operation.
///
/// Values of different types are never equal: `1`, `1.0`, `"1"` and `:1` all differ.
#[derive(Debug, Clone, Default)]
pub enum Value {
    /// JSON `null` or EDN `nil`.
    #[default]
    Nil,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A float. It is compared by bit pattern, so NaN equals itself.
    Float(f64),
    /// A string.
    Str(Arc<str>),
    /// An EDN keyword, without its colon. Written to JSON as text.
    Keyword(Arc<str>),
    /// The source text of a value without a variant of its own: an EDN symbol, character, ratio or
    /// regular expression, or a number that does not fit in 64 bits.
    Literal(Arc<str>),
    /// A JSON array, or an EDN list or vector.
    List(Vec<Value>),
    /// An EDN set. The elements must be in ascending order.
    Set(Vec<Value>),
    /// A map. Pairs keep their order, but equality ignores it.
    Map(Vec<(Value, Value)>),
}

impl Value {
    /// A string.
    pub fn str(text: impl Into<Arc<str>>) -> Self {
        Self::Str(text.into())
    }

    /// A two-element list, such as `[key, value]`.
    pub fn pair(key: impl Into<Value>, value: impl Into<Value>) -> Self {
        Self::List(vec![key.into(), value.into()])
    }

    /// The integer, if it is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(n) => Some(*n),
            _ => None,
        }
    }

    /// The text of a string, keyword or literal.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Str(s) | Self::Keyword(s) | Self::Literal(s) => Some(s),
            _ => None,
        }
    }

    /// The elements of a list or set.
    pub fn as_list(&self) -> Option<&[Value]> {
        match self {
            Self::List(items) | Self::Set(items) => Some(items),
            _ => None,
        }
    }

    /// The value under a string or keyword key, if it is a map that has it.
    pub fn get(&self, key: &str) -> Option<&Value> {
        match self {
            Self::Map(pairs) => pairs.iter().find(|(k, _)| k.as_str() == Some(key)).map(|(_, v)| v),
            _ => None,
        }
    }

    /// Whether the value is nil.
    pub const fn is_nil(&self) -> bool {
        matches!(self, Self::Nil)
    }

    /// The sort order of types.
    const fn rank(&self) -> u8 {
        match self {
            Self::Nil => 0,
            Self::Bool(_) => 1,
            Self::Int(_) => 2,
            Self::Float(_) => 3,
            Self::Str(_) => 4,
            Self::Keyword(_) => 5,
            Self::List(_) => 6,
            Self::Map(_) => 7,
            Self::Set(_) => 8,
            Self::Literal(_) => 9,
        }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

/// The bit pattern used for equality, with -0.0 normalized to 0.0.
pub(crate) fn bits(x: f64) -> u64 {
    (x + 0.0).to_bits()
}

fn sorted(pairs: &[(Value, Value)]) -> Vec<&(Value, Value)> {
    let mut pairs: Vec<_> = pairs.iter().collect();
    pairs.sort_unstable();
    pairs
}

/// Hashes the pairs of a map, whatever order they are in.
pub(crate) fn hash_pairs<H: Hasher>(
    pairs: impl ExactSizeIterator<Item = (impl Hash, impl Hash)>,
    state: &mut H,
) {
    pairs.len().hash(state);
    pairs.map(|pair| FxBuildHasher.hash_one(pair)).fold(0, u64::wrapping_add).hash(state);
}

/// Orders by type, then by content.
impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Int(a), Self::Int(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) => (a + 0.0).total_cmp(&(b + 0.0)),
            (Self::Str(a), Self::Str(b))
            | (Self::Keyword(a), Self::Keyword(b))
            | (Self::Literal(a), Self::Literal(b)) => a.cmp(b),
            (Self::List(a), Self::List(b)) | (Self::Set(a), Self::Set(b)) => a.cmp(b),
            (Self::Map(a), Self::Map(b)) => sorted(a).cmp(&sorted(b)),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match self {
            Self::Nil => {}
            Self::Bool(b) => b.hash(state),
            Self::Int(n) => n.hash(state),
            Self::Float(x) => bits(*x).hash(state),
            Self::Str(s) | Self::Keyword(s) | Self::Literal(s) => s.hash(state),
            Self::List(items) | Self::Set(items) => items.hash(state),
            Self::Map(pairs) => hash_pairs(pairs.iter().map(|(key, value)| (key, value)), state),
        }
    }
}

impl From<i64> for Value {
    fn from(n: i64) -> Self {
        Self::Int(n)
    }
}

impl From<bool> for Value {
    fn from(b: bool) -> Self {
        Self::Bool(b)
    }
}

impl From<&str> for Value {
    fn from(s: &str) -> Self {
        Self::Str(s.into())
    }
}

impl From<String> for Value {
    fn from(s: String) -> Self {
        Self::Str(s.into())
    }
}

impl From<Vec<Value>> for Value {
    fn from(items: Vec<Value>) -> Self {
        Self::List(items)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nil, Into::into)
    }
}

impl From<serde_json::Value> for Value {
    fn from(json: serde_json::Value) -> Self {
        match json {
            serde_json::Value::Null => Self::Nil,
            serde_json::Value::Bool(b) => Self::Bool(b),
            serde_json::Value::Number(n) => match (n.as_i64(), n.as_f64()) {
                (Some(n), _) => Self::Int(n),
                (_, Some(x)) if n.is_f64() => Self::Float(x),
                _ => Self::Literal(n.to_string().into()),
            },
            serde_json::Value::String(s) => Self::Str(s.into()),
            serde_json::Value::Array(items) => {
                Self::List(items.into_iter().map(Self::from).collect())
            }
            serde_json::Value::Object(pairs) => Self::Map(
                pairs.into_iter().map(|(k, v)| (Self::Str(k.into()), Self::from(v))).collect(),
            ),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(b) => write!(f, "{b}"),
            Self::Int(n) => write!(f, "{n}"),
            // Debug formatting keeps the decimal point of 1.0.
            Self::Float(x) => write!(f, "{x:?}"),
            Self::Str(s) => write!(f, "{s:?}"),
            Self::Keyword(s) => write!(f, ":{s}"),
            Self::Literal(s) => f.write_str(s),
            Self::List(items) => write!(f, "[{}]", spaced(items)),
            Self::Set(items) => write!(f, "#{{{}}}", spaced(items)),
            Self::Map(pairs) => {
                let pairs = pairs.iter().map(|(key, value)| format!("{key} {value}"));
                write!(f, "{{{}}}", Vec::from_iter(pairs).join(", "))
            }
        }
    }
}

fn spaced(items: &[Value]) -> String {
    Vec::from_iter(items.iter().map(Value::to_string)).join(" ")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Nil),
            any::<bool>().prop_map(Value::Bool),
            (-1_i64..2).prop_map(Value::Int),
            (-1_i64..2).prop_map(|n| Value::Float(n as f64)),
            Just(Value::Float(-0.0)),
            "[ab]".prop_map(Value::from),
            "[ab]".prop_map(|text| Value::Keyword(text.into())),
        ];
        leaf.prop_recursive(3, 12, 3, |inner| {
            let pairs = prop::collection::vec((inner.clone(), inner.clone()), 0..4);
            prop_oneof![
                prop::collection::vec(inner, 0..4).prop_map(Value::List),
                pairs.prop_map(Value::Map)
            ]
        })
    }

    proptest! {
        #[test]
        fn equality_order_and_hashes_agree(one in value(), other in value(), turn in 0_usize..4) {
            let hash = |value: &Value| FxBuildHasher.hash_one(value);
            prop_assert_eq!(one == other, one.cmp(&other).is_eq());
            prop_assert_eq!(one.cmp(&other), other.cmp(&one).reverse());
            prop_assert!(one != other || hash(&one) == hash(&other));
            if let Value::Map(mut pairs) = one.clone() {
                let turn = turn % pairs.len().max(1);
                pairs.rotate_left(turn);
                let turned = Value::Map(pairs);
                prop_assert_eq!(&turned, &one);
                prop_assert_eq!(hash(&turned), hash(&one));
            }
        }
    }
}
