//! Certificates: proofs of anomalies in terms of invocation positions, keys and values.
//!
//! They contain none of the search's data structures, so they can be verified and explained from
//! the history alone. A transaction is named by the position of its invocation, and `mop` is the
//! index of a micro-operation in it. For example, the certificate of a stale read is a
//! [`Proof::Cycle`] of two steps: "@0 precedes @2 in real time", and "@2 precedes @0, because its
//! micro-operation 0 read key `x` without the 1 that @0 wrote".

use std::collections::BTreeMap;

use deposed_history::{Position, ValueRef};
use rustc_hash::FxHashSet;

use crate::Consistency;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::Isolation;

/// The number of certificates kept per anomaly name. All occurrences are counted.
const SHOWN_MAX: usize = 8;

/// An anomaly and its proof.
#[derive(Debug, Clone)]
pub(crate) struct Certificate<'h> {
    pub(crate) name: &'static str,
    pub(crate) proof: Proof<'h>,
    /// Evidence that the proof's indeterminate transactions committed.
    pub(crate) commit_evidence: Vec<CommitEvidence<'h>>,
}

/// Evidence that the indeterminate `txn` committed: `reader` observed its write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CommitEvidence<'h> {
    pub(crate) txn: Position,
    pub(crate) key: ValueRef<'h>,
    pub(crate) value: ValueRef<'h>,
    pub(crate) reader: Position,
}

