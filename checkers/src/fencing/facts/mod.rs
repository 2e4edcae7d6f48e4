//! What a history says of fencing, in columns: calls by what they ask, logs by what they tell.

mod reader;

use std::ops::Range;
use std::sync::OnceLock;

use deposed_history::fencing::{Grant, Stamp};
use deposed_history::{History, Outcome};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::groups::Groups;
use crate::reservation::ReservedVec;
use crate::{Budget, Exhausted};

/// Stands for no position and no number.
pub(super) const NONE: u32 = u32::MAX;

/// When a call happened.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) invoke: u32,
    /// Position of the completion; [`NONE`] unless it is `ok` or `fail`.
    pub(super) complete: u32,
    pub(super) begin_ns: u64,
    /// Time of the completion; the greatest there is unless it is `ok` or `fail`.
    pub(super) end_ns: u64,
    pub(super) outcome: Outcome,
}

impl Span {
    pub(super) fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }
}

/// An `acquire` that did not fail.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acquire {
    pub(super) span: Span,
    pub(super) process: u32,
    pub(super) resource: u32,
    /// What it got; none if it is indeterminate.
    pub(super) grant: Option<Grant>,
}

/// A `renew` that did not fail.
#[derive(Debug, Clone, Copy)]
pub(super) struct Renewal {
    pub(super) span: Span,
    pub(super) process: u32,
    pub(super) resource: u32,
    pub(super) token: i64,
    /// What it got; none if it is indeterminate.
    pub(super) grant: Option<Grant>,
}

/// A `release` that did not fail, or a `renew` that did not succeed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Release {
    pub(super) span: Span,
    pub(super) process: u32,
    pub(super) resource: u32,
    pub(super) token: i64,
}

/// Who served a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Proof {
    pub(super) node: u32,
    pub(super) epoch: i64,
    pub(super) leader: bool,
}

/// A `fenced-write` or an `append`, however it ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) span: Span,
    pub(super) process: u32,
    pub(super) resource: u32,
    pub(super) id: u32,
    pub(super) token: Option<i64>,
    pub(super) believed_valid: bool,
    pub(super) served: Option<Proof>,
}

/// The writes that were seen, by their numbers.
#[derive(Debug, Clone)]
pub(super) enum SeenIds {
    /// All of these, a part of [`Facts::listed`].
    Every(Range<usize>),
    /// This was the last.
    Last(Option<u32>),
}

/// A `read` that succeeded.
#[derive(Debug, Clone)]
pub(super) struct Read {
    pub(super) span: Span,
    pub(super) resource: u32,
    pub(super) seen: SeenIds,
    pub(super) served: Option<Proof>,
}

/// A line of a resource's log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub(super) position: u32,
    pub(super) resource: u32,
    pub(super) seq: u64,
    pub(super) token: Option<i64>,
    pub(super) id: Option<u32>,
    pub(super) accepted: bool,
    pub(super) at: Option<Stamp>,
}

/// What was held at the end.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) position: u32,
    pub(super) resource: u32,
    pub(super) epoch: Option<i64>,
    pub(super) seen: SeenIds,
}

/// A line of the log of who grants tokens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Noted {
    pub(super) position: u32,
    pub(super) resource: u32,
    pub(super) token: i64,
    pub(super) at: Option<Stamp>,
}

/// A line that says that a grant is over.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended {
    pub(super) noted: Noted,
    /// Before its time.
    pub(super) revoked: bool,
}

/// A node held itself for the leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Led {
    pub(super) position: u32,
    pub(super) node: u32,
    pub(super) epoch: i64,
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    pub(super) error_ns: u64,
}

/// What became of one write, by its id, however often it was tried.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fate {
    pub(super) resource: u32,
    /// Position and time of its first invocation.
    pub(super) invoke: u32,
    pub(super) begin_ns: u64,
    /// The attempt that was acknowledged first, a number of [`Facts::writes`].
    pub(super) acknowledged: u32,
    /// Position from which on it takes no more effect; [`NONE`] if it may at any time.
    pub(super) done: u32,
    /// The first and the last attempt that the resource accepted, numbers of [`Facts::attempts`].
    pub(super) accepted: u32,
    pub(super) accepted_last: u32,
    pub(super) accepted_count: u32,
    /// The first attempt that it refused.
    pub(super) refused: u32,
    /// The token that all tries were made under; none if they differ.
    pub(super) token: Option<i64>,
}

