//! Progress events emitted by the interpreter.

use deposed_history::Op;

use super::{Progress, WorkloadSummary};

/// A phase of the interpreter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Operations and faults.
    Main,
    /// Faults are healed and the store recovers, usually under load.
    Heal,
    /// Final operations on the healed system.
    Final,
}

/// A progress event. Client operations are reported only in aggregate.
#[derive(Debug, Clone)]
pub enum RunEvent {
    /// A phase begins.
    Phase {
        /// Nanoseconds since the start of the run.
        time: u64,
        /// The new phase.
        phase: Phase,
    },
    /// Operation statistics, twice a second.
    Progress(Progress),
    /// An event other than a client's was recorded: a fault, a step, or a change in leadership or liveness.
    Fault {
        /// The event as recorded in the history.
        op: Op,
    },
    /// The run is over.
    Ended(WorkloadSummary),
}

/// A callback for events. It runs on the interpreter thread and must not block.
pub type EventSink = Box<dyn FnMut(RunEvent) + Send>;
