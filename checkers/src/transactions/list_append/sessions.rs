//! Session guarantees for lists (PROOFS.md, S13 and S14).
//!
//! A list shows the order of its appends, so a violation on one key is visible in two accesses of
//! one session. With the version order `[1, 2]`:
//!
//! | earlier | later | violates |
//! |---|---|---|
//! | `r(x) = [1, 2]` | `r(x) = [1]` | monotonic reads |
//! | `append(x, 2)` | `r(x) = [1]` | read your writes |
//! | `append(x, 2)` | `append(x, 1)` | monotonic writes |
//! | `r(x) = [1, 2]` | `append(x, 1)` | writes follow reads |

use super::version_nodes::Tail;
use super::versions::{Append, ListRead, Lists};
use crate::Exhausted;
use crate::budget::ReservedVec;
use crate::graph::{Graph, Relation, Stop};
use crate::transactions::levels::sessions::SessionGuarantee::{
    self, MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads,
};
use crate::transactions::levels::sessions::{SessionNodes, VISIBILITY, for_each_session};
use crate::transactions::txns::{KeyMap, Mop, Read, TxnId, Write};
use crate::transactions::witness::certificate::{EdgeReason, FoundAnomalies, Proof, Step};

/// A session's accesses to a key so far.
#[derive(Debug, Clone, Copy, Default)]
struct SessionState {
    /// The last element of its longest read that ends in another's element, and the reader.
    newest_read: Option<(Append, TxnId)>,
    /// Its append that is listed last.
    newest_append: Option<Append>,
    /// An append of its that no read observed.
    unobserved_append: Option<Append>,
}

/// A guarantee, and the cycle that violates it.
type Violation<'h> = (SessionGuarantee, Vec<Step<'h>>);

impl<'h> Lists<'h> {
    /// Whether `guarantees` hold with atomically visible transactions. No read may be divergent or
    /// aborted, and `dependencies` must include process order.
    pub(super) fn satisfies_sessions(
        &self,
        dependencies: &Graph,
        guarantees: &[SessionGuarantee],
    ) -> Result<bool, Stop> {
        let (mut graph, nodes) = SessionNodes::start_graph(&self.txns, dependencies, guarantees)?;
        let writer = |append: Append| Some(append.writer.into());
        let missed = self.add_missed_appends(&mut graph, Tail::Included, writer)?;
        // A read observes the writers of all its elements, not only the last.
        let visible_with = |append: Append| Some(nodes.visible_with(append.writer));
        self.add_observed_appends(&mut graph, visible_with, |txn, _| nodes.visible.node(txn))?;
        let graph = graph.finish()?;
        // There must be a commit order, and no transaction may miss a visible write.
        let queries = self.txns.acknowledged().flat_map(|txn| {
            self.versions_read(txn)
                .map(move |version| (missed.node(version), nodes.visible.node(txn)))
        });
        let queries = ReservedVec::of(queries, &self.budget)?;
        Ok(graph.is_acyclic(VISIBILITY.with(Relation::Ww))?
            && graph.filter_reachable(VISIBILITY, &queries, |ends| ends, 1)?.is_empty())
    }

    /// Reports sessions that violate one of `guarantees` on a single key.
    pub(super) fn find_session_violations(
        &self,
        guarantees: &[SessionGuarantee],
        found: &mut FoundAnomalies<'h>,
    ) -> Result<(), Exhausted> {
        if guarantees.is_empty() {
            return Ok(());
        }
        let Self { txns, budget, .. } = self;
        let mut report = |violations: [Option<Violation<'h>>; 2]| {
            for (guarantee, steps) in violations.into_iter().flatten() {
                if guarantees.contains(&guarantee) {
                    found.add(guarantee.anomaly(), || Proof::Cycle(steps));
                }
            }
        };
        let mut states = KeyMap::<SessionState>::new(txns.key_count(), budget)?;
        let mut steps = budget.steps();
        for_each_session(txns, budget, |session| {
            states.clear();
            for &txn in session {
                steps.step()?;
                for (index, &mop) in txns.mops(txn).iter().enumerate() {
                    match mop {
                        Mop::Write(write) => {
                            let state = states.get(write.key).unwrap_or_default();
                            report(self.violations_by_append(txn, write, state));
                        }
                        Mop::Read(read) => {
                            let state = states.get(read.key).unwrap_or_default();
                            report(self.violations_by_read(txn, index, read, state));
                            states.insert(read.key, self.after_read(txn, read, state));
                        }
                    }
                }
                // A transaction's appends constrain its session only once it is acknowledged.
                for write in txns.unique_writes(txn).filter(|_| txns.spans[txn].is_acknowledged()) {
                    let state = states.get(write.key).unwrap_or_default();
                    states.insert(write.key, self.after_append(txn, write, state));
                }
            }
            Ok(())
        })
    }

