//! The things that a fault can make a correct store do.

/// Something that looks like a defect of the store, unless a fault explains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Symptom {
    /// A process is killed by a signal from outside, or ends in a way that cannot be seen.
    Kill,
    /// A process exits.
    Exit,
    /// A process that is being started exits.
    FailedStart,
    /// The same, at one of the starts that a node makes by itself, and of which the history has no record.
    ExitWhileStarting,
    /// A node that needs its peers to serve, and not only to run, does not come up.
    FailedJoin,
    /// A process gives up in any way but a [`MemoryError`](Self::MemoryError): it exits, panics or
    /// aborts.
    Abort,
    /// A process follows a null pointer, or has a segmentation fault.
    MemoryError,
    /// A process crashes long after the fault, which may or may not be the cause.
    LateCrash,
    /// A node refuses to serve.
    Outage,
    /// A node is of no help to the others. It still has to recover.
    Unhealthy,
    /// The store stalls, and may stay so after healing.
    Stall,
    /// A process announces that it stops, for example because it has lost its lease, and exits. Or the
    /// orchestrator kills it.
    Shutdown,
    /// A node acts on damaged data.
    Damage,
    /// The store holds data that nobody wrote, or its replicas differ.
    WrongContents,
    /// The store acts on a clock that is further off than it has declared to tolerate.
    WrongClock,
}
