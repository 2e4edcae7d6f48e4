//! Compares the reported non-cycle anomalies with their definitions.

use std::collections::BTreeSet;

use deposed_history::OpType;

use super::every_level;
use super::oracle::phenomena::agrees_with_itself;
use super::oracle::{Mop, SmallHistory, Txn, written};
use super::{check, fuzz, level};
use crate::random::Random;

/// The anomalies covered here.
const NAMES: &[&str] = &[
    "G1a",
    "G1b",
    "dirty-update",
    "duplicate-elements",
    "future-read",
    "garbage-read",
    "incompatible-order",
    "internal",
    "lost-update",
    "missed-own-write",
];

/// A random history, sometimes with one transaction changed to a failure.
pub(super) fn random(random: &mut Random, append: bool) -> SmallHistory {
    let mut small = every_level::random(random, append);
    if random.chance(30) {
        let at = random.below(small.txns.len() as u64) as usize;
        small.txns[at].kind = OpType::Fail;
    }
    small
}

/// The keys that a transaction read before writing, with the values read.
fn updated(txn: &Txn) -> Vec<(usize, &[i64])> {
    let first = |at: usize, mop: &Mop| txn.mops[..at].iter().all(|other| other.key != mop.key);
    let mops = txn.mops.iter().enumerate();
    let reads = mops.filter(|(at, mop)| mop.write.is_none() && first(*at, mop));
    let wrote = |mop: &&Mop| written(txn, mop.key).next().is_some();
    reads.map(|(_, mop)| mop).filter(wrote).map(|mop| (mop.key, mop.read.as_slice())).collect()
}

/// Whether two transactions read the same version and both overwrote it.
fn loses_an_update(small: &SmallHistory) -> bool {
    let acknowledged: Vec<&Txn> = small.txns.iter().filter(|t| t.kind == OpType::Ok).collect();
    let updates: Vec<(usize, &[i64])> = acknowledged.iter().flat_map(|t| updated(t)).collect();
    updates.iter().enumerate().any(|(at, update)| updates[..at].contains(update))
}

/// The anomalies in a history according to the definitions.
fn shown(small: &SmallHistory) -> BTreeSet<&'static str> {
    let mut names = BTreeSet::new();
    let mut note = |holds: bool, name| {
        if holds {
            names.insert(name);
        }
    };
    let acknowledged = || small.txns.iter().filter(|txn| txn.kind == OpType::Ok);
    let reads = || {
        let of = |txn| move |mop| (txn, mop);
        acknowledged()
            .flat_map(move |txn| txn.mops.iter().map(of(txn)))
            .filter(|(_, mop): &(&Txn, &Mop)| mop.write.is_none())
    };
    let writer = |key: usize, value: i64| {
        small.txns.iter().find(|txn| written(txn, key).any(|v| v == value))
    };
    let failed = |key: usize, value: i64| {
        writer(key, value).is_some_and(|writer| writer.kind == OpType::Fail)
    };
    for (txn, mop) in reads() {
        let key = mop.key;
        let each = || mop.read.iter().copied();
        note(each().any(|value| failed(key, value)), "G1a");
        note(each().any(|value| writer(key, value).is_none()), "garbage-read");
        note(each().enumerate().any(|(at, v)| mop.read[..at].contains(&v)), "duplicate-elements");
        let at = txn.mops.iter().position(|other| std::ptr::eq(other, mop)).unwrap_or_default();
        let later = |value| txn.mops[at..].iter().any(|m| m.key == key && m.write == Some(value));
        note(each().any(later), "future-read");
        let newest = each().last().and_then(|value| Some((value, writer(key, value)?)));
        let intermediate = newest.is_some_and(|(value, by)| {
            by != txn && by.kind != OpType::Fail && written(by, key).last() != Some(value)
        });
        note(intermediate, "G1b");
        let over = each().enumerate().any(|(at, value)| {
            let by = writer(key, value).is_some_and(|writer| writer.kind == OpType::Ok);
            by && mop.read[..at].iter().any(|&below| failed(key, below))
        });
        note(over, "dirty-update");
        let disagrees = |other: &Mop| {
            let a = &mop.read;
            let b = &other.read;
            other.key == key && !a.starts_with(b) && !b.starts_with(a)
        };
        note(small.append && reads().any(|(_, other)| disagrees(other)), "incompatible-order");
    }
    let sees_own_writes = |txn: &&Txn| super::oracle::phenomena::sees_own_writes(small.append, txn);
    let mut others = acknowledged().filter(sees_own_writes);
    note(!others.all(|txn| agrees_with_itself(small.append, txn)), "internal");
    note(small.misses_own_write(), "missed-own-write");
    note(loses_an_update(small), "lost-update");
    names
}

/// Describes any disagreement between the checker and the definitions.
pub(super) fn difference(small: &SmallHistory) -> Option<String> {
    let expected = shown(small);
    let analysis = check(small.append, &small.history(), "serializable");
    let types = analysis.details["anomaly-types"].as_array().cloned().unwrap_or_default();
    let types: BTreeSet<&str> =
        types.iter().filter_map(|name| name.as_str()).filter(|n| NAMES.contains(n)).collect();
    // The checker looks for dirty updates only in the longest read, and only at an element's first
    // occurrence.
    let disagree =
        ["incompatible-order", "duplicate-elements"].iter().any(|name| expected.contains(name));
    let differ = |name: &&&str| !(disagree && **name == "dirty-update");
    let differs = types.symmetric_difference(&expected).any(|name| differ(&name));
    differs.then(|| format!("{types:?}, expected {expected:?}: {small:#?}"))
}

/// Describes any process-order cycle that is reported at only one of the session and strict levels.
pub(super) fn difference_in_sessions(small: &SmallHistory) -> Option<String> {
    let sessions = level("strong-session-serializable");
    let is_ruled_out = |requested| {
        let analysis = check(small.append, &small.history(), requested);
        let types = analysis.details["anomaly-types"].as_array().cloned().unwrap_or_default();
        let mut names = types.iter().filter_map(|name| name.as_str());
        names.any(|name| name.starts_with('G') && sessions.is_ruled_out_by(name))
    };
    let own = is_ruled_out("strong-session-serializable");
    let differs = is_ruled_out("strict-serializable") != own;
    differs.then(|| format!("{own} of sessions alone: {small:#?}"))
}

#[test]
fn process_cycles_are_reported_at_real_time_levels() {
    for append in [true, false] {
        let mut random = Random::new(if append { 43 } else { 44 });
        for _ in 0..fuzz() {
            assert_eq!(difference_in_sessions(&self::random(&mut random, append)), None);
        }
    }
}

#[test]
fn anomaly_names_match_the_oracle() {
    for append in [true, false] {
        let mut random = Random::new(if append { 41 } else { 42 });
        let mut seen: BTreeSet<&str> = BTreeSet::new();
        for _ in 0..2 * fuzz() {
            let small = self::random(&mut random, append);
            assert_eq!(difference(&small), None);
            seen.extend(shown(&small));
        }
        let names = NAMES.iter().copied().filter(|name| {
            let of_lists = ["dirty-update", "duplicate-elements", "incompatible-order"];
            append || !of_lists.contains(name)
        });
        assert_eq!(seen, names.collect());
    }
}
