//! A store node, acting as follower, candidate or leader.

mod core;
mod deliver;
mod lead;
mod replicate;
mod serve;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use self::core::Core;
pub(crate) use self::serve::Session;
use crate::{Config, OnStale, Reply, Request};

/// The state shared by a node's tasks.
pub(crate) struct Node {
    pub(crate) config: Config,
    core: Mutex<Core>,
    /// Signals every change of `core`.
    changed: watch::Sender<u64>,
    /// Signals that the node was deposed and must disconnect its clients.
    deposed: watch::Sender<u64>,
}

impl Node {
    /// Opens a node from its data directory.
    pub(crate) fn open(config: &Config) -> io::Result<Arc<Self>> {
        let core = Mutex::new(Core::open(config)?);
        let changed = watch::Sender::new(0);
        let deposed = watch::Sender::new(0);
        Ok(Arc::new(Self { config: config.clone(), core, changed, deposed }))
    }

    /// Starts the node's background tasks.
    pub(crate) fn start(self: &Arc<Self>) {
        for peer in self.config.others() {
            tokio::spawn(self.clone().replicate(peer.clone()));
        }
        tokio::spawn(self.clone().lead());
        tokio::spawn(self.clone().hold_read_lease());
        tokio::spawn(self.clone().deliver_later());
    }

    /// Returns a receiver that changes when the node is next deposed.
    pub(crate) fn deposed(&self) -> watch::Receiver<u64> {
        self.deposed.subscribe()
    }

    /// Handles a request from a peer or the observer.
    pub(crate) async fn handle(&self, request: Request) -> Reply {
        match request {
            Request::Status => self.core().status(),
            Request::Entries { term, leader, prev_index, prev_term, entries, commit } => {
                self.change(|c| c.follow(term, leader, prev_index, prev_term, entries, commit))
            }
            Request::Vote { term, candidate, last_index, last_term, pre_vote } => {
                self.change(|core| core.vote(term, &candidate, (last_term, last_index), pre_vote))
            }
            Request::Prepare { token } => self.change(|core| core.prepare(token)),
            Request::Promote { token } => self.change(|core| core.promote(token)),
            Request::ReadLease { node, term } => return self.grant_read_lease(node, term).await,
            _ => Reply::fail("not a request to a node"),
        }
    }

    fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Modifies the state and wakes waiting tasks.
    fn change<T>(&self, change: impl FnOnce(&mut Core) -> T) -> T {
        let mut core = self.core();
        let led = core.is_leader();
        let result = change(&mut core);
        let lost = led && !core.is_leader();
        drop(core);
        self.changed.send_modify(|count| *count += 1);
        if lost && self.config.on_stale == OnStale::Disconnect {
            self.deposed.send_modify(|count| *count += 1);
        }
        result
    }

    /// Handles a reply showing that a newer token exists.
    fn learned_stale(&self, token: u64) {
        // A silent leader carries on until the new leader contacts it.
        if self.config.on_stale == OnStale::Disconnect {
            self.change(|core| core.step_down_for(token));
        }
    }

    /// Waits up to `limit` for the closure to return a value.
    async fn wait_for<T>(
        &self,
        limit: Duration,
        mut inspect: impl FnMut(&mut Core) -> Option<T>,
    ) -> Option<T> {
        let mut changed = self.changed.subscribe();
        let found = async {
            loop {
                if let Some(found) = inspect(&mut self.core()) {
                    return found;
                }
                // The sender lives as long as the node.
                let _ = changed.changed().await;
            }
        };
        timeout(limit, found).await.ok()
    }
}
