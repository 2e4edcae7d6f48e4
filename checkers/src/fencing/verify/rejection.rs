//! The reasons for which the verifier rejects an anomaly.

/// The reason why an anomaly does not follow from the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(in crate::fencing) enum Rejection {
    #[error("the witness is empty or is not a fencing event")]
    NoWitness,
    #[error("the witness has the wrong shape for this anomaly")]
    UnknownShape,
    #[error("an edge does not hold")]
    FalseEdge,
    #[error("the edges do not form the cycle of this anomaly")]
    WrongEdges,
    #[error("the events are of the wrong kind")]
    WrongEvents,
    #[error("the events are in order")]
    InOrder,
    #[error("both leaders are the same node")]
    SameNode,
    #[error("both holders are the same client")]
    SameHolder,
    #[error("the events concern unrelated resources")]
    DifferentResources,
    #[error("the epochs differ")]
    DifferentEpochs,
    #[error("the tokens differ")]
    DifferentTokens,
    #[error("the terms do not overlap")]
    NoOverlap,
    #[error("the lock was reentered")]
    Reentered,
    #[error("another process released the lock")]
    ReleasedByAnother,
    #[error("the lock was acquired again")]
    Reacquired,
    #[error("an earlier attempt may have taken effect")]
    TriedBefore,
    #[error("the operation was not accepted")]
    NotAccepted,
    #[error("the name of the anomaly does not match whether there is a lease")]
    LeaseMismatch,
    #[error("the lock may have been released")]
    Released,
    #[error("the holder had lost its connection")]
    Disconnected,
    #[error("a lease may have expired")]
    MayHaveExpired,
    #[error("the guarding lock is unknown")]
    UnknownLock,
    #[error("the token may have been granted")]
    MayBeIssued,
    #[error("the client did not consider its lease valid")]
    NoBelief,
    #[error("the lease was never granted")]
    NoLease,
    #[error("the lease may have been valid")]
    MayBeValid,
    #[error("the write was not acknowledged")]
    NotAcknowledged,
    #[error("the write survived")]
    Survives,
    #[error("nothing shows whether the write survived")]
    NoEvidence,
    #[error("the write was lost, not just missed")]
    Lost,
    #[error("the snapshot is from an old epoch")]
    OldSnapshot,
    #[error("no write took effect twice")]
    AppliedOnce,
}

pub(super) fn require(holds: bool, otherwise: Rejection) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(otherwise) }
}
