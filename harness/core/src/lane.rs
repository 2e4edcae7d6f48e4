//! Fault lanes. A lane is a task that injects and heals one fault repeatedly, concurrently with the
//! clients and the other lanes.
//!
//! The runner starts each lane, records its events in the history, and stops it at the end.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use deposed_history::{OpType, Value};
use tokio::sync::{oneshot, watch};

use crate::{Activity, FaultError, LoadControl, SystemError};

/// A source of faults that runs concurrently with clients and other lanes.
#[async_trait]
pub trait Lane: Send {
    /// Returns the fault specification, such as `partition:one`.
    fn name(&self) -> String;

    /// Returns whether the lane has a fault for the system's very first start. The setup then leaves
    /// that start to [`Self::start_system`].
    fn interrupts_first_start(&self) -> bool {
        false
    }

    /// Calls [`System::start_services`](crate::System::start_services) under the lane's fault, and
    /// heals that.
    ///
    /// # Errors
    /// If the lane has no such fault, or a node cannot be reached.
    async fn start_system(&mut self, _events: EventSender) -> Result<FirstStart, FaultError> {
        Err(FaultError::Unsupported(format!("{} has no fault for the first start", self.name())))
    }

    /// Measures the healthy cluster. Called after setup, before any lane is driven.
    ///
    /// # Errors
    /// If a measurement fails, or shows that the lane's fault cannot work on this cluster.
    async fn baseline(&mut self) -> Result<(), FaultError> {
        Ok(())
    }

    /// Returns the link to the clients if this lane directs the run, as that of a scenario does.
    /// The workload then ends when the lane does.
    fn load_control(&self) -> Option<LoadControl> {
        None
    }

    /// Injects and heals until `stop` is set. Heals any active fault before returning, even if
    /// events can no longer be recorded.
    ///
    /// # Errors
    /// [`FaultError::NotHealed`] if a fault may still be active. An injection that merely fails is
    /// recorded in the history instead.
    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<(), FaultError>;
}

/// The outcome of [`Lane::start_system`].
#[derive(Debug)]
pub struct FirstStart {
    /// The node on which the fault struck, if its trigger fired.
    pub victim: Option<String>,
    /// Whether all services became ready in the end.
    pub result: Result<(), SystemError>,
}

/// An event of a lane on its way into the history.
#[derive(Debug)]
pub struct NemesisEvent {
    /// The operation name, such as `partition`.
    pub f: Arc<str>,
    /// `Invoke` before, `Ok`, `Fail` or `Info` after.
    pub kind: OpType,
    /// The payload: targets, parameters and evidence.
    pub value: Value,
    done: oneshot::Sender<Result<(), NotRecorded>>,
}

impl NemesisEvent {
    /// Acknowledges that the event was recorded, or reports why it was not.
    pub fn answer(self, result: Result<(), NotRecorded>) {
        // A stopped lane no longer waits for the answer.
        let _ = self.done.send(result);
    }
}

/// The error returned when the history accepts no more events. The lane then heals and ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the history takes no more events: {reason}")]
pub struct NotRecorded {
    /// The cause, such as a full disk.
    pub reason: String,
}

/// The sending end of the channel from lanes to the history.
#[derive(Clone)]
pub struct EventSender {
    deliver: Arc<dyn Fn(NemesisEvent) + Send + Sync>,
    activity: Activity,
}

impl EventSender {
    /// Creates a sender that passes each event to `deliver`, which must not block and must
    /// eventually call [`NemesisEvent::answer`].
    pub fn new(deliver: impl Fn(NemesisEvent) + Send + Sync + 'static) -> Self {
        Self { deliver: Arc::new(deliver), activity: Activity::default() }
    }

    /// Lets the lanes that hold this sender observe the clients.
    #[must_use]
    pub fn with_activity(self, activity: Activity) -> Self {
        Self { activity, ..self }
    }

    /// Returns the progress of the clients whose history this sender leads to.
    pub const fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Records a nemesis event and returns once it is in the history. The action that it announces
    /// must not start earlier.
    ///
    /// # Errors
    /// If the history cannot be written, or the run is over.
    pub async fn record_nemesis(
        &self,
        f: &str,
        kind: OpType,
        value: Value,
    ) -> Result<(), NotRecorded> {
        let (done, answer) = oneshot::channel();
        (self.deliver)(NemesisEvent { f: f.into(), kind, value, done });
        answer.await.unwrap_or_else(|_| Err(NotRecorded { reason: "the run is over".into() }))
    }
}

impl fmt::Debug for EventSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventSender")
    }
}

/// A one-way signal for a lane to heal and end.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<bool>);

/// Sets a [`Stop`]. Dropping it sets it too.
#[derive(Debug)]
pub struct StopSender(watch::Sender<bool>);

impl Stop {
    /// Creates an unset signal and its sender.
    pub fn channel() -> (StopSender, Self) {
        let (sender, receiver) = watch::channel(false);
        (StopSender(sender), Self(receiver))
    }

    /// Returns whether the signal is set.
    pub fn is_set(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Waits until the signal is set.
    pub async fn wait(&mut self) {
        // An error means that the sender is gone, which counts as set.
        let _ = self.0.wait_for(|set| *set).await;
    }
}

impl StopSender {
    /// Sets the signal.
    pub fn set(&self) {
        self.0.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn an_event_is_waited_for_until_it_is_answered() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&seen);
        let events = EventSender::new(move |event| {
            sink.lock().unwrap().push((event.f.to_string(), event.kind));
            event.answer(Ok(()));
        });
        let recorded = events.record_nemesis("start-kill", OpType::Invoke, Value::Nil).await;
        assert_eq!(recorded, Ok(()));
        assert_eq!(*seen.lock().unwrap(), [("start-kill".to_owned(), OpType::Invoke)]);
    }

    #[tokio::test]
    async fn an_event_nobody_answers_is_not_recorded() {
        let events = EventSender::new(drop);
        let refused = events.record_nemesis("start-kill", OpType::Invoke, Value::Nil).await;
        assert_eq!(refused.unwrap_err().reason, "the run is over");
    }

    #[tokio::test]
    async fn stop_fires_when_it_is_set_or_its_sender_is_dropped() {
        let (sender, mut stop) = Stop::channel();
        assert!(!stop.is_set());
        sender.set();
        assert!(stop.is_set());
        stop.wait().await;
        let (sender, mut stop) = Stop::channel();
        drop(sender);
        assert!(stop.is_set());
        stop.wait().await;
    }
}
