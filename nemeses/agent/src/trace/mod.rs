//! Tracing a service's file operations and log lines with ptrace: to list them as *crash points*,
//! to act at one of them (kill the service, hold a thread, or make the call fail), or to fail or
//! delay all of some kinds.
//!
//! The tracer is the fault's holder process. It attaches to running processes, needs no cooperation
//! from them, and leaves nothing in them, so they run on untraced however it ends. It cannot see
//! writes through `mmap` or io_uring.

mod interference;
mod listing;
pub(crate) mod operation;
mod service;
pub(crate) mod subject;
mod tracer;
mod unwritten;

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;
pub use service::{Restarts, TracedService};

use crate::deployment::Steps;
use crate::sys::process::wait_until;
use crate::sys::{files, permission};
use crate::{AgentError, Observation, Primitive, Process, Result, StateDir};

/// The time that the tracer gets to write its last report, and killed processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Traces services, including those that are stopped now and start later. The figures of every
/// observation, also that of the undo, are a [`Report`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The name of the injection.
    pub name: String,
    /// The services.
    pub services: Vec<TracedService>,
    /// The names of the cluster's nodes, which are blanked in crash points.
    pub nodes: Vec<String>,
    /// Whether to pass over the calls of shells and of the programs that they run. A script that
    /// prepares a first start is not part of the store, and rarely survives being interrupted.
    pub ignores_scripts: bool,
    /// The purpose of tracing.
    pub action: Action,
}

/// The purpose of a [`Trace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Only counts crash points. The other actions count them too, until their trigger fires.
    List,
    /// Keeps the thread that reaches the trigger stopped until the undo. The others run untraced.
    Hold(Trigger),
    /// Keeps every thread that reaches the trigger stopped until the undo. The report has the first.
    HoldAll(Trigger),
    /// Kills all processes of the services at the trigger. The undo starts them again.
    Kill {
        /// The moment.
        trigger: Trigger,
        /// If set, only writes in the data directory count, and the one at the trigger is torn: a
        /// part of it is written, which this seed chooses.
        tear: Option<u64>,
        /// The steps that keep the service manager from restarting the services until `start` runs.
        suppress_restart: Option<Steps>,
        /// The steps that start the services.
        start: Steps,
    },
    /// Fails one call on a file in the data directory, and lets the services run on untraced. The
    /// undo then restarts them, since a store may rightly refuse to go on after an I/O error.
    Fail {
        /// The call.
        trigger: Trigger,
        /// The first of these that is possible for the call is used. If none is, it does not count.
        failures: Vec<CallFailure>,
        /// The seed that chooses the length of a short write.
        seed: u64,
        /// The steps that kill the services.
        stop: Steps,
        /// The steps that start the services.
        start: Steps,
    },
    /// Fails every call of some kinds on the data directory with `EIO`. If any did fail, the undo
    /// restarts the services.
    FailAll {
        /// The kinds of calls.
        kinds: Vec<IoKind>,
        /// The steps that kill the services.
        stop: Steps,
        /// The steps that start the services.
        start: Steps,
    },
    /// Holds back every sync in the data directory.
    DelaySyncs {
        /// The delay, in milliseconds.
        delay_ms: u64,
    },
}

impl Action {
    /// Returns the kinds of I/O that are failed or delayed for as long as the trace lasts.
    fn disturbed_io(&self) -> &[IoKind] {
        match self {
            Self::FailAll { kinds, .. } => kinds,
            Self::DelaySyncs { .. } => &[IoKind::Fsync],
            _ => &[],
        }
    }
}

/// A kind of I/O. A write with `O_SYNC` is of two kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IoKind {
    /// Reading a file.
    Read,
    /// Any change to a file or directory.
    Write,
    /// Syncing a file or directory.
    Fsync,
}

/// A way in which a system call can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CallFailure {
    /// It does nothing and returns `EIO`.
    Eio,
    /// It does nothing and returns `ENOSPC`.
    Enospc,
    /// It writes only the beginning of its data, and returns that count.
    Short,
}

impl CallFailure {
    /// Returns whether a real file system could fail such a call in this way.
    pub const fn applies_to(self, call: Call) -> bool {
        match self {
            Self::Eio => !matches!(call, Call::Log),
            Self::Enospc => !matches!(call, Call::Log | Call::Unlink),
            Self::Short => matches!(call, Call::Write),
        }
    }
}

/// A class of system calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Call {
    /// Creating a file or a link.
    Create,
    /// Writing to a file.
    Write,
    /// `fsync` or `fdatasync`.
    Sync,
    /// Renaming. The subject is the new name.
    Rename,
    /// Removing a file or directory.
    Unlink,
    /// Changing the length of a file, or allocating space for it.
    Truncate,
    /// Creating a directory.
    Mkdir,
    /// Writing a line to the service's log.
    Log,
}

/// The side of a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum When {
    /// On entry.
    Before,
    /// On successful return. If the call fails, the next match counts instead.
    After,
}

