//! The outages that a store brings about itself, and their end.
//!
//! In production, a store that fences has hardware and a service manager around it. This module stands in
//! for both. It powers a node off when the store asks (`fence`), and starts a service again that has exited
//! on purpose (`shutdown`). Each outage is recorded like an injection, with the node that caused it as the
//! parameter `by`. So it has evidence, and explains what any other outage explains.

mod fence;
mod shutdown;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use deposed_core::{Choice, EventSender, Remote, Stop};
use futures_util::future::{join, join_all};
use serde_json::json;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::coordinator::Coordinator;
use super::driver::Driver;
use super::fault::Fault;
use crate::Result;

/// The least time for which a node stays down, as with systemd's `RestartSec`.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The time in which the logs are read after an exit.
const REPORT_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The nodes on which a service has announced its exit and exited, until that has been dealt with.
#[derive(Debug, Clone, Default)]
pub struct AnnouncedExits(watch::Sender<BTreeSet<String>>);

impl AnnouncedExits {
    /// Reports such an exit on a node.
    pub fn add(&self, node: &str) {
        self.0.send_modify(|nodes| _ = nodes.insert(node.to_owned()));
    }

    /// Waits until the logs have been read, and returns whether the exit that a node has just made was announced.
    pub(super) async fn wait_for(&self, node: &str) -> bool {
        let mut exits = self.0.subscribe();
        timeout(REPORT_DELAY, exits.wait_for(|nodes| nodes.contains(node))).await.is_ok()
    }
}

/// The power switch and the service manager of one run.
pub struct OwnOutages {
    run: Arc<Coordinator>,
    /// The connections to the nodes' switches, until [`Self::serve`] takes them.
    switches: Mutex<Vec<Arc<dyn Remote>>>,
    /// Held while a request is carried out. Of two nodes that fence each other, one therefore survives.
    switching: Mutex<()>,
    begun: AtomicU32,
    ended: AtomicU32,
}

impl OwnOutages {
    /// Installs the power switch on every node, if the store uses it.
    pub(crate) async fn new(run: Arc<Coordinator>) -> Result<Self> {
        let (switches, switching, begun, ended) = Default::default();
        let outages = Self { run, switches, switching, begun, ended };
        if outages.run.cx.system.info().uses_power_switch {
            *outages.switches.lock().await = outages.install_switches().await?;
        }
        Ok(outages)
    }

    /// Returns the place to which announced exits are reported.
    pub fn exits(&self) -> AnnouncedExits {
        self.run.exits.clone()
    }

    /// Serves the store until `stop` is set, and then completes the outages that have begun.
    pub async fn serve(self: Arc<Self>, events: EventSender, mut stop: Stop) {
        let switches = self.switches.lock().await.split_off(0);
        let tasks = Mutex::default();
        let context = Context { events, stop: stop.clone(), tasks: &tasks };
        let nodes = self.run.cx.node_names();
        let fences =
            join_all(switches.into_iter().map(|switch| self.serve_switch(switch, &context)));
        let restarts = join_all(nodes.iter().map(|node| self.restart_after_exits(node, &context)));
        tokio::select! {
            _ = join(fences, restarts) => {}
            () = stop.wait() => {}
        }
        tasks.into_inner().join_all().await;
    }

    /// Waits until no outage is under way or due. Returns the number of outages so far.
    pub async fn settle(&self) -> u32 {
        loop {
            let begun = self.begun.load(Ordering::SeqCst);
            if self.run.exits.0.borrow().is_empty() && self.ended.load(Ordering::SeqCst) == begun {
                return begun;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Counts an outage as begun, until the returned value is dropped.
    fn begin(self: &Arc<Self>, node: &str, by: &str, context: &Context<'_>) -> Outage {
        // The executor counts its locks from 0.
        let index = u32::MAX - 1 - self.begun.fetch_add(1, Ordering::SeqCst);
        let choice = Choice { nodes: vec![node.to_owned()], parameters: json!({ "by": by }) };
        let events = context.events.clone();
        let stop = context.stop.clone();
        Outage { owner: Arc::clone(self), index, choice, events, stop }
    }
}

/// The shared state for recording a store's own outages during one run.
struct Context<'a> {
    events: EventSender,
    stop: Stop,
    /// The outages that are under way.
    tasks: &'a Mutex<JoinSet<()>>,
}

/// One outage of one node. Its lock is released on drop.
struct Outage {
    owner: Arc<OwnOutages>,
    /// The number of its lock.
    index: u32,
    choice: Choice,
    events: EventSender,
    stop: Stop,
}

impl Outage {
    fn driver<'a>(&'a self, fault: &'a mut Fault) -> Driver<'a> {
        Driver::new(fault, &self.owner.run, self.index, self.events.clone(), self.stop.clone())
    }

    /// Waits for a condition, or for the end of the run.
    async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() && !self.stop.is_set() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        self.owner.run.locks.unlock(self.index);
        self.owner.ended.fetch_add(1, Ordering::SeqCst);
    }
}
