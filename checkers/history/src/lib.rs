//! Histories of operations, and their file formats.
//!
//! A [`History`] is an immutable sequence of events. As in Jepsen, an event ([`Op`]) is either the
//! invocation of an operation by a process or its completion; [`History::calls`] pairs the two.
//!
//! This crate does no I/O of its own: readers take `impl Read`, writers `impl Write`.
//!
//! ```
//! let text = r#"
//!     {"process": 0, "type": "invoke", "f": "read", "value": null}
//!     {"process": 0, "type": "ok", "f": "read", "value": 3}
//! "#;
//! let history = deposed_history::read_str(text)?.history;
//! let read = history.calls()[0];
//! assert_eq!(history.op(read.invocation()).f(), "read");
//! assert_eq!(read.acknowledgement().and_then(|at| history.op(at).value().as_int()), Some(3));
//! # Ok::<(), deposed_history::ReadError>(())
//! ```

mod call;
mod diagnostic;
mod format;
mod header;
mod history;
mod id;
mod op;
mod payload;
mod storage;
mod time_order;
mod validate;
mod value;

pub use call::{Call, Outcome};
pub use diagnostic::{Diagnostic, Diagnostics, ReadError};
pub use format::{Format, Loaded, ReadOptions, UnknownFormat, json as jsonl, read, read_str};
pub use header::{Header, Part, SCHEMA_VERSION};
pub use history::{History, HistoryBuilder, OpRef};
pub use id::{ClientId, Position};
pub use op::{Op, OpType, PRECONDITION, Process, UNACKNOWLEDGED};
pub use payload::crash_point::{
    CrashPoint, Hit, PointCall, SeenPoint, TraceFigures, Trigger, TriggerError, When,
};
pub use payload::disturbance::{self, Disturbance};
pub use payload::fault::{
    Effect, Evidence, FaultAction, FaultEvent, Injection, InjectionCounts, Moment, coverage,
    injections,
};
pub use payload::fault_family::FaultFamily;
pub use payload::fencing::{self, LogEvent};
pub use payload::leaderless::{Leaderless, leaderless};
pub use payload::leadership::{
    Failover, Leader, Leadership, Server, failovers, groups, leadership, polls_during,
};
pub use payload::orchestrator::{self, OrchestratorEvent};
pub use payload::replica::{ReplicaState, StateQuery, StateSample, state_samples};
pub use payload::stall::{HarnessStall, StallCause, stalls};
pub use payload::upgrade::{Build, StopFigures, UPGRADE_FAULT, UpgradeStep};
pub use storage::view::{ListRef, MapRef, ValueRef};
pub use value::Value;
