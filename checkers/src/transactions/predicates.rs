//! Reads by a predicate, and the phantoms that they can meet (Adya, "Weak consistency", MIT 1999, section 3.1).
//!
//! `["rp", [4, 6], [[5, [1]]]]` reads the lists whose keys are from 4 to 6, and finds only list 5. In Adya's
//! model it has selected a version of every row: of row 5 the one that it returned, and of rows 4 and 6 the
//! unborn version. So it has an anti-dependency on whoever creates row 4 or 6, as a read of an empty list has.
//!
//! Only some levels count those anti-dependencies. Repeatable read, for one, allows phantoms. A history is
//! therefore checked first without the absent rows, and its anomalies are those of items, such as `G2-item`.
//! If that leaves the level standing, it is checked again with them, and an anomaly then gets its general
//! name, such as `G2` (PROOFS.md, S9).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use deposed_history::{History, ListRef, OpRef, OpType, Value, ValueRef};

use super::witness::certificate::{FoundAnomalies, Proof};

/// The function of a micro-operation that reads all lists in a range of keys: `["rp", [FIRST, LAST], ROWS]`,
/// where `ROWS` has a `[key, elements]` for each list that exists.
pub const READ_RANGE: &str = "rp";

/// The most keys that a range may have.
pub(crate) const RANGE_MAX: i64 = 10_000;

/// The meaning of a key in the range of a predicate read that returned no row for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AbsentRows {
    /// None, unless the same transaction has created the row.
    Ignored,
    /// A read of an empty list.
    Read,
}

/// The read of one key that is part of a micro-operation.
pub(crate) struct Part {
    /// The index of the recorded micro-operation.
    pub(crate) recorded: usize,
    /// Whether it is a row that a predicate read did not return.
    pub(crate) is_absent_row: bool,
    mop: Value,
}

/// Returns whether any transaction reads by a predicate.
pub(crate) fn are_read(history: &History) -> bool {
    history.calls().iter().any(|call| has_range(history.op(call.invocation()).value()))
}

fn has_range(txn: ValueRef<'_>) -> bool {
    let name = |mop: ValueRef<'_>| mop.as_list()?.get(0)?.as_str().map(|name| name == READ_RANGE);
    txn.as_list().is_some_and(|mops| mops.iter().any(|mop| name(mop) == Some(true)))
}

/// Returns the history with reads of keys in place of its predicate reads. All positions stay the same.
pub(crate) fn as_key_reads(history: &History, absent_rows: AbsentRows) -> History {
    let rewrite = |event: OpRef<'_>| {
        let mut op = event.to_op();
        if has_range(event.value()) {
            let parts = parts(&op.value, op.kind == OpType::Ok, absent_rows);
            op.value = Value::List(parts.into_iter().map(|part| part.mop).collect());
        }
        op
    };
    History::from_ops(history.header().clone(), &Vec::from_iter(history.ops().map(rewrite)))
}

/// Splits the predicate reads of a transaction into reads of keys, or drops them if it has no results. One
/// that is malformed stays as it is, for the decoder to report.
pub(crate) fn parts(txn: &Value, has_results: bool, absent_rows: AbsentRows) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut appended = BTreeSet::new();
    for (recorded, mop) in txn.as_list().unwrap_or_default().iter().enumerate() {
        let words = mop.as_list().unwrap_or_default();
        let name = words.first().and_then(Value::as_str);
        if name == Some("append") {
            appended.extend(words.get(1).and_then(Value::as_int));
        }
        if name == Some(READ_RANGE) && !has_results {
            continue;
        }
        let Some(rows) = rows_by_key(words).filter(|_| name == Some(READ_RANGE)) else {
            parts.push(Part { recorded, is_absent_row: false, mop: mop.clone() });
            continue;
        };
        for (key, row) in rows {
            if row.is_some() || absent_rows == AbsentRows::Read || appended.contains(&key) {
                let elements = row.cloned().unwrap_or(Value::List(Vec::new()));
                let mop = Value::List(vec!["r".into(), key.into(), elements]);
                parts.push(Part { recorded, is_absent_row: row.is_none(), mop });
            }
        }
    }
    parts
}

/// Returns each key in the range of a predicate read with the first row that it found, or `None` if it is
/// malformed. The other rows are [stray](find_stray_rows).
fn rows_by_key(mop: &[Value]) -> Option<BTreeMap<i64, Option<&Value>>> {
    let [_, range, found] = mop else { return None };
    let &[Value::Int(first), Value::Int(last)] = range.as_list()? else { return None };
    if last.checked_sub(first)? >= RANGE_MAX {
        return None;
    }
    let mut rows = BTreeMap::from_iter((first..=last).map(|key| (key, None)));
    for row in found.as_list()? {
        let [Value::Int(key), elements] = row.as_list()? else { return None };
        if let Some(row) = rows.get_mut(key) {
            row.get_or_insert(elements);
        }
    }
    Some(rows)
}

/// Reports the rows that a predicate read returned twice, or from outside its range, as a broken index does.
pub(crate) fn find_stray_rows(history: &History, found: &mut FoundAnomalies<'_>) {
    for call in history.calls() {
        let reader = call.invocation();
        let mops = call.acknowledgement().and_then(|reply| history.op(reply).value().as_list());
        for (mop, recorded) in mops.into_iter().flat_map(ListRef::iter).enumerate() {
            let Some((range, rows)) = range_and_rows(recorded) else { continue };
            let mut seen = BTreeSet::new();
            for key in rows.iter().filter_map(|row| row.as_pair()?.0.as_int()) {
                if !range.contains(&key) {
                    found.add("garbage-read", || Proof::RowOutOfRange { reader, mop, key });
                } else if !seen.insert(key) {
                    found.add("duplicate-elements", || Proof::DuplicateRow { reader, mop, key });
                }
            }
        }
    }
}

fn range_and_rows(mop: ValueRef<'_>) -> Option<(RangeInclusive<i64>, ListRef<'_>)> {
    let words = mop.as_list()?;
    if words.get(0)?.as_str()? != READ_RANGE {
        return None;
    }
    let (first, last) = words.get(1)?.as_pair()?;
    Some((first.as_int()?..=last.as_int()?, words.get(2)?.as_list()?))
}

/// Returns the name of an anomaly in which absent rows may take part.
pub(crate) fn general_name(of_items: &'static str) -> &'static str {
    match of_items {
        "internal" => "phantom-read",
        // Whichever of the two transactions came second has missed the row of the first.
        "G-single-item" | "lost-update" => "G-single",
        "G-single-item-process" => "G-single-process",
        "G-single-item-realtime" => "G-single-realtime",
        "G-nonadjacent-item" => "G-nonadjacent",
        "G-nonadjacent-item-process" => "G-nonadjacent-process",
        "G-nonadjacent-item-realtime" => "G-nonadjacent-realtime",
        "G2-item" => "G2",
        "G2-item-process" => "G2-process",
        "G2-item-realtime" => "G2-realtime",
        other => other,
    }
}

impl FoundAnomalies<'_> {
    /// Gives every anomaly its [general name](general_name).
    pub(crate) fn generalized(self) -> Self {
        let mut general = Self::default();
        for (name, count) in self.counts {
            *general.counts.entry(general_name(name)).or_default() += count;
        }
        for mut certificate in self.shown.into_values().flatten() {
            certificate.name = general_name(certificate.name);
            general.shown.entry(certificate.name).or_default().push(certificate);
        }
        general
    }
}