    /// Whether `append` is in the version order, and later there than `other` if that is given.
    fn is_listed_after(&self, append: Append, other: Option<Append>) -> bool {
        self.ordinal(append.value) > other.and_then(|other| self.ordinal(other.value))
    }

    fn after_read(
        &self,
        txn: TxnId,
        read: Read<ListRead>,
        mut state: SessionState,
    ) -> SessionState {
        if let Some(newest) =
            read.prefix_length().and_then(|length| self.append_at(read.key, length))
            && newest.writer != txn
            && self.is_listed_after(newest, state.newest_read.map(|(append, _)| append))
        {
            state.newest_read = Some((newest, txn));
        }
        state
    }

    fn after_append(&self, writer: TxnId, write: Write, mut state: SessionState) -> SessionState {
        let append = Append { key: write.key, writer, value: write.value };
        if self.ordinal(append.value).is_none() {
            state.unobserved_append = Some(append);
        } else if self.is_listed_after(append, state.newest_append) {
            state.newest_append = Some(append);
        }
        state
    }

    /// The step from one transaction of a session to a later one, unless they overlap.
    fn session_step(&self, from: TxnId, to: TxnId) -> Option<Step<'h>> {
        let txns = &self.txns;
        txns.spans[from].precedes(txns.spans[to]).then(|| txns.step(from, to, EdgeReason::Process))
    }

    fn violations_by_read(
        &self,
        txn: TxnId,
        index: usize,
        read: Read<ListRead>,
        state: SessionState,
    ) -> [Option<Violation<'h>>; 2] {
        let txns = &self.txns;
        // The step from this transaction to the writer of an append that the read lacks.
        let missed = |append: Append| {
            let lacks = read.prefix_length().is_some() && !self.contains(read, append.value);
            (lacks && append.writer != txn)
                .then(|| txns.step(txn, append.writer, txns.because_missed(index, append.value)))
        };
        let forgot_read = state.newest_read.and_then(|(append, reader)| {
            let (missed, in_session) = (missed(append)?, self.session_step(reader, txn)?);
            let observed = txns.step(append.writer, reader, txns.because_read(append.value));
            Some((MonotonicReads, vec![observed, in_session, missed]))
        });
        let mut own_appends = [state.newest_append, state.unobserved_append].into_iter().flatten();
        let forgot_append = own_appends.find_map(|append| {
            let (missed, in_session) = (missed(append)?, self.session_step(append.writer, txn)?);
            Some((ReadYourWrites, vec![in_session, missed]))
        });
        [forgot_read, forgot_append]
    }

    fn violations_by_append(
        &self,
        txn: TxnId,
        write: Write,
        state: SessionState,
    ) -> [Option<Violation<'h>>; 2] {
        let txns = &self.txns;
        // The step from this transaction to the writer of an append that is listed after this one.
        let listed_before = |append: Append| {
            let ordinal = txns.writer(write.value).and(self.ordinal(write.value))?;
            (Some(ordinal) < self.ordinal(append.value) && append.writer != txn).then(|| {
                let because = self.because_appended_after(write.key, write.value, append.value);
                txns.step(txn, append.writer, because)
            })
        };
        let before_own = state.newest_append.and_then(|append| {
            let listed = listed_before(append)?;
            Some((MonotonicWrites, vec![self.session_step(append.writer, txn)?, listed]))
        });
        let before_observed = state.newest_read.and_then(|(append, reader)| {
            let listed = listed_before(append)?;
            let mut steps = vec![txns.step(append.writer, reader, txns.because_read(append.value))];
            if reader != txn {
                steps.push(self.session_step(reader, txn)?);
            }
            steps.push(listed);
            Some((WritesFollowReads, steps))
        });
        [before_own, before_observed]
    }
}
