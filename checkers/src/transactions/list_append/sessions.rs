//! Session guarantees for lists (PROOFS.md, S13 and S14).

use super::versions::Versions;
use super::weak_levels::ListAnalysis;
use crate::budget::ReservedVec;
use crate::graph::reachability;
use crate::graph::{Graph, Rel, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::timing::Times;
use crate::transactions::levels::sessions::{Rules, SessionGuarantee, Sessions, by_session};
use crate::transactions::txns::Mop;
use crate::transactions::witness::certificate::{EdgeReason, Findings, Proof, Step};

/// A session's reads and writes of one key so far.
#[derive(Debug, Clone, Copy)]
struct SessionState {
    /// The session that this state belongs to.
    session: u32,
    /// The length and transaction of the longest read that ends in another transaction's element.
    read: Option<(u32, u32)>,
    /// The position and transaction of the latest observed append.
    wrote: Option<(u32, u32)>,
    /// The value and transaction of an unobserved append.
    unseen: Option<(u32, u32)>,
}

impl<'h> ListAnalysis<'_, 'h> {
    /// Whether `rules` hold with atomically visible transactions (Lemma S13). Every read must
    /// correspond to a version.
    pub(crate) fn satisfies_sessions(&self, rules: Rules) -> Result<bool, Stop> {
        let Self { txns, versions, .. } = self;
        let sessions = Sessions { txns: txns.len() as u32, rules };
        let versioned = sessions.events();
        let writes = |txn| txns.is_update(txn);
        let shown = versioned + (versions.length() + txns.key_count()) as u32;
        let nodes = shown as usize + versions.length();
        let graph = Graph::build(self.budget, |edges| {
            self.add_versions(versioned, edges);
            sessions.add_edges(self.graph, txns.committed(), writes, edges);
            // A read observes the writers of all its elements, not only the last.
            let write = |value| Some(sessions.shown(txns.writer(value)?));
            self.add_shown(shown, edges, write, |txn, _| sessions.seen(txn));
            nodes as u32
        })?;
        let missed =
            |txn: u32| self.missed(txn, versioned).map(move |next| (sessions.seen(txn), next));
        let missed = ReservedVec::of(txns.committed().flat_map(missed), self.budget)?;
        let commits = graph.components(Sessions::VISIBILITY.with(Rel::WW), self.budget)?;
        if !commits.is_acyclic() {
            return Ok(false);
        }
        drop(commits);
        let broken =
            reachability::reachable_pairs(&graph, Sessions::VISIBILITY, &missed, 1, self.budget)?;
        Ok(broken.is_empty())
    }

    /// Reports sessions that violate one of `guarantees` on a single key.
    pub(crate) fn find_session_violations(
        &self,
        guarantees: &[SessionGuarantee],
        found: &mut Findings<'h>,
    ) -> Result<(), Stop> {
        let Self { txns, versions, budget, .. } = self;
        if guarantees.is_empty() {
            return Ok(());
        }
        let by_session = by_session(txns, budget)?;
        let nothing = SessionState { session: NONE, read: None, wrote: None, unseen: None };
        let mut keys = ReservedVec::filled(nothing, txns.key_count(), budget)?;
        for (number, session) in
            (0..).zip(by_session.chunk_by(|&a, &b| txns.client(a) == txns.client(b)))
        {
            for txn in budget.pace(session) {
                let txn = *txn?;
                for mop in txns.mops(txn) {
                    let done = &mut keys[mop.key() as usize];
                    if done.session != number {
                        *done = SessionState { session: number, ..nothing };
                    }
                }
                for (at, mop) in (0..).zip(txns.mops(txn)) {
                    let done = keys[mop.key() as usize];
                    for (guarantee, proof) in self.broken_by(txn, at, *mop, done) {
                        if guarantees.contains(&guarantee) {
                            found.add(guarantee.anomaly(), || proof);
                        }
                    }
                    if mop.is_write() || !txns.is_acknowledged(txn) {
                        continue;
                    }
                    let others = self.newest(*mop).filter(|&(writer, _)| writer != txn);
                    let done = &mut keys[mop.key() as usize];
                    if others.is_some() && done.read.is_none_or(|(length, _)| length < mop.data) {
                        done.read = Some((mop.data, txn));
                    }
                }
                // A transaction's writes constrain its session only once it is acknowledged.
                for mop in txns.writes(txn) {
                    if !txns.is_acknowledged(txn) || txns.writer(mop.data) != Some(txn) {
                        continue;
                    }
                    let done = &mut keys[mop.key() as usize];
                    match versions.place(mop.data) {
                        0 => done.unseen = Some((mop.data, txn)),
                        place if done.wrote.is_none_or(|(last, _)| last < place) => {
                            done.wrote = Some((place, txn));
                        }
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    /// The writer and value of a read's last element.
    fn newest(&self, read: Mop) -> Option<(u32, u32)> {
        if Versions::divergent(read.data).is_some() {
            return None;
        }
        let &value = self.versions.seen(read.key(), read.data).last()?;
        // Only the first occurrence of a repeated element counts.
        let first = self.versions.place(value) == read.data;
        Some((self.txns.writer(value).filter(|_| first)?, value))
    }

    /// The guarantees that a micro-operation violates, given its session's earlier state.
    fn broken_by(
        &self,
        txn: u32,
        at: u32,
        mop: Mop,
        done: SessionState,
    ) -> Vec<(SessionGuarantee, Proof<'h>)> {
        let Self { txns, versions, .. } = self;
        let key = mop.key();
        let text = txns.key_value(key);
        let step = |from: u32, to: u32, because| Step {
            from: txns.invoke(from),
            to: txns.invoke(to),
            because,
        };
        // Overlapping transactions are not ordered.
        let before = |one: u32| txns.ret(one) < txns.invoke(txn);
        let missed = |to: u32, value: u32| {
            let after = txns.original_value(value);
            step(txn, to, EdgeReason::Missed { key: text, mop: at, after })
        };
        let saw = |writer: u32, reader: u32, value: u32| {
            step(
                writer,
                reader,
                EdgeReason::ReadFrom { key: text, value: txns.original_value(value) },
            )
        };
        let mut broken = Vec::new();
        let value_at = |place: u32| versions.order(key)[place as usize - 1];
        let read = done.read.and_then(|(length, reader)| {
            let value = value_at(length);
            let writer = txns.writer(value).filter(|&writer| writer != txn)?;
            (reader == txn || before(reader)).then_some((length, reader, writer, value))
        });
        let wrote = done.wrote.filter(|&(_, writer)| before(writer));
        if !mop.is_write() {
            if Versions::divergent(mop.data).is_some() {
                return broken;
            }
            if let Some((length, reader, writer, value)) = read
                && reader != txn
                && length > mop.data
            {
                let process = step(reader, txn, EdgeReason::Process);
                let steps = vec![saw(writer, reader, value), process, missed(writer, value)];
                broken.push((SessionGuarantee::MonotonicReads, Proof::Cycle(steps)));
            }
            let lost = wrote.filter(|&(place, _)| place > mop.data);
            let lost = lost.map(|(place, writer)| (value_at(place), writer));
            let lost = lost.or(done.unseen.filter(|&(_, writer)| before(writer)));
            if let Some((value, writer)) = lost {
                let process = step(writer, txn, EdgeReason::Process);
                let steps = vec![process, missed(writer, value)];
                broken.push((SessionGuarantee::ReadYourWrites, Proof::Cycle(steps)));
            }
            return broken;
        }
        let place = versions.place(mop.data);
        if place == 0 || txns.writer(mop.data) != Some(txn) {
            return broken;
        }
        let over = |to: u32, after: u32| {
            let reader = txns.invoke(versions.longest_reader(txns, key));
            let (before, after) = (txns.original_value(mop.data), txns.original_value(after));
            step(txn, to, EdgeReason::Overwrote { key: text, before, after, reader, seen: true })
        };
        if let Some((last, writer)) = wrote.filter(|&(last, _)| last > place) {
            let steps = vec![step(writer, txn, EdgeReason::Process), over(writer, value_at(last))];
            broken.push((SessionGuarantee::MonotonicWrites, Proof::Cycle(steps)));
        }
        if let Some((length, reader, writer, value)) = read
            && length > place
        {
            let mut steps = vec![saw(writer, reader, value)];
            if reader != txn {
                steps.push(step(reader, txn, EdgeReason::Process));
            }
            steps.push(over(writer, value));
            broken.push((SessionGuarantee::WritesFollowReads, Proof::Cycle(steps)));
        }
        broken
    }
}
