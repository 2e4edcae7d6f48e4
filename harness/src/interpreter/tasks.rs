//! Starts, stops and tracks the two tasks that run beside the clients: the executor and the monitor.

use std::sync::mpsc;

use deposed_core::{Activity, EventSender, FaultError, Stop, StopSender};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};

use super::inbox::Message;
use crate::panic::catch_async_panic;

/// Work that records events through its sender, and ends at the latest once its signal is set.
pub type Task<T> = Box<dyn FnOnce(EventSender, Stop) -> BoxFuture<'static, T> + Send>;

/// The result of [`Executor::run`](deposed_nemeses::Executor::run).
pub type ExecutorResult = Result<Vec<String>, FaultError>;

/// The way in which the executor ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorEnd {
    /// All faults were healed.
    Healed {
        /// One message for each reason why a demanded experiment was not finished.
        unfinished: Vec<String>,
    },
    /// It returned an error or panicked. Faults may still be active.
    Failed {
        /// The error message.
        reason: String,
    },
    /// It did not finish in time and was aborted. Faults may still be active.
    Abandoned,
}

/// The executor and the monitor of a run.
pub(super) struct Tasks {
    executor: Option<AbortHandle>,
    end: Option<ExecutorEnd>,
    stop: StopSender,
    /// The clients' activity, as the tasks see it.
    pub(super) activity: Activity,
    /// Aborts the monitor when dropped.
    _monitor: JoinSet<()>,
    /// Present until the monitor has ended.
    stop_monitor: Option<StopSender>,
}

impl Tasks {
    /// Spawns the tasks. Their events and results go to the inbox.
    pub(super) fn start(
        runtime: &Handle,
        executor: Option<Task<ExecutorResult>>,
        monitor: Option<Task<()>>,
        inbox: &mpsc::Sender<Message>,
    ) -> Self {
        let to_loop = inbox.clone();
        // An event sent after the run has ended is dropped, which the task sees as an error.
        let events = EventSender::new(move |event| drop(to_loop.send(Message::Nemesis(event))));
        let activity = Activity::of_clients();
        let events = events.with_activity(activity.clone());
        let mut _monitor = JoinSet::new();
        let stop_monitor = monitor.map(|monitor| {
            let (sender, stop) = Stop::channel();
            let running = monitor(events.clone(), stop);
            let inbox = inbox.clone();
            let task = async move {
                drop(catch_async_panic(running).await);
                let _ = inbox.send(Message::MonitorEnded);
            };
            _monitor.spawn_on(task, runtime);
            sender
        });
        let (stop_sender, stop) = Stop::channel();
        let executor = executor.map(|executor| {
            let running = executor(events, stop);
            let inbox = inbox.clone();
            let task = async move {
                let end = match catch_async_panic(running).await {
                    Ok(Ok(unfinished)) => ExecutorEnd::Healed { unfinished },
                    Ok(Err(error)) => ExecutorEnd::Failed { reason: error.to_string() },
                    Err(panic) => ExecutorEnd::Failed { reason: panic },
                };
                let _ = inbox.send(Message::ExecutorEnded(end));
            };
            runtime.spawn(task).abort_handle()
        });
        Self { executor, end: None, stop: stop_sender, activity, _monitor, stop_monitor }
    }

    /// Asks the executor to heal and finish.
    pub(super) fn stop(&self) {
        self.stop.set();
    }

    /// Asks the monitor to make its last observations. Returns whether it is still running.
    pub(super) fn stop_monitor(&self) -> bool {
        self.stop_monitor.as_ref().inspect(|stop| stop.set()).is_some()
    }

    pub(super) fn monitor_ended(&mut self) {
        self.stop_monitor = None;
    }

    /// Whether the run has an executor, and that has ended.
    pub(super) const fn has_executor_ended(&self) -> bool {
        self.end.is_some()
    }

    /// Whether no fault can be injected or healed any more.
    pub(super) const fn are_faults_over(&self) -> bool {
        self.executor.is_none() || self.end.is_some()
    }

    pub(super) fn executor_ended(&mut self, end: ExecutorEnd) {
        self.end.get_or_insert(end);
    }

    /// Aborts the executor.
    pub(super) fn abandon(&mut self) {
        self.executor.iter().for_each(AbortHandle::abort);
        self.executor_ended(ExecutorEnd::Abandoned);
    }

    /// The way in which the executor has ended.
    pub(super) fn executor_end(&self) -> ExecutorEnd {
        self.end.clone().unwrap_or(ExecutorEnd::Healed { unfinished: Vec::new() })
    }
}
