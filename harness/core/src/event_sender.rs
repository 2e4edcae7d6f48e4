//! The channel through which faults and the monitor record events in the history.

use std::fmt;
use std::sync::Arc;

use deposed_history::{Op, OpType, Process, Value};
use tokio::sync::oneshot;

use crate::Activity;

/// An event of the executor or of the monitor on its way into the history.
#[derive(Debug)]
pub struct NemesisEvent {
    /// The event, without its index and its time.
    pub op: Op,
    done: oneshot::Sender<Result<(), NotRecorded>>,
}

impl NemesisEvent {
    /// Acknowledges that the event was recorded, or reports why it was not.
    pub fn answer(self, result: Result<(), NotRecorded>) {
        // A task that was aborted no longer waits for the answer.
        let _ = self.done.send(result);
    }
}

/// The error returned when the history accepts no more events. The executor then heals and ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the history takes no more events: {reason}")]
pub struct NotRecorded {
    /// The cause, such as a full disk.
    pub reason: String,
}

/// The sending end of the channel to the history.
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

    /// Lets the tasks that hold this sender observe the clients.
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
        self.record(Op::new(kind, Process::Nemesis, f, value)).await
    }

    /// Like [`Self::record_nemesis`], for an event of any process but a client.
    ///
    /// # Errors
    /// If the history cannot be written, or the run is over.
    pub async fn record(&self, op: Op) -> Result<(), NotRecorded> {
        let (done, answer) = oneshot::channel();
        (self.deliver)(NemesisEvent { op, done });
        answer.await.unwrap_or_else(|_| Err(NotRecorded { reason: "the run is over".into() }))
    }
}

impl fmt::Debug for EventSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventSender")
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
            sink.lock().unwrap().push((event.op.f.to_string(), event.op.kind));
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
}
