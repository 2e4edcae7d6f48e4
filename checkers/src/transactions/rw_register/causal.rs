//! PRAM and causal consistency violations that span several registers (PROOFS.md, S19).

use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Graph, Rel, Stop};
use crate::interner::NONE;
use crate::transactions::levels::causal_past::{CausalPast, TRIED_MAX, shortest};
use crate::transactions::levels::sessions::Sessions;
use crate::transactions::txns::Txns;
use crate::transactions::witness::certificate::{Findings, Proof};
use crate::{Budget, Exhausted};

/// The batch size for reachability queries.
const PAIRS_MAX: usize = 1 << 20;

/// A transaction's final write to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    key: u32,
    /// The node of its write.
    write: u32,
    writer: u32,
}

/// A read, and a version of its key that it did not return.
#[derive(Debug, Clone, Copy)]
struct NotRead {
    txn: u32,
    at: usize,
    /// The node of the write it returned, or `None` for the initial version.
    shown: Option<u32>,
    write: u32,
}

/// Reports a read of a version that was overwritten in the read's causal past. Returns whether one
/// was found.
pub(super) fn find_causal_violation<'h>(
    txns: &Txns<'h>,
    causes: bool,
    budget: &Budget,
    found: &mut Findings<'h>,
) -> Result<bool, Stop> {
    let past = CausalPast::of(txns, causes, budget)?;
    // External reads, each with the node of the write it returned.
    let reads = || {
        past.reads().filter_map(|(txn, at, read)| match read.data {
            NONE => Some((txn, at, read.key(), None)),
            value if !txns.is_version(value) || txns.writer(value) == Some(txn) => None,
            value => Some((txn, at, read.key(), Some(past.wrote(value)?))),
        })
    };
    let graph = past.graph(|edges| {
        edges.extend(
            reads().filter_map(|(txn, at, _, write)| Some((write?, past.sees(txn, at), Rel::WR))),
        );
        past.nodes()
    })?;
    if let Some(proof) = past.cycle_proof(&graph)? {
        found.add(past.anomaly(), || proof);
        return Ok(true);
    }
    let versions = versions(txns, &past, budget)?;
    let others = |key: u32| {
        let from = versions.partition_point(|version| version.key < key);
        versions[from..].iter().take_while(move |version| version.key == key)
    };
    let mut rest = budget.pace(reads()).peekable();
    while rest.peek().is_some() {
        let mut queries = ReservedVec::new(budget);
        while let Some(read) = rest.next_if(|_| queries.len() < PAIRS_MAX) {
            let (txn, at, key, shown) = read?;
            let others = others(key).filter(|v| Some(v.write) != shown && v.writer != txn);
            queries.extend(others.map(|&Version { write, .. }| NotRead {
                txn,
                at,
                shown,
                write,
            }))?;
        }
        if let Some(proof) = shortest(proofs(&past, &graph, &queries, budget)?) {
            found.add(past.anomaly(), || proof);
            return Ok(true);
        }
    }
    Ok(false)
}

/// All versions, by key.
fn versions(
    txns: &Txns<'_>,
    past: &CausalPast<'_, '_>,
    budget: &Budget,
) -> Result<ReservedVec<Version>, Exhausted> {
    let mut versions = ReservedVec::new(budget);
    for writer in budget.pace(txns.committed()) {
        let writer = writer?;
        for (at, mop) in txns.mops(writer).iter().enumerate() {
            if mop.is_write() && txns.is_version(mop.data) {
                versions.push(Version { key: mop.key(), write: past.done(writer, at), writer })?;
            }
        }
    }
    versions.sort_by(Ord::cmp)?;
    Ok(versions)
}

/// Proofs for the queries in which the unread version is both visible and newer than the one read.
fn proofs<'h>(
    past: &CausalPast<'_, 'h>,
    graph: &Graph,
    queries: &[NotRead],
    budget: &Budget,
) -> Result<Vec<Proof<'h>>, Stop> {
    let reachable_pairs = |pairs: &[(u32, u32)], enough| {
        reachability::reachable_pairs(graph, Sessions::VISIBILITY, pairs, enough, budget)
    };
    let sees = |one: &NotRead| (past.sees(one.txn, one.at), one.write);
    let pairs = ReservedVec::of(queries.iter().map(sees), budget)?;
    let had_to_see = reachable_pairs(&pairs, usize::MAX)?;
    drop(pairs);
    let had_to_see = || had_to_see.iter().map(|&at| &queries[at]);
    let of_initial = had_to_see().filter(|one| one.shown.is_none()).take(TRIED_MAX);
    let others = had_to_see().filter(|one| one.shown.is_some());
    let pairs = others.clone().filter_map(|one| Some((one.write, one.shown?)));
    let pairs = ReservedVec::of(pairs, budget)?;
    let older = reachable_pairs(&pairs, TRIED_MAX)?;
    let of_older = older.iter().filter_map(|&at| others.clone().nth(at)).take(TRIED_MAX);
    let mut proofs = Vec::new();
    for one in of_initial.chain(of_older) {
        let older = match one.shown {
            None => Some(Vec::new()),
            Some(shown) => past.steps(graph, (shown, one.write))?.map(|(_, steps)| steps),
        };
        let (to, from) = sees(one);
        if let Some((older, steps)) = older.zip(past.steps(graph, (from, to))?) {
            proofs.push(past.missed(steps, (one.txn, one.at), older));
        }
    }
    Ok(proofs)
}