/// The call at which to act.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// The side of the call.
    pub when: When,
    /// The number of the selected call, from 1.
    pub nth: u32,
    /// The class of the calls that count.
    pub call: Call,
    /// A pattern with `*` and `?`, for a [`Point::subject`] or for the actual path or log line.
    pub pattern: String,
}

/// A crash point: a call without the parts that differ from run to run.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Point {
    /// The class of the call.
    pub call: Call,
    /// A path with `#` for its variable parts, or the first constant words of a log line.
    pub subject: String,
}

/// A crash point that was passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenPoint {
    /// The point.
    pub point: Point,
    /// The number of times that it was passed.
    pub count: u64,
    /// The time of the first, in milliseconds since tracing began.
    pub first_ms: u64,
}

/// The call at which a trigger fired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hit {
    /// The side of the call.
    pub when: When,
    /// The call's crash point.
    pub point: Point,
    /// The actual path, relative to the data directory if it lies there. `None` for a log line.
    pub path: Option<String>,
    /// The old name of a renamed file, in the same form.
    pub renamed_from: Option<String>,
}

/// The tracer's findings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The tracer process.
    pub tracer: Option<Process>,
    /// The call at which the trigger fired, once it has.
    pub hit: Option<Hit>,
    /// The fate of that call, as a clause, if it was torn or made to fail.
    pub interference: Option<String>,
    /// The threads that were killed, or the one that is held or failed. Their `pid` is a thread id.
    pub threads: Vec<Process>,
    /// The crash points in order of first appearance, once there is a `hit` or it is `finished`.
    pub crash_points: Vec<SeenPoint>,
    /// The number of calls that were not counted because there were too many distinct points.
    pub uncounted: u64,
    /// The number of calls that [`Action::FailAll`] has failed or [`Action::DelaySyncs`] has delayed.
    pub affected: u64,
    /// Whether the tracer kept tracing until the undo.
    pub finished: bool,
    /// The reason why it did not, if it is known.
    pub failure: Option<String>,
}

/// The undo record of a [`Trace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceUndo {
    /// The file that holds the [`Report`].
    report: PathBuf,
    action: Action,
}

impl TraceUndo {
    fn report(&self) -> Report {
        files::read_json(&self.report).unwrap_or_default()
    }
}

impl Primitive for Trace {
    type Undo = TraceUndo;
    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<TraceUndo> {
        permission::check().map_err(|reason| AgentError::new("ptrace", reason))?;
        let report = state.volatile().join(format!("faults/{}.trace", self.name));
        Ok(TraceUndo { report, action: self.action.clone() })
    }

    fn apply(&self, _: &TraceUndo) -> Result<()> {
        match &self.action {
            Action::Kill { suppress_restart: Some(steps), .. } => steps.run(),
            _ => Ok(()),
        }
    }

    fn hold(&self, undo: &TraceUndo, ready: &Path) -> Result<()> {
        tracer::run(self, &undo.report, ready)
    }

    /// Asks the tracer to finish, so that its report is complete and it is not killed in mid-action.
    fn release(undo: &TraceUndo) -> Result<()> {
        let Some(tracer) = undo.report().tracer else { return Ok(()) };
        tracer.signal_alone(Signal::SIGTERM)?;
        wait_until(EXIT_TIMEOUT, || !tracer.is_alive());
        Ok(())
    }

    fn prove(&self, undo: &TraceUndo) -> Result<Observation> {
        let report = undo.report();
        Ok(Observation {
            holds: report.failure.is_none(),
            summary: report.failure.clone().unwrap_or_else(|| "tracing".into()),
            figures: json!(report),
        })
    }

    fn undo(undo: &TraceUndo) -> Result<()> {
        let report = undo.report();
        let (suppress_restart, start) = match &undo.action {
            Action::Kill { suppress_restart, start, .. } => (suppress_restart, start),
            Action::Fail { stop, start, .. } | Action::FailAll { stop, start, .. }
                if report.hit.is_some() || report.affected > 0 =>
            {
                return stop.run().and_then(|()| start.run());
            }
            _ => return Ok(()),
        };
        // A service that is still dying would pass for running, and not be started.
        wait_until(EXIT_TIMEOUT, || !report.threads.iter().any(|thread| thread.is_alive()));
        // Otherwise the service is running, or down for a reason that this fault must not hide.
        if report.hit.is_some() || suppress_restart.is_some() { start.run() } else { Ok(()) }
    }

    /// The kernel detaches from all threads when their tracer exits.
    fn prove_undone(undo: &TraceUndo) -> Result<Observation> {
        let report = undo.report();
        let holds = !report.tracer.is_some_and(Process::is_alive);
        if holds {
            files::remove(&undo.report)?;
        }
        let summary = if holds { "no longer traced" } else { "the tracer is still running" };
        Ok(Observation { holds, summary: summary.into(), figures: json!(report) })
    }
}
