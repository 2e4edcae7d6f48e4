//! Starts, stops and tracks the tasks that run lanes.

use std::sync::mpsc;

use deposed_core::{Activity, EventSender, FaultError, Lane, LoadControl, Stop, StopSender};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};

use super::inbox::Message;
use crate::panic::catch_async_panic;

/// The result of a lane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LaneEnd {
    /// All of the lane's faults were healed.
    Healed,
    /// The lane returned an error or panicked. Faults may still be active.
    Failed {
        /// The error message.
        reason: String,
    },
    /// The lane did not finish in time and was aborted. Faults may still be active.
    Abandoned,
}

/// A lane and how it ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaneOutcome {
    /// The lane's name.
    pub lane: String,
    /// The lane's result.
    pub end: LaneEnd,
}

struct Running {
    name: String,
    task: AbortHandle,
    end: Option<LaneEnd>,
}

/// Every lane of a run.
pub(super) struct Lanes {
    lanes: Vec<Running>,
    stop: StopSender,
    /// The clients' activity, as the lanes see it.
    pub(super) activity: Activity,
    /// The link to the lane that directs the run, if one does.
    pub(super) load: Option<LoadControl>,
    /// Aborts the monitor when dropped.
    _monitor: JoinSet<()>,
    /// Present until the monitor has ended.
    stop_monitor: Option<StopSender>,
}

impl Lanes {
    /// Spawns a task for each lane. Their events and results go to the inbox.
    pub(super) fn start(
        runtime: &Handle,
        lanes: Vec<Box<dyn Lane>>,
        monitor: Option<Box<dyn Lane>>,
        inbox: &mpsc::Sender<Message>,
    ) -> Self {
        let (stop_sender, stop) = Stop::channel();
        let to_loop = inbox.clone();
        // An event sent after the run has ended is dropped, which the lane sees as an error.
        let events = EventSender::new(move |event| drop(to_loop.send(Message::Nemesis(event))));
        let activity = Activity::of_clients();
        let events = events.with_activity(activity.clone());
        let mut _monitor = JoinSet::new();
        let stop_monitor = monitor.map(|monitor| {
            let (events, inbox, (sender, stop)) = (events.clone(), inbox.clone(), Stop::channel());
            let task = async move {
                drop(catch_async_panic(monitor.drive(events, stop)).await);
                let _ = inbox.send(Message::MonitorEnded);
            };
            _monitor.spawn_on(task, runtime);
            sender
        });
        let start = |(position, lane): (usize, Box<dyn Lane>)| {
            let name = lane.name();
            let (events, stop, inbox) = (events.clone(), stop.clone(), inbox.clone());
            let task = runtime.spawn(async move {
                let result = catch_async_panic(lane.drive(events, stop)).await;
                let _ = inbox.send(Message::LaneEnded { lane: position, result });
            });
            Running { name, task: task.abort_handle(), end: None }
        };
        Self {
            load: lanes.iter().find_map(|lane| lane.load_control()),
            lanes: lanes.into_iter().enumerate().map(start).collect(),
            stop: stop_sender,
            activity,
            _monitor,
            stop_monitor,
        }
    }

    /// Asks all lanes to heal and finish.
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

    /// Whether all have ended.
    pub(super) fn ended(&self) -> bool {
        self.lanes.iter().all(|lane| lane.end.is_some())
    }

    /// Whether a scenario directs the run and has ended.
    pub(super) fn scenario_ended(&self) -> bool {
        self.load.is_some() && self.ended()
    }

    /// Stores the result of one lane.
    pub(super) fn end(
        &mut self,
        lane: usize,
        result: Result<Result<(), FaultError>, String>,
    ) -> LaneOutcome {
        let end = match result {
            Ok(Ok(())) => LaneEnd::Healed,
            Ok(Err(error)) => LaneEnd::Failed { reason: error.to_string() },
            Err(panic) => LaneEnd::Failed { reason: panic },
        };
        let lane = &mut self.lanes[lane];
        lane.end = Some(end.clone());
        LaneOutcome { lane: lane.name.clone(), end }
    }

    /// Aborts the lanes that are still running.
    pub(super) fn abandon(&mut self) -> Vec<LaneOutcome> {
        let mut abandoned = Vec::new();
        for lane in self.lanes.iter_mut().filter(|lane| lane.end.is_none()) {
            lane.task.abort();
            lane.end = Some(LaneEnd::Abandoned);
            abandoned.push(LaneOutcome { lane: lane.name.clone(), end: LaneEnd::Abandoned });
        }
        abandoned
    }

    /// The result of each lane, in their original order.
    pub(super) fn outcomes(&self) -> Vec<LaneOutcome> {
        self.lanes
            .iter()
            .map(|lane| LaneOutcome {
                lane: lane.name.clone(),
                end: lane.end.clone().unwrap_or(LaneEnd::Abandoned),
            })
            .collect()
    }
}
