//! What can be said of an object without a search.

use deposed_history::Value;

use super::case::Kept;
use crate::{Budget, Exhausted};

/// An answer that needs no search, if there is one.
#[derive(Debug)]
pub(crate) enum Shortcut {
    /// There is a legal order.
    Legal,
    /// There is none.
    Illegal {
        /// The name of what is wrong.
        name: &'static str,
        /// Nothing that happened later matters.
        until: u32,
        /// The calls that prove it, by index, ascending.
        calls: Vec<usize>,
    },
    /// There is none, whichever others happened besides the calls that prove it.
    IllegalAmong {
        /// The name of what is wrong.
        name: &'static str,
        /// The calls that prove it, by index, ascending.
        calls: Vec<usize>,
    },
    /// There is none, even if only these parts of the object are looked at, which are in no order.
    IllegalAbout(Vec<Value>),
    /// Only a search can tell.
    Undecided,
}

/// Looks at an object's calls, in the order of their invocations.
pub(crate) type TakeShortcut<Op> = Box<dyn Fn(&[Kept<Op>], &Budget) -> Shortcut + Send + Sync>;

/// A search may still come along with what is left of the budget, and will say if it does not.
impl From<Exhausted> for Shortcut {
    fn from(_: Exhausted) -> Self {
        Self::Undecided
    }
}
