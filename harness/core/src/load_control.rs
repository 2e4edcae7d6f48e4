//! The link between a scenario and the interpreter, through which the scenario pauses the
//! client operations and says why it gave up.

use tokio::sync::watch;

/// The state of the client load, shared by the interpreter and the one lane that directs a run.
#[derive(Debug, Clone, Default)]
pub struct LoadControl(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    paused: bool,
    /// Whether the interpreter has seen the pause and has no operation in flight.
    drained: bool,
    unfinished: Option<String>,
}

impl LoadControl {
    /// For the lane: stops new operations, and waits until none is in flight.
    pub async fn pause(&self) {
        self.0.send_modify(|state| (state.paused, state.drained) = (true, false));
        // This cannot fail while `self` keeps the channel open.
        let _ = self.0.subscribe().wait_for(|state| state.drained).await;
    }

    /// For the lane: permits new operations again.
    pub fn resume(&self) {
        self.0.send_modify(|state| state.paused = false);
    }

    /// For the lane: says why it ends before its last step.
    pub fn give_up(&self, reason: String) {
        self.0.send_modify(|state| state.unfinished = Some(reason));
    }

    /// For the interpreter: returns whether it may invoke operations. `idle` tells the lane that
    /// none is in flight.
    pub fn may_invoke(&self, idle: bool) -> bool {
        let mut paused = false;
        self.0.send_if_modified(|state| {
            paused = state.paused;
            state.drained = paused && idle;
            state.drained
        });
        !paused
    }

    /// Returns the reason why the lane ended before its last step, if it did.
    pub fn unfinished(&self) -> Option<String> {
        self.0.borrow().unfinished.clone()
    }
}
