//! Fault lanes. A lane is a task that injects and heals one fault repeatedly, concurrently with the
//! clients and the other lanes.
//!
//! The runner starts each lane, records its events in the history, and stops it at the end.

use async_trait::async_trait;
use tokio::sync::watch;

use crate::{EventSender, FaultError, LoadControl, SystemError};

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
    use super::*;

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
