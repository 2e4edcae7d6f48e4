//! Model-specific procedures that can decide a history without the general search.
//!
//! Each one is a [`Shortcut`]. The violations they report are verified like any other.

pub(super) mod counter_bounds;
pub(super) mod grow_only;
pub(super) mod kv;
mod kv_parser;
pub(super) mod multi_register;
pub(super) mod queue_pairing;
pub(super) mod unique_queue;

use deposed_history::Value;

use super::subhistory::TimedOp;
use crate::{Budget, Exhausted};

/// The result of a shortcut.
#[derive(Debug)]
pub(crate) enum ShortcutResult {
    /// A linearization exists.
    Legal,
    /// The given operations are a complete witness.
    Illegal {
        /// The anomaly name.
        name: &'static str,
        /// The end time of the witness.
        until: u32,
        /// The indices of the operations, ascending.
        calls: Vec<usize>,
    },
    /// The given operations are a witness once all operations that could affect them are added.
    IllegalAmong {
        /// The anomaly name.
        name: &'static str,
        /// The indices of the operations, ascending.
        calls: Vec<usize>,
    },
    /// The projection onto these parts, given in any order, is non-linearizable.
    IllegalProjection(Vec<Value>),
    /// The shortcut is inconclusive.
    Undecided,
}

/// A procedure over one object's operations, which are sorted by invocation time.
pub(crate) type Shortcut<Op> = Box<dyn Fn(&[TimedOp<Op>], &Budget) -> ShortcutResult + Send + Sync>;

/// A shortcut that runs out of budget defers to the search, which reports the exhaustion.
impl From<Exhausted> for ShortcutResult {
    fn from(_: Exhausted) -> Self {
        Self::Undecided
    }
}
