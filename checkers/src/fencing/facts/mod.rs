//! The fencing events of a history, decoded and grouped by resource.

mod reader;

use deposed_history::fencing::{Grant, Stamp};
use deposed_history::{ClientId, History, Outcome, Position};
use index_vec::IndexVec;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::explain::{Proof, label};
use crate::Guarantees;
use crate::id::id_type;

id_type! {
    /// A resource or a lock. They share one namespace.
    pub(super) struct ResourceId;
    /// A node of the store.
    pub(super) struct NodeId;
    /// A write to one resource, including its retries.
    pub(super) struct WriteId;
    /// One attempt at a write to one resource.
    pub(super) struct AttemptId;
    /// An entry of one resource's log, in the order of the log.
    pub(super) struct LineId;
}

/// All fencing events of a history, and the terms on which they are checked.
pub(super) struct Facts<'h> {
    pub(super) history: &'h History,
    pub(super) guarantees: &'h Guarantees,
    pub(super) resources: IndexVec<ResourceId, Resource<'h>>,
    /// Whether any of the resources is a lock.
    pub(super) has_locks: bool,
    pub(super) node_names: IndexVec<NodeId, &'h str>,
    pub(super) leader_periods: Vec<LeaderPeriod>,
    /// The position after which reads are final reads.
    pub(super) final_phase: Option<Position>,
    /// The events that could not be decoded: operations first, then log entries.
    pub(super) malformed: Vec<Position>,
    clients: FxHashMap<ClientId, Client>,
}

/// The events that name one resource or lock. Operations are in order of invocation.
#[derive(Default)]
pub(super) struct Resource<'h> {
    pub(super) name: &'h str,
    /// The lock that guards this resource, if that is known.
    pub(super) guard: Option<ResourceId>,
    /// The acquires that succeeded.
    pub(super) acquires: Vec<Granted>,
    pub(super) indeterminate_acquires: Vec<Span>,
    /// The renewals that succeeded.
    pub(super) renewals: Vec<Granted>,
    /// The other renewals, after which the service may consider the grant ended.
    pub(super) unsuccessful_renewals: Vec<TokenOp>,
    /// The releases that did not fail.
    pub(super) releases: Vec<TokenOp>,
    pub(super) logged_grants: Vec<ServiceEntry>,
    /// The expiries and revocations in the service's log.
    pub(super) logged_ends: Vec<ServiceEntry>,
    pub(super) attempts: IndexVec<AttemptId, Attempt>,
    pub(super) writes: IndexVec<WriteId, Write>,
    /// The reads that succeeded.
    pub(super) reads: Vec<Read>,
    pub(super) log: IndexVec<LineId, LogLine>,
    /// The snapshots of the latest epoch.
    pub(super) snapshots: Vec<Snapshot>,
}

/// The interval and outcome of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) invocation: Position,
    /// [`Position::NEVER`] if the operation is indeterminate.
    pub(super) completion: Position,
    pub(super) begin_ns: u64,
    /// `u64::MAX` if the operation is indeterminate.
    pub(super) end_ns: u64,
    pub(super) outcome: Outcome,
}

/// An `acquire` or `renew` that succeeded.
pub(super) struct Granted {
    pub(super) span: Span,
    pub(super) client: ClientId,
    pub(super) grant: Grant,
    pub(super) is_renewal: bool,
}

/// A `release` or `renew` of a token.
pub(super) struct TokenOp {
    pub(super) span: Span,
    pub(super) client: ClientId,
    pub(super) token: i64,
}

/// An entry in the lock service's log.
pub(super) struct ServiceEntry {
    pub(super) position: Position,
    pub(super) token: i64,
    pub(super) at: Option<Stamp>,
    pub(super) is_revocation: bool,
}

/// The node that served an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Server {
    pub(super) node: NodeId,
    pub(super) epoch: i64,
    pub(super) is_leader: bool,
}

/// A `fenced-write` or `append` operation, with any outcome.
pub(super) struct Attempt {
    pub(super) span: Span,
    pub(super) client: ClientId,
    pub(super) write: WriteId,
    pub(super) token: Option<i64>,
    pub(super) believed_valid: bool,
    pub(super) server: Option<Server>,
}

