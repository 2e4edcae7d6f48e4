//! Witnesses in the search's encoding, as they are while being minimized.

use super::{Start, Witness};
use crate::linearizable::object::{CallId, Scope};
use crate::linearizable::operation::{MalformedOp, TimedOp, parse};
use crate::linearizable::reductions::Reductions;
use crate::linearizable::search::automaton::{Entries, Entry, EntryId};
use crate::linearizable::time::Time;

/// A [`Witness`] whose operations are entries.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    pub(crate) start: Start,
    pub(crate) until: Time,
    /// The retained operations, sorted by invocation time.
    pub(crate) ops: Vec<Weakened>,
}

/// An operation of a [`Draft`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Weakened {
    /// The operation among the entries of the whole history.
    pub(crate) original: EntryId,
    pub(crate) entry: Entry,
}

impl Draft {
    /// A draft of the complete history.
    pub(crate) fn whole(entries: &Entries) -> Self {
        let ops = entries.iter_enumerated().map(|(original, &entry)| Weakened { original, entry });
        Self { start: Start::Initial, until: Time::NEVER, ops: ops.collect() }
    }

    /// The weakened entries, as input for a search.
    pub(crate) fn entries(&self) -> Entries {
        self.ops.iter().map(|op| op.entry).collect()
    }

    /// Translates the draft into operations of the model. `entries` is the whole history.
    pub(crate) fn decode<M: Reductions>(
        &self,
        model: &M,
        scope: Scope<'_>,
        entries: &Entries,
    ) -> Result<Witness<M::Op>, MalformedOp> {
        let mut ops = Vec::with_capacity(self.ops.len());
        for &Weakened { original, entry: Entry { kind, invoked, returned } } in &self.ops {
            let call = CallId::invoked_at(scope.history, entries[original].invoked);
            let Some(TimedOp { op, .. }) = parse(model, scope, call)? else { continue };
            let relaxed = (kind != entries[original].kind).then(|| model.relaxed(&op)).flatten();
            ops.push(TimedOp { call, op: relaxed.unwrap_or(op), invoked, returned });
        }
        Ok(Witness { start: self.start, until: self.until, ops: ops.into() })
    }
}
