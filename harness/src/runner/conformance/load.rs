//! The light load of a rehearsal: one client for each node, which writes markers.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use deposed_core::{Client, Node};
use deposed_workloads::client::Marker;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{RETRY_PAUSE, Subject};

pub(super) struct Load<'a> {
    subject: &'a Subject,
    nodes: Vec<Node>,
    writes: watch::Sender<Writes>,
}

#[derive(Default)]
struct Writes {
    /// Each with the time at which it was sent.
    acknowledged: Vec<(Instant, Marker)>,
    /// The last write that has failed through each node, with the time at which it was sent.
    failures: BTreeMap<String, (Instant, String)>,
}

impl<'a> Load<'a> {
    /// Creates the load of a client that has markers.
    pub(super) fn new(subject: &'a Subject) -> Self {
        Self { subject, nodes: subject.deployment.client_nodes(), writes: watch::Sender::default() }
    }

    /// Writes for as long as `work` takes.
    pub(super) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let writing = async {
            join_all(self.nodes.iter().map(|node| self.write_through(node))).await;
            pending().await
        };
        tokio::select! {
            result = work => result,
            never = writing => never,
        }
    }

    async fn write_through(&self, node: &Node) {
        let mut client = self.subject.client_of(node);
        while let Some(marker) = self.subject.marker() {
            let sent = Instant::now();
            let result = client.invoke(&marker.write).await;
            self.writes.send_modify(|writes| match result {
                Ok(_) => writes.acknowledged.push((sent, marker)),
                Err(error) => {
                    drop(writes.failures.insert(node.name.to_string(), (sent, error.to_string())))
                }
            });
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits until a write that is sent from now on has been acknowledged. Gives up once every node has failed
    /// one that was sent after `limit`, so that a client that is slow to start does not pass for an outage.
    pub(super) async fn await_service(&self, limit: Duration) -> Result<(), String> {
        let now = Instant::now();
        let has_served = |writes: &Writes| writes.acknowledged.iter().any(|(sent, _)| *sent >= now);
        let has_failed = |writes: &Writes| {
            writes.failures.values().filter(|(sent, _)| *sent >= now + limit).count()
                == self.nodes.len()
        };
        let mut changes = self.writes.subscribe();
        let writes = changes.wait_for(|writes| has_served(writes) || has_failed(writes)).await;
        let writes = writes.expect("the load holds the sender");
        if has_served(&writes) {
            return Ok(());
        }
        let errors = writes.failures.iter().map(|(node, (_, error))| format!("\n{node}: {error}"));
        Err(format!("no write succeeded in {limit:?}:{}", String::from_iter(errors)))
    }

    pub(super) fn acknowledged(&self) -> Vec<Marker> {
        self.writes.borrow().acknowledged.iter().map(|(_, marker)| marker.clone()).collect()
    }
}