/// A write, as all attempts and log entries with its id describe it.
#[derive(Default)]
pub(super) struct Write {
    /// The invocation of the first attempt. `None` if only logs or reads mention the write.
    pub(super) first_attempt: Option<Position>,
    /// The invocation of the first attempt that did not fail.
    pub(super) first_possible_attempt: Option<Position>,
    /// The last completion of an attempt, after which the write cannot take effect.
    pub(super) last_completion: Option<Position>,
    pub(super) first_acknowledged: Option<AttemptId>,
    /// The first and last log entries that accept it.
    pub(super) accepted: Option<(LineId, LineId)>,
    pub(super) first_rejected: Option<LineId>,
    /// The token of all attempts, or `None` if they differ.
    pub(super) token: Option<i64>,
}

/// The writes that a read or snapshot observed.
pub(super) enum Observed {
    /// All writes, in the order in which they took effect.
    All(Vec<WriteId>),
    /// Only the latest write, if there was one.
    Last(Option<WriteId>),
}

/// A `read` that succeeded.
pub(super) struct Read {
    pub(super) span: Span,
    pub(super) observed: Observed,
    pub(super) server: Option<Server>,
}

/// An entry in a resource's log.
pub(super) struct LogLine {
    pub(super) position: Position,
    pub(super) seq: u64,
    pub(super) token: Option<i64>,
    pub(super) write: Option<WriteId>,
    pub(super) accepted: bool,
    pub(super) at: Option<Stamp>,
}

/// The final contents of one replica of a resource.
pub(super) struct Snapshot {
    pub(super) position: Position,
    pub(super) epoch: Option<i64>,
    pub(super) observed: Observed,
}

/// A period in which a node considered itself the leader.
pub(super) struct LeaderPeriod {
    pub(super) position: Position,
    pub(super) node: NodeId,
    pub(super) epoch: i64,
    pub(super) from: Stamp,
    pub(super) to: Stamp,
}

/// The lifetime of a client process.
struct Client {
    first_invocation: Position,
    /// The invocation and `info` event of each indeterminate operation. Only imported histories
    /// have more than one.
    disconnections: SmallVec<[(Position, Position); 1]>,
}

impl Span {
    pub(super) fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }
}

impl Observed {
    /// Returns the writes of a full list, and none for an observation of only the latest write.
    pub(super) fn listed(&self) -> &[WriteId] {
        match self {
            Self::All(writes) => writes,
            Self::Last(_) => &[],
        }
    }

    /// Returns the write of an observation of only the latest one.
    pub(super) const fn last(&self) -> Option<WriteId> {
        match self {
            Self::All(_) => None,
            Self::Last(write) => *write,
        }
    }
}

impl Resource<'_> {
    /// Returns whether this is a lock that may have been granted to someone.
    pub(super) fn is_lock(&self) -> bool {
        self.acquires.len() + self.indeterminate_acquires.len() + self.logged_grants.len() > 0
    }

    pub(super) fn has_log(&self) -> bool {
        !self.log.is_empty()
    }

    /// Returns the successful acquires, and then the successful renewals.
    pub(super) fn grants(&self) -> impl Iterator<Item = &Granted> {
        self.acquires.iter().chain(&self.renewals)
    }
}

impl<'h> Facts<'h> {
    /// Returns whether the history has nothing to check.
    pub(super) fn is_empty(&self) -> bool {
        let is_used = |resource: &Resource<'_>| {
            !resource.acquires.is_empty()
                || resource.has_log()
                || resource.attempts.iter().any(|attempt| attempt.span.is_ok())
        };
        !self.resources.iter().any(is_used) && self.leader_periods.is_empty()
    }

    /// Returns the invocation of a client's first indeterminate operation after a position.
    pub(super) fn disconnection(&self, client: ClientId, after: Position) -> Option<Position> {
        let disconnections = self.clients[&client].disconnections.iter();
        disconnections.map(|&(invocation, _)| invocation).find(|&invocation| invocation > after)
    }

    /// Returns whether `client` may be `earlier` under a new process number: `earlier` lost its
    /// connection after position `after`, and `client` started later.
    pub(super) fn may_continue(
        &self,
        client: ClientId,
        earlier: ClientId,
        after: Position,
    ) -> bool {
        let start = self.clients[&client].first_invocation;
        let mut disconnections = self.clients[&earlier].disconnections.iter();
        disconnections.any(|&(invocation, info)| after < invocation && info < start)
    }

    /// Starts the proof of an anomaly of one resource.
    pub(super) fn proof(
        &self,
        resource: &Resource<'_>,
        witness: &[Position],
        summary: String,
    ) -> Proof<'h> {
        Proof::new(self.history, Some(resource.name), witness, summary)
    }

    /// Names an event in a sentence of a proof.
    pub(super) fn label(&self, position: Position) -> String {
        label(self.history, position)
    }
}