/// The argument that establishes an anomaly.
#[derive(Debug, Clone)]
pub(crate) enum Proof<'h> {
    /// Each transaction precedes the next, and the last the first.
    Cycle(Vec<Step<'h>>),
    /// A cycle under a level of sessions. For each [`EdgeReason::Outdated`] in it, in order, `causes` has the
    /// path that obliges the reader to see the write.
    SessionCycle { cycle: Vec<Step<'h>>, causes: Vec<Vec<Step<'h>>> },
    /// Exhaustive search finds no valid order of `txns`. `known` lists their certain dependencies.
    NoOrder { txns: Vec<Position>, isolation: Isolation, order: OrderKind, known: Vec<Step<'h>> },
    /// `reader` saw a value that only `writer`, which failed, can have written.
    Aborted { reader: Position, writer: Position, key: ValueRef<'h>, value: ValueRef<'h> },
    /// `reader` observed `value`, which `writer` itself overwrote with `next`.
    Intermediate {
        reader: Position,
        writer: Position,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
        next: ValueRef<'h>,
    },
    /// A read contradicts earlier reads or writes of its own transaction.
    Internal { txn: Position, mop: usize },
    /// The read at index `mop` lacks what its own transaction had written.
    MissedOwn { txn: Position, mop: usize },
    /// A transaction read a value that it wrote only later.
    Future { txn: Position, mop: usize, key: ValueRef<'h>, value: ValueRef<'h> },
    /// `after` was appended on top of the aborted `value`.
    DirtyUpdate {
        failed: Position,
        txn: Position,
        reader: Position,
        key: ValueRef<'h>,
        value: ValueRef<'h>,
        after: ValueRef<'h>,
    },
    /// Two transactions read the same version and both overwrote it.
    LostUpdate { one: Position, other: Position, key: ValueRef<'h> },
    /// A list contains an element twice although it was appended once.
    Duplicate { reader: Position, key: ValueRef<'h>, value: ValueRef<'h> },
    /// The predicate read at index `mop`, as it was recorded, returned the row of `key` twice.
    DuplicateRow { reader: Position, mop: usize, key: i64 },
    /// Such a read returned the row of a `key` that is not in its range.
    RowOutOfRange { reader: Position, mop: usize, key: i64 },
    /// Neither of two reads of a list is a prefix of the other.
    Incompatible { one: Position, other: Position, key: ValueRef<'h> },
    /// A read returned a value that was never written.
    Garbage { reader: Position, key: ValueRef<'h>, value: ValueRef<'h> },
    /// A transaction appended `first` and then `second`, but a read has `second` without `first`
    /// before it.
    OwnOrder {
        txn: Position,
        reader: Position,
        key: ValueRef<'h>,
        first: ValueRef<'h>,
        second: ValueRef<'h>,
    },
}

/// An edge between two transactions, identified by their invocation positions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step<'h> {
    pub(crate) from: Position,
    pub(crate) to: Position,
    pub(crate) because: EdgeReason<'h>,
}

/// The justification of a [`Step`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum EdgeReason<'h> {
    /// The first completed before the second was invoked.
    RealTime,
    /// One process ran the first and then the second.
    Process,
    /// The second read what the first wrote.
    ReadFrom { key: ValueRef<'h>, value: ValueRef<'h> },
    /// The first appended `before`, which `reader` observed, and the second appended `after`. If
    /// `seen`, the reader has `after` later in the list; otherwise no read contains it.
    Overwrote {
        key: ValueRef<'h>,
        before: ValueRef<'h>,
        after: ValueRef<'h>,
        reader: Position,
        seen: bool,
    },
    /// The first wrote `before`, and also the key and value that `reader` has `seen`. Yet the reader got
    /// the second's `after`. This is a reason only at levels that make writes visible together.
    Superseded {
        key: ValueRef<'h>,
        before: ValueRef<'h>,
        after: ValueRef<'h>,
        reader: Position,
        seen: (ValueRef<'h>, ValueRef<'h>),
    },
    /// The first wrote `before`, which a level of sessions obliges `reader` to see. Yet the reader got the
    /// second's `after`.
    Outdated { key: ValueRef<'h>, before: ValueRef<'h>, after: ValueRef<'h>, reader: Position },
    /// Micro-operation `mop` of the first read the key without the second's `after`.
    Missed { key: ValueRef<'h>, mop: usize, after: ValueRef<'h> },
}

impl<'h> Proof<'h> {
    /// The steps of a cycle, or the premises of a search. Other proofs have none.
    pub(crate) fn steps(&self) -> Vec<Step<'h>> {
        match self {
            Self::Cycle(steps) | Self::NoOrder { known: steps, .. } => steps.clone(),
            Self::SessionCycle { cycle, causes } => [cycle.clone(), causes.concat()].concat(),
            _ => Vec::new(),
        }
    }

    /// The proof's transactions, in the order the explanation introduces them.
    pub(crate) fn txns(&self) -> Vec<Position> {
        let mut txns = match self {
            Self::Cycle(_) | Self::SessionCycle { .. } => txns_in(&self.steps()),
            Self::NoOrder { txns, .. } => txns.clone(),
            Self::Aborted { reader, writer, .. } | Self::Intermediate { reader, writer, .. } => {
                vec![*writer, *reader]
            }
            Self::Internal { txn, .. } | Self::MissedOwn { txn, .. } | Self::Future { txn, .. } => {
                vec![*txn]
            }
            Self::DirtyUpdate { failed, txn, reader, .. } => vec![*failed, *txn, *reader],
            Self::LostUpdate { one, other, .. } | Self::Incompatible { one, other, .. } => {
                vec![*one, *other]
            }
            Self::Duplicate { reader, .. }
            | Self::DuplicateRow { reader, .. }
            | Self::RowOutOfRange { reader, .. }
            | Self::Garbage { reader, .. } => vec![*reader],
            Self::OwnOrder { txn, reader, .. } => vec![*txn, *reader],
        };
        let mut seen = FxHashSet::default();
        txns.retain(|txn| seen.insert(*txn));
        txns
    }
}

/// The source of each step, followed by the transactions that justify the steps.
fn txns_in(steps: &[Step<'_>]) -> Vec<Position> {
    let readers = steps.iter().filter_map(|step| match step.because {
        EdgeReason::Overwrote { reader, .. }
        | EdgeReason::Superseded { reader, .. }
        | EdgeReason::Outdated { reader, .. } => Some(reader),
        _ => None,
    });
    steps.iter().map(|step| step.from).chain(readers).collect()
}

/// The anomalies found so far: a count and the first few certificates for each name.
#[derive(Debug, Default)]
pub(crate) struct FoundAnomalies<'h> {
    pub(crate) shown: BTreeMap<&'static str, Vec<Certificate<'h>>>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

impl<'h> FoundAnomalies<'h> {
    /// Whether any anomaly found violates `level`.
    pub(crate) fn rules_out(&self, level: Consistency) -> bool {
        self.counts.keys().any(|name| level.is_ruled_out_by(name))
    }

    /// Counts an anomaly, and builds its proof unless enough are already kept.
    pub(crate) fn add(&mut self, name: &'static str, proof: impl FnOnce() -> Proof<'h>) {
        *self.counts.entry(name).or_default() += 1;
        let shown = self.shown.entry(name).or_default();
        if shown.len() < SHOWN_MAX {
            shown.push(Certificate { name, proof: proof(), commit_evidence: Vec::new() });
        }
    }
}
