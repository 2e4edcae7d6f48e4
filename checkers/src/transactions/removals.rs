//! Rows that leave a predicate, because they are deleted or their indexed value changes.
//!
//! A read that lacks such a row has selected either its unborn version or its dead one (Adya, section 3.1), and does
//! not say which. So the rows that are removed get an *anchor*: the first row of their range, which is inserted along
//! with them and stays. Say that one transaction inserts the rows 0, 1 and 2, and another removes row 2. A read of that
//! range which finds nothing came before both. One that finds the rows 0 and 1 came after both.
//!
//! A removal then is one more append, of a tombstone, which that second read has seen (PROOFS.md, S9).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use deposed_history::{Call, History, OpRef, Outcome, Position, Value};

use super::predicates::READ_RANGE;

/// The function of a micro-operation that removes a row: `["remove", KEY, ELEMENT]`. Its transaction must fail
/// unless the row has just that element.
pub const REMOVE_ROW: &str = "remove";

pub(crate) const TOMBSTONE: &str = "removed";

/// The treatment of a read whose range has rows that may have been removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reads {
    /// It has seen only the tombstones of its own transaction.
    SeeOwn,
    /// If it has the anchor, it has seen the tombstone of each such row that it lacks.
    SeeAll,
    Dropped,
}

/// The removals of a history that may have taken effect.
pub(crate) struct Removals<'h> {
    history: &'h History,
    /// The invocation that removes each row, and the element that the row had.
    by_key: BTreeMap<i64, (Position, Value)>,
}

impl<'h> Removals<'h> {
    /// Returns `None` if no transaction tries to remove a row.
    pub(crate) fn of(history: &'h History) -> Option<Self> {
        let mut by_key = None;
        for call in history.calls() {
            let mops = history.op(call.invocation()).value().items();
            for words in mops.filter_map(|mop| mop.as_list()) {
                if words.get(0).and_then(|name| name.as_str()) != Some(REMOVE_ROW) {
                    continue;
                }
                let all = by_key.get_or_insert_with(BTreeMap::new);
                let row = words.get(1).and_then(|key| key.as_int()).zip(words.get(2));
                if let Some((key, element)) = row.filter(|_| call.outcome() != Outcome::Fail) {
                    all.entry(key).or_insert((call.invocation(), element.to_value()));
                }
            }
        }
        Some(Self { history, by_key: by_key? })
    }

    /// Returns a removed row whose absence cannot be interpreted: one that is not inserted just once, or that is read
    /// without an anchor after its removal has begun.
    pub(crate) fn ambiguous_row(&self) -> Option<i64> {
        let mut inserters = BTreeMap::<_, Vec<_>>::new();
        let mut anchors = BTreeSet::new();
        for call in self.history.calls().iter().filter(|call| call.outcome() != Outcome::Fail) {
            let txn = self.history.op(call.invocation()).value().to_value();
            for (name, keys, _) in txn.as_list().unwrap_or_default().iter().filter_map(split) {
                let first = *keys.start();
                match name {
                    "append" => inserters.entry(first).or_default().push(call.invocation()),
                    REMOVE_ROW => {}
                    _ => anchors.extend(self.begun_by(call, keys).map(|(key, _)| (key, first))),
                }
            }
        }
        let is_unanchored = |(key, first): &(i64, i64)| {
            self.by_key.contains_key(first) || inserters.get(first) != inserters.get(key)
        };
        let is_reinserted = |key: &i64| inserters.get(key).is_some_and(|all| all.len() > 1);
        let unanchored = anchors.into_iter().find(is_unanchored).map(|(key, _)| key);
        unanchored.or_else(|| self.by_key.keys().copied().find(is_reinserted))
    }

    /// Returns the key and the element of each row in a range whose removal was invoked before a call ended.
    fn begun_by(
        &self,
        call: &Call,
        keys: RangeInclusive<i64>,
    ) -> impl Iterator<Item = (i64, &Value)> {
        let end = call.last_event();
        let begun = self.by_key.range(keys).filter(move |(_, (invocation, _))| *invocation < end);
        begun.map(|(&key, (_, element))| (key, element))
    }

    /// Returns the history with tombstones in place of removals. All positions stay the same.
    pub(crate) fn as_appends(&self, reads: Reads) -> History {
        let mut ops = Vec::from_iter(self.history.ops().map(OpRef::to_op));
        for call in self.history.calls() {
            for event in std::iter::once(call.invocation()).chain(call.completion()) {
                if let Value::List(mops) = &mut ops[event.index()].value {
                    *mops = self.rewrite(call, mops, reads);
                }
            }
        }
        History::from_ops(self.history.header().clone(), &ops)
    }

    fn rewrite(&self, call: &Call, mops: &[Value], reads: Reads) -> Vec<Value> {
        let mut rewritten = Vec::new();
        let mut own = BTreeSet::new();
        for mop in mops {
            match split(mop) {
                Some((REMOVE_ROW, ..)) if call.outcome() == Outcome::Fail => {}
                Some((REMOVE_ROW, keys, element)) => {
                    let key = *keys.start();
                    own.insert(key);
                    rewritten.push(join("r", key.into(), Value::List(vec![element.clone()])));
                    rewritten.push(join("append", key.into(), TOMBSTONE.into()));
                }
                Some((READ_RANGE, keys, _))
                    if reads == Reads::Dropped
                        && self.begun_by(call, keys.clone()).next().is_some() => {}
                Some((READ_RANGE, keys, Value::List(found))) => {
                    let has = |key| {
                        found
                            .iter()
                            .filter_map(Value::as_list)
                            .any(|row| row.first() == Some(&Value::Int(key)))
                    };
                    let shows_all = reads == Reads::SeeAll && has(*keys.start());
                    let mut rows = found.clone();
                    for (key, element) in self.begun_by(call, keys.clone()) {
                        if !has(key) && (shows_all || own.contains(&key)) {
                            rows.push(Value::pair(key, Value::pair(element.clone(), TOMBSTONE)));
                        }
                    }
                    let range = Value::pair(*keys.start(), *keys.end());
                    rewritten.push(join(READ_RANGE, range, Value::List(rows)));
                }
                _ => rewritten.push(mop.clone()),
            }
        }
        rewritten
    }
}

/// Returns the function, the keys and the value of a micro-operation.
fn split(mop: &Value) -> Option<(&str, RangeInclusive<i64>, &Value)> {
    let [name, key, value] = mop.as_list()? else { return None };
    let keys = match key.as_list() {
        Some([first, last]) => first.as_int()?..=last.as_int()?,
        _ => key.as_int()?..=key.as_int()?,
    };
    (!keys.is_empty()).then_some((name.as_str()?, keys, value))
}

fn join(name: &str, key: Value, value: Value) -> Value {
    Value::List(vec![name.into(), key, value])
}
