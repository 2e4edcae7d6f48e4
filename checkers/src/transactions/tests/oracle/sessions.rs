//! An oracle for session guarantees (Terry et al., PDIS 1994), in the visibility formulation of
//! Viotti & Vukolić (CSUR 2016).
//!
//! It tries every commit order and visibility relation. A session is a process, and transactions
//! are atomically visible.

use deposed_history::OpType;

use super::phenomena::is_before;
use super::{KEYS, Mop, SmallHistory, Txn, written};
use crate::transactions::dependencies::timing::OrderKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionGuarantee {
    MonotonicReads,
    MonotonicWrites,
    ReadYourWrites,
    WritesFollowReads,
    /// Pipelined RAM: the first three.
    Pram,
    /// All four.
    Causal,
}

impl SmallHistory {
    /// Whether all reads are explained while a guarantee is kept. `None` if there are too many
    /// transactions.
    pub(crate) fn is_guaranteed(&self, guarantee: SessionGuarantee) -> Option<bool> {
        self.is_seen_if(&|txns, seen| {
            is_kept(txns, seen, guarantee) && (!self.append || sees_what_is_shown(txns, seen))
        })
    }
}

impl SmallHistory {
    /// Whether a session violates a guarantee on a single key, ignoring transaction boundaries.
    /// Only the session's longest earlier read is considered.
    pub(crate) fn is_broken_on_a_key(&self, guarantee: SessionGuarantee) -> bool {
        let counted: Vec<&Txn> = self.txns.iter().filter(|txn| txn.kind != OpType::Fail).collect();
        let each_pair = || (0..counted.len()).flat_map(|b| (0..KEYS).map(move |key| (b, key)));
        each_pair().any(|(b, key)| {
            let before: Vec<usize> = (0..counted.len())
                .filter(|&a| is_before(&counted, a, b, OrderKind::Process))
                .collect();
            (0..counted[b].mops.len()).any(|number| {
                let mop = &counted[b].mops[number];
                mop.key == key && self.breaks(guarantee, &counted, &before, (b, number))
            })
        })
    }

    fn breaks(
        &self,
        guarantee: SessionGuarantee,
        txns: &[&Txn],
        before: &[usize],
        (b, number): (usize, usize),
    ) -> bool {
        let Mop { key, write, read } = &txns[b].mops[number];
        let newest_of_others = |(reader, mop): &(usize, &Mop)| {
            let newest = mop.read.last().copied();
            let wrote = |txn: usize| written(txns[txn], *key).any(|value| Some(value) == newest);
            mop.write.is_none()
                && mop.key == *key
                && txns[*reader].kind == OpType::Ok
                && !wrote(*reader)
                && (0..txns.len()).any(wrote)
        };
        let of_session = before.iter().flat_map(|&a| txns[a].mops.iter().map(move |mop| (a, mop)));
        let seen_before = of_session.filter(newest_of_others).max_by_key(|(_, mop)| mop.read.len());
        let own = txns[b].mops[..number].iter().map(|mop| (b, mop));
        let own = own.filter(newest_of_others);
        let seen = seen_before.into_iter().chain(own).max_by_key(|(_, mop)| mop.read.len());
        let by_itself = |value: i64| written(txns[b], *key).any(|own| own == value);
        let newest = |(_, mop): (usize, &Mop)| mop.read.last().copied().filter(|&v| !by_itself(v));
        let writes = || before.iter().flat_map(|&a| written(txns[a], *key));
        // Whether some read lists `one` before `other`.
        let below = |one: i64, other: i64| {
            let reads = self.txns.iter().filter(|t| t.kind == OpType::Ok).flat_map(|t| &t.mops);
            let mut reads = reads.filter(|mop| mop.key == *key && mop.write.is_none());
            reads.any(|mop| {
                let at = |value| mop.read.iter().position(|&seen| seen == value);
                at(one).zip(at(other)).is_some_and(|(one, other)| one < other)
            })
        };
        let is_read = write.is_none() && txns[b].kind == OpType::Ok;
        match guarantee {
            SessionGuarantee::MonotonicReads => {
                is_read && seen_before.and_then(newest).is_some_and(|value| !read.contains(&value))
            }
            SessionGuarantee::ReadYourWrites => {
                is_read && writes().any(|value| !read.contains(&value))
            }
            SessionGuarantee::MonotonicWrites => {
                write.is_some_and(|value| writes().any(|before| below(value, before)))
            }
            SessionGuarantee::WritesFollowReads => write.is_some_and(|value| {
                seen.and_then(newest).is_some_and(|before| below(value, before))
            }),
            SessionGuarantee::Pram | SessionGuarantee::Causal => false,
        }
    }
}

/// Whether each transaction sees the writers of all elements it read.
fn sees_what_is_shown(txns: &[&Txn], seen: &[u32]) -> bool {
    (0..txns.len()).filter(|&at| txns[at].kind == OpType::Ok).all(|at| {
        txns[at].mops.iter().filter(|mop| mop.write.is_none()).all(|read| {
            let shown = |by: usize| written(txns[by], read.key).any(|v| read.read.contains(&v));
            (0..txns.len()).all(|by| by == at || seen[at] >> by & 1 == 1 || !shown(by))
        })
    })
}

fn is_kept(txns: &[&Txn], seen: &[u32], guarantee: SessionGuarantee) -> bool {
    use SessionGuarantee::*;
    let count = txns.len();
    let sees = |who: usize, whom: usize| seen[who] >> whom & 1 == 1;
    let writes = |txn: usize| txns[txn].mops.iter().any(|mop| mop.write.is_some());
    // Transactions are indexed in commit order.
    let precedes = |one: usize, other: usize| {
        one < other && (0..count).all(|who| !sees(who, other) || sees(who, one))
    };
    let in_session = |from: usize, to: usize| is_before(txns, from, to, OrderKind::Process);
    let mut pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
    match guarantee {
        MonotonicReads => pairs.all(|(a, b)| !in_session(a, b) || seen[a] & !seen[b] == 0),
        MonotonicWrites => {
            pairs.all(|(a, b)| !in_session(a, b) || !writes(a) || !writes(b) || precedes(a, b))
        }
        ReadYourWrites => pairs.all(|(a, b)| !in_session(a, b) || !writes(a) || sees(b, a)),
        WritesFollowReads => pairs.all(|(a, b)| {
            let follows = (a == b || in_session(a, b)) && writes(b);
            !follows || (0..count).all(|whom| !sees(a, whom) || !writes(whom) || precedes(whom, b))
        }),
        Pram => [MonotonicReads, MonotonicWrites, ReadYourWrites]
            .into_iter()
            .all(|guarantee| is_kept(txns, seen, guarantee)),
        Causal => {
            [Pram, WritesFollowReads].into_iter().all(|guarantee| is_kept(txns, seen, guarantee))
        }
    }
}