/// All of it.
pub(super) struct Facts<'h> {
    pub(super) history: &'h History,
    /// What is left for those who judge them.
    pub(super) budget: Budget,
    pub(super) resources: Vec<&'h str>,
    pub(super) nodes: Vec<&'h str>,
    /// For each resource, the lock that guards it, if that is known.
    pub(super) guards: Vec<Option<u32>>,
    /// The position after which reads are final reads.
    pub(super) final_phase: Option<u32>,
    /// In order of invocation, as are the next five.
    pub(super) acquires: Vec<Acquire>,
    pub(super) renewals: Vec<Renewal>,
    pub(super) releases: Vec<Release>,
    /// Renewals that did not succeed: the service may have held the grant for over.
    pub(super) refused: Vec<Release>,
    pub(super) writes: Vec<Write>,
    pub(super) reads: Vec<Read>,
    /// In order of resource and sequence number.
    pub(super) attempts: Vec<Attempt>,
    /// The lines of each resource in [`attempts`](Self::attempts).
    pub(super) logs: Vec<Range<usize>>,
    pub(super) snapshots: Vec<Snapshot>,
    pub(super) granted: Vec<Noted>,
    pub(super) ended: Vec<Ended>,
    pub(super) led: Vec<Led>,
    /// By number of write.
    pub(super) fates: Vec<Fate>,
    /// Calls of unknown outcome by process, in order: the invocation, and the event that says so. Only foreign recorders let a process go on after
    /// the first.
    disconnected: FxHashMap<u32, SmallVec<[(u32, u32); 1]>>,
    /// By process: its first call. Only asked for where tokens come again.
    begins: OnceLock<FxHashMap<u32, u32>>,
    /// Ids that reads and snapshots list.
    listed: ReservedVec<u32>,
    /// Positions of events in no known shape: some, and how many there are.
    pub(super) oddities: Vec<u32>,
    pub(super) oddity_count: u64,
}

impl Facts<'_> {
    /// Whether there is nothing to judge.
    pub(super) fn is_empty(&self) -> bool {
        !self.acquires.iter().any(|acquire| acquire.grant.is_some())
            && !self.writes.iter().any(|write| write.span.is_ok())
            && self.attempts.is_empty()
            && self.led.is_empty()
    }

    /// The numbers of some of the facts by resource.
    pub(super) fn by_resource(
        &self,
        of: impl Iterator<Item = u32> + Clone,
    ) -> Result<Groups, Exhausted> {
        Groups::of(self.resources.len(), of, &self.budget)
    }

    /// The first call of a process after a position whose outcome is unknown.
    pub(super) fn disconnected(&self, process: u32, after: u32) -> Option<u32> {
        let mut lost = self.disconnected.get(&process)?.iter().map(|&(invoke, _)| invoke);
        lost.find(|&invoke| invoke > after)
    }

    /// Whether a process may be the client that was another one until a position: that one lost its connection
    /// since, and this one began later.
    pub(super) fn succeeds(&self, process: u32, other: u32, after: u32) -> bool {
        let begins = self.begins.get_or_init(|| {
            let mut begins = FxHashMap::default();
            for call in self.history.calls() {
                if let Some(process) = self.history.op(call.invoke).process().client() {
                    begins.entry(process).or_insert(call.invoke);
                }
            }
            begins
        });
        let begins = begins.get(&process).copied().unwrap_or(0);
        let mut lost = self.disconnected.get(&other).into_iter().flatten();
        lost.any(|&(invoke, end)| after < invoke && end < begins)
    }

    /// The call of a write that was acknowledged first.
    pub(super) fn acknowledgement(&self, fate: &Fate) -> Option<&Write> {
        self.writes.get(fate.acknowledged as usize)
    }

    /// Every id that was seen.
    pub(super) fn every(&self, seen: &SeenIds) -> &[u32] {
        match seen {
            SeenIds::Every(range) => &self.listed[range.clone()],
            SeenIds::Last(_) => &[],
        }
    }
}
