//! The violations of a stream, in the form in which the checker hands them to the verifier.
//!
//! An operation is named by the position of its invocation. A `writer` is the operation whose request has the
//! sends, which for a transaction of two operations is its `begin`.

use deposed_history::{Position, ValueRef};

/// A value in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Record<'h> {
    pub(super) partition: ValueRef<'h>,
    pub(super) value: ValueRef<'h>,
}

/// A record at an offset, as the reply to a send, a poll or a read shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sighting<'h> {
    pub(super) call: Position,
    pub(super) record: Record<'h>,
    pub(super) offset: i64,
}

/// A transaction that is known to have committed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Committed {
    pub(super) writer: Position,
    /// If the commit was not acknowledged, an operation that then got one of its records.
    pub(super) reader: Option<Position>,
}

/// The proof that a read or a poll has got as far as the place of a record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Beyond<'h> {
    /// It has this record, whose offset is no less than the one that was acknowledged.
    ByOffset(Sighting<'h>),
    /// It has this record, which was sent after `evidence` had shown that the other was written.
    ByTime { later: Sighting<'h>, evidence: Position },
    /// It has this record, which a later step of the same transaction sent.
    ByStep(Sighting<'h>),
    /// It has this record at the offset of the other, which nobody ever got. A poll may begin anywhere, so this is
    /// the only proof that needs no read.
    InItsPlace(Sighting<'h>),
}

/// An edge between two transactions.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dependency<'h> {
    /// The transaction that polled `delivery` follows its writer.
    WriteRead { writer: Position, delivery: Sighting<'h> },
    /// The writer of the higher offset follows that of the lower.
    WriteWrite { writers: [Position; 2], records: [Sighting<'h>; 2] },
}

/// One violation.
#[derive(Debug, Clone)]
pub(super) enum Violation<'h> {
    /// Nobody had sent the record when it was delivered.
    Unwritten(Sighting<'h>),
    /// A record was delivered although its writer failed or never asked to commit.
    Aborted { writer: Position, delivery: Sighting<'h> },
    /// A record was delivered before its writer asked to commit.
    Uncommitted { writer: Position, delivery: Sighting<'h> },
    /// One record has two offsets.
    Duplicated([Sighting<'h>; 2]),
    /// One offset has two records.
    Conflicting([Sighting<'h>; 2]),
    /// `second` was sent after `evidence` had shown that `first` was written, or after it in one transaction,
    /// but has the lower offset.
    Reordered { first: Sighting<'h>, second: Sighting<'h>, evidence: Position, is_one_txn: bool },
    /// A committed record is missing from its place. If its commit was not acknowledged, `reader` got another of its
    /// transaction.
    Lost { writer: Position, reader: Option<Position>, record: Record<'h>, beyond: Beyond<'h> },
    /// An acknowledged record lies between two that a consumer got in a row, and nobody ever got it. If only its
    /// offset was acknowledged and not its commit, `evidence` got another of its transaction.
    PassedOver {
        acknowledged: Sighting<'h>,
        before: Sighting<'h>,
        after: Sighting<'h>,
        evidence: Option<Position>,
    },
    /// A consumer took a partition over at `after`, although `commit` had marked that as consumed.
    LostOffset { commit: Position, after: Sighting<'h> },
    /// A consumer went from `before` to `after`, although another got `missed`. A read begins without `before`.
    Skipped { before: Option<Sighting<'h>>, after: Sighting<'h>, missed: Sighting<'h> },
    /// A consumer took a partition over at `after`, although its group had not asked to commit `missed`.
    SkippedAtTakeover { after: Sighting<'h>, missed: Sighting<'h> },
    /// A consumer got `after` next to `before`, and its offset is no higher.
    WentBack { before: Sighting<'h>, after: Sighting<'h> },
    /// A producer committed after a successor had taken over its identity.
    ReplacedProducer { begin: Committed, successor: Position, end: Position },
    /// Two transactions both committed an offset as consumed. With `is_replaced`, the consumer of the one that
    /// began later had got the partition first.
    ConsumedTwice { txns: [Committed; 2], partition: ValueRef<'h>, offset: i64, is_replaced: bool },
    /// Each transaction depends on the one before, and the first on the last.
    Cycle(Vec<Dependency<'h>>),
}

impl Dependency<'_> {
    /// Returns the earlier transaction and the later one.
    pub(super) const fn ends(&self) -> [Position; 2] {
        match *self {
            Self::WriteRead { writer, delivery } => [writer, delivery.call],
            Self::WriteWrite { writers, .. } => writers,
        }
    }
}
