//! The interpreter: takes operations from a generator, dispatches them to clients, runs the executor
//! of faults beside them, and records the history.
//!
//! # Ordering
//!
//! One thread requests all events. An invocation is timestamped and written to the history file
//! before it is dispatched. A completion is timestamped just after the client returns and is
//! written later. Recorded intervals can therefore be too wide but never too narrow, and timestamps
//! never decrease ([`Recorder::append`]). The thread does not depend on the async runtime, so a
//! client that blocks cannot stall it.
//!
//! # Stalls
//!
//! Time in which the thread did not run, or in which every client was being restarted, is recorded
//! as a [`HarnessStall`](deposed_history::HarnessStall), so that it is not blamed on the store.
//!
//! # Healing
//!
//! The time limit stops the faults, but not the load. Clients go on while the faults heal and the
//! store recovers, because a former leader is most dangerous when it returns. They also make the
//! `inspection` of each checkpoint, and the final reads.
//!
//! # Termination
//!
//! Every phase is bounded by a limit in [`RunSpec`]. A panic in a client, task or generator ends
//! that operation, task or phase; faults are still healed.

mod clock;
mod event;
mod event_loop;
mod inbox;
mod inspection;
mod load;
mod patience;
mod recorder;
mod returned_data;
mod stats;
mod takeover;
mod tasks;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use deposed_analysis::Tally;
use deposed_core::{ClientFactory, Generators, LoadControl, Node};
use deposed_history::Part;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::interrupt::{Interrupt, InterruptLevel};
use event_loop::Interpreter;
use tasks::Tasks;
use worker::{CLOSE_LIMIT, WorkerContext};

pub use clock::{Clock, Stamp};
pub use event::{EventSink, Phase, RunEvent};
pub use recorder::Recorder;
pub use stats::Progress;
pub use tasks::{ExecutorEnd, ExecutorResult, Task};

/// The inputs of the interpreter.
pub struct RunSpec {
    /// The workload's operations. Those of the final phase are made when the executor asks for them.
    pub generators: Generators,
    /// The link through which the executor directs the clients.
    pub control: LoadControl,
    /// The threads of each workload in order, if there are several.
    pub parts: Vec<Part>,
    /// A task that only observes. It is stopped after the final operations, and may then take as
    /// long as `heal_limit` for its last observations.
    pub monitor: Option<Task<()>>,
    /// Creates a client for each process.
    pub clients: Arc<dyn ClientFactory>,
    /// The nodes. Thread `t` connects to node `t % nodes.len()`. Must not be empty.
    pub nodes: Vec<Node>,
    /// Number of client threads, at least one.
    pub concurrency: usize,
    /// Total operations per second in the main phase. `None` means unthrottled.
    pub rate: Option<f64>,
    /// Time after which an operation counts as indeterminate.
    pub op_timeout: Duration,
    /// The longest time for which one operation on each node goes on waiting while a fault lasts.
    pub patience: Option<Duration>,
    /// Time limit for starting a client, which does not count towards `op_timeout`.
    pub start_limit: Duration,
    /// Time that a client takes to start against a healthy store.
    pub start_time: Duration,
    /// Duration of the main phase.
    pub time_limit: Duration,
    /// Time limit for the executor to end after the main phase, which includes the final reads.
    pub heal_limit: Duration,
    /// Time that the healed store gets to serve again.
    pub recovery_time: Duration,
    /// Time for which replicas at rest may disagree.
    pub convergence_time: Duration,
    /// Ends the main phase early once it is set. The other phases follow as usual.
    pub cut_short: Arc<AtomicBool>,
    /// Random seed for the generators.
    pub seed: u64,
}

impl RunSpec {
    /// The default for [`RunSpec::start_limit`].
    pub const START_LIMIT: Duration = Duration::from_secs(30);
    /// The default for [`RunSpec::heal_limit`].
    pub const HEAL_LIMIT: Duration = Duration::from_secs(180);
    /// The longest that an inspection goes on while it makes progress.
    pub const INSPECTION_LIMIT: Duration = Duration::from_secs(30 * 60);
}

/// The reason why a phase ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// The generator had nothing more to do.
    Exhausted,
    /// The time limit was reached, or the run was [wound up](Interrupt::wind_up).
    TimeLimit,
    /// The run's scenario came to its end.
    Scenario,
    /// [`RunSpec::cut_short`] was set.
    CutShort,
    /// The [`Interrupt`] was raised.
    Interrupted,
    /// The history could not be recorded any further.
    NotRecorded {
        /// The I/O error, with advice.
        reason: String,
    },
    /// A client violated the client protocol.
    ClientFailed {
        /// The node, the offending reply and the expected shape.
        reason: String,
    },
    /// The generator panicked or broke its contract: a bug in a workload.
    GeneratorFailed {
        /// The panic message or the broken rule.
        reason: String,
    },
}

/// A summary of the interpreter's run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadSummary {
    /// The reason why the main phase ended, or a client or generator failure in any phase.
    pub ended: Ended,
    /// The way in which the executor ended.
    pub executor: ExecutorEnd,
    /// The recording error, if any. The history is then a valid prefix of the run.
    pub record_error: Option<String>,
    /// Number of interrupts, from 0 to 2.
    pub interrupts: u8,
    /// Events recorded.
    pub events: u64,
    /// The operations that completed, by outcome.
    pub totals: Tally,
    /// Nanoseconds from the start of the run to its end.
    pub time: u64,
}

/// Runs the interpreter on the current tokio runtime and syncs the history to disk. If the future
/// is dropped, operations are abandoned and the executor heals.
///
/// # Panics
/// If `spec` has no node or no thread.
pub async fn run(
    mut spec: RunSpec,
    executor: Option<Task<ExecutorResult>>,
    recorder: Recorder,
    sink: EventSink,
    interrupt: Interrupt,
) -> WorkloadSummary {
    let runtime = Handle::current();
    let (sender, inbox) = mpsc::channel();
    let tasks = Tasks::start(&runtime, executor, spec.monitor.take(), &sender);
    let context = WorkerContext {
        runtime,
        clients: Arc::clone(&spec.clients),
        clock: recorder.clock(),
        inbox: sender,
    };
    let guard = AbortOnDrop(Some(interrupt.clone()));
    let (sender, result) = oneshot::channel();
    let looping = std::thread::Builder::new().name("run-loop".into()).spawn(move || {
        let interpreter = Interpreter::new(spec, context, inbox, tasks, recorder, sink, interrupt);
        // Sending fails only if the caller's future was dropped.
        let _ = sender.send(interpreter.run());
    });
    let looping = looping.expect("the system can start a thread");
    let Ok((outcome, workers)) = result.await else {
        match looping.join() {
            Err(panic) => std::panic::resume_unwind(panic),
            Ok(()) => unreachable!("the run loop sends its outcome before it ends"),
        }
    };
    guard.disarm();
    let deadline = Instant::now() + CLOSE_LIMIT;
    for worker in workers {
        let task = worker.dismiss();
        let abort = task.abort_handle();
        if timeout_at(deadline, task).await.is_err() {
            abort.abort();
        }
    }
    outcome
}

/// A guard that interrupts the event loop when the future of [`run`] is dropped.
struct AbortOnDrop(Option<Interrupt>);

impl AbortOnDrop {
    /// Disarms the guard after the loop has ended.
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        while let Some(interrupt) = &self.0
            && interrupt.level() < InterruptLevel::HealOnly
        {
            interrupt.raise("cancellation");
        }
    }
}
