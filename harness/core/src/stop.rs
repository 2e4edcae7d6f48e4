//! The signal that ends the tasks which run beside the clients.

use tokio::sync::watch;

/// A one-way signal for a task to heal its faults and end.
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
