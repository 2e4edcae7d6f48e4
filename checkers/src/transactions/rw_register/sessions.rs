//! Session guarantee violations on a single register (PROOFS.md, S18).
//!
//! Two accesses to a key by one session order the versions involved. A cycle of such constraints
//! violates the guarantees that produced it.

use deposed_history::ValueRef;

use crate::budget::ReservedVec;
use crate::graph::{Graph, Rel, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::cycles;
use crate::transactions::dependencies::timing::Times;
use crate::transactions::levels::sessions::{SessionGuarantee, by_session};
use crate::transactions::txns::{Mop, Txns};
use crate::transactions::witness::certificate::{EdgeReason, Findings, Proof, Step};
use crate::{Budget, Exhausted};

/// The version and transaction of a session's last read and last write of a key.
#[derive(Debug, Clone, Copy, Default)]
struct SessionState {
    /// The session that this state belongs to.
    session: u32,
    read: Option<(u32, u32)>,
    wrote: Option<(u32, u32)>,
}

/// A version order implied by two transactions of one session.
#[derive(Debug, Clone, Copy)]
struct OrderedInSession {
    before: u32,
    /// The later version. [`NONE`] is the initial version, which is a violation by itself.
    after: u32,
    first: u32,
    second: u32,
    guarantee: SessionGuarantee,
}

/// Reports sessions that together violate `guarantees` on a single key.
pub(super) fn find_session_violations<'h>(
    txns: &Txns<'h>,
    guarantees: &[SessionGuarantee],
    budget: &Budget,
    found: &mut Findings<'h>,
) -> Result<(), Stop> {
    if guarantees.is_empty() {
        return Ok(());
    }
    let ordered = ordered(txns, guarantees, budget)?;
    for pair in ordered.iter().filter(|pair| pair.after == NONE) {
        found.add(pair.guarantee.anomaly(), || missed(txns, pair));
    }
    let nodes = txns.value_count();
    let graph = Graph::build(budget, |edges| {
        let of_two = ordered.iter().filter(|pair| pair.after != NONE);
        edges.extend(of_two.map(|pair| (pair.before, pair.after, Rel::WW)));
        nodes as u32
    })?;
    for cycle in cycles::of_data(&graph, nodes as u32, budget)?.shown {
        let next = cycle.steps.iter().cycle().skip(1);
        let pairs = cycle.steps.iter().zip(next).filter_map(|(&(before, _), &(after, _))| {
            ordered.iter().find(|pair| (pair.before, pair.after) == (before, after))
        });
        let pairs: Vec<&OrderedInSession> = pairs.collect();
        let broken: Vec<SessionGuarantee> = pairs.iter().map(|pair| pair.guarantee).collect();
        let steps = pairs.into_iter().filter_map(|pair| step(txns, pair)).collect();
        found.add(SessionGuarantee::anomaly_of(&broken), || Proof::Cycle(steps));
    }
    Ok(())
}

/// All version orders implied by `guarantees`.
fn ordered(
    txns: &Txns<'_>,
    guarantees: &[SessionGuarantee],
    budget: &Budget,
) -> Result<ReservedVec<OrderedInSession>, Exhausted> {
    use SessionGuarantee::{MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads};
    let by_session = by_session(txns, budget)?;
    let nothing = SessionState { session: NONE, ..SessionState::default() };
    let mut keys = ReservedVec::filled(nothing, txns.key_count(), budget)?;
    let mut ordered = ReservedVec::new(budget);
    for (session, of_session) in
        (0..).zip(by_session.chunk_by(|&a, &b| txns.client(a) == txns.client(b)))
    {
        for txn in budget.pace(of_session) {
            let txn = *txn?;
            // Overlapping transactions are not ordered.
            let before = |&(_, one): &(u32, u32)| txns.ret(one) < txns.invoke(txn);
            let is_known = |mop: &&Mop| mop.data == NONE || txns.is_version(mop.data);
            for mop in txns.mops(txn).iter().filter(is_known) {
                let done = &mut keys[mop.key() as usize];
                if done.session != session {
                    *done = SessionState { session, ..SessionState::default() };
                }
                let own = mop.data != NONE && txns.writer(mop.data) == Some(txn);
                if own && !mop.is_write() {
                    continue;
                }
                let read = done.read.filter(|read| before(read) || mop.is_write() && read.1 == txn);
                let wrote = done.wrote.filter(before);
                let [after_read, after_write] = match mop.is_write() {
                    true => [WritesFollowReads, MonotonicWrites],
                    false => [MonotonicReads, ReadYourWrites],
                };
                let known = [(read, after_read), (wrote, after_write)];
                for (earlier, guarantee) in
                    known.into_iter().filter(|(_, given)| guarantees.contains(given))
                {
                    let Some((before, first)) = earlier.filter(|done| done.0 != mop.data) else {
                        continue;
                    };
                    ordered.push(OrderedInSession {
                        before,
                        after: mop.data,
                        first,
                        second: txn,
                        guarantee,
                    })?;
                }
                if txns.is_acknowledged(txn) && !mop.is_write() && mop.data != NONE {
                    done.read = Some((mop.data, txn));
                }
            }
            // A transaction's writes constrain its session only once it is acknowledged.
            for mop in txns.writes(txn).filter(is_known) {
                if txns.is_acknowledged(txn) {
                    keys[mop.key() as usize].wrote = Some((mop.data, txn));
                }
            }
        }
    }
    Ok(ordered)
}

/// The proof step for a version order.
fn step<'h>(txns: &Txns<'h>, pair: &OrderedInSession) -> Option<Step<'h>> {
    let (from, to) = (txns.writer(pair.before)?, txns.writer(pair.after)?);
    let because = EdgeReason::InSession {
        key: key(txns, pair),
        before: txns.original_value(pair.before),
        after: txns.original_value(pair.after),
        first: txns.invoke(pair.first),
        second: txns.invoke(pair.second),
    };
    Some(Step { from: txns.invoke(from), to: txns.invoke(to), because })
}

/// The key of two versions.
fn key<'h>(txns: &Txns<'h>, pair: &OrderedInSession) -> ValueRef<'h> {
    let touched = txns.mops(pair.first).iter().find(|mop| mop.data == pair.before);
    touched.map_or(ValueRef::Nil, |mop| txns.key_value(mop.key()))
}

/// A proof that a session read the initial version after reading or writing a later one.
fn missed<'h>(txns: &Txns<'h>, pair: &OrderedInSession) -> Proof<'h> {
    let key = key(txns, pair);
    let value = txns.original_value(pair.before);
    let writer = txns.writer(pair.before).unwrap_or(pair.first);
    let step = |from, to, because| Step { from: txns.invoke(from), to: txns.invoke(to), because };
    let is_nil =
        |mop: &Mop| !mop.is_write() && mop.data == NONE && txns.key_value(mop.key()) == key;
    let mop = txns.mops(pair.second).iter().position(is_nil).unwrap_or_default() as u32;
    let saw = (writer != pair.first)
        .then(|| step(writer, pair.first, EdgeReason::ReadFrom { key, value }));
    let rest = [
        step(pair.first, pair.second, EdgeReason::Process),
        step(pair.second, writer, EdgeReason::Missed { key, mop, after: value }),
    ];
    Proof::Cycle(saw.into_iter().chain(rest).collect())
}
