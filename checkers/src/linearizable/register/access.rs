//! The values that each operation on a keyed register saw and wrote.

use deposed_history::{Call, History, Outcome, Position, ValueRef};
use indexmap::IndexMap;

/// An operation on one register that did not fail.
#[derive(Debug, Clone, Copy)]
pub(super) struct Access<'h> {
    pub(super) invocation: Position,
    /// The completion, if the operation succeeded.
    pub(super) acknowledged: Option<Position>,
    /// The value that a successful read returned, or that a successful compare-and-set replaced.
    pub(super) saw: Option<ValueRef<'h>>,
    pub(super) wrote: Option<ValueRef<'h>>,
}

impl<'h> Access<'h> {
    /// Returns the operations on each key, in order of invocation.
    pub(super) fn by_key(history: &'h History) -> IndexMap<ValueRef<'h>, Vec<Self>> {
        let mut keys = IndexMap::<_, Vec<_>>::new();
        for (key, access) in history.calls().iter().filter_map(|call| Self::parse(history, call)) {
            keys.entry(key).or_default().push(access);
        }
        keys
    }

    pub(super) fn parse(history: &'h History, call: &Call) -> Option<(ValueRef<'h>, Self)> {
        let request = history.op(call.invocation());
        let (key, argument) = request.pair().filter(|_| call.outcome() != Outcome::Fail)?;
        let acknowledged = call.acknowledgement();
        let (saw, wrote) = match request.f() {
            "read" => (Some(history.op(acknowledged?).pair()?.1), None),
            "write" => (None, Some(argument)),
            "cas" => {
                let pair = argument.as_list()?;
                (acknowledged.and(pair.get(0)), Some(pair.get(1)?))
            }
            _ => return None,
        };
        Some((key, Self { invocation: call.invocation(), acknowledged, saw, wrote }))
    }
}
