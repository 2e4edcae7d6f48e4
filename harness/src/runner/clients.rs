//! Starts the first clients before the workload does, so that a broken client is not mistaken for
//! an unavailable store and slow start-up does not use up the run's time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use deposed_core::{Client, ClientError, ClientFactory, Node, System, Thread};
use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::interpreter::RunSpec;
use crate::panic::catch_async_panic;

/// Time limit for starting one client, over all attempts.
const START_LIMIT: Duration = RunSpec::START_LIMIT;
const ATTEMPTS: u32 = 3;
/// The time to start from which a client misses much of a fault.
const SLOW_START: Duration = Duration::from_secs(3);
const FASTER_START: &str = "build it beforehand, and have one copy serve many sessions (see harness/docs/client-protocol.md)";

/// A factory that knows which of a run's threads are [isolated](deposed_core::Generators::isolated_threads).
pub(super) struct ThreadClients {
    pub(super) factory: Arc<dyn ClientFactory>,
    pub(super) concurrency: usize,
    pub(super) isolated: Vec<Thread>,
}

impl ThreadClients {
    /// Returns, for each of so many nodes, its first thread and the first that may share a program.
    pub(super) fn first_threads(&self, nodes: usize) -> BTreeSet<Thread> {
        let first_shared = |node| {
            (node..self.concurrency).step_by(nodes).find(|thread| !self.isolated.contains(thread))
        };
        (0..nodes.min(self.concurrency)).chain((0..nodes).filter_map(first_shared)).collect()
    }
}

#[async_trait::async_trait]
impl ClientFactory for ThreadClients {
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let thread = process as usize % self.concurrency;
        if self.isolated.contains(&thread) {
            self.factory.connect_isolated(node, process, thread).await
        } else {
            self.factory.connect(node, process).await
        }
    }
}

/// A factory that hands out the clients it has already started before it creates new ones.
pub(super) struct StartedClients {
    factory: Arc<dyn ClientFactory>,
    by_process: Mutex<BTreeMap<u32, Box<dyn Client>>>,
    /// The longest time that a client took to start.
    pub(super) start_time: Duration,
    are_sessions: bool,
}

impl StartedClients {
    /// Starts the client of each thread, on the node that the interpreter assigns to it. The error
    /// names the nodes that failed and includes what the client printed.
    pub(super) async fn start(
        factory: Arc<dyn ClientFactory>,
        nodes: &[Node],
        threads: BTreeSet<Thread>,
    ) -> Result<Self, String> {
        let mut by_process = BTreeMap::new();
        let mut start_time = Duration::ZERO;
        let assigned = Vec::from_iter(
            threads.iter().map(|&thread| (thread as u32, &nodes[thread % nodes.len()])),
        );
        // One client per node at a time, so that start-up neither overloads the controller nor
        // repeats the same error for every thread.
        for round in assigned.chunks(nodes.len()) {
            let began = Instant::now();
            let started =
                join_all(round.iter().map(|&(process, node)| start_one(&*factory, node, process)))
                    .await;
            start_time = start_time.max(began.elapsed());
            let mut failed: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
            for (&(process, node), client) in round.iter().zip(started) {
                match client {
                    Ok(client) => drop(by_process.insert(process, client)),
                    Err(error) => drop(failed.entry(error).or_default().insert(&node.name)),
                }
            }
            if !failed.is_empty() {
                let errors = failed.into_iter().map(|(error, nodes)| {
                    format!(
                        "no client could be started for {}: {error}",
                        Vec::from_iter(nodes).join(" ")
                    )
                });
                return Err(errors.collect::<Vec<_>>().join("\n"));
            }
        }
        let are_sessions = by_process.values().all(|client| client.is_session());
        Ok(Self { factory, by_process: Mutex::new(by_process), start_time, are_sessions })
    }

    /// Returns a warning if a client program took long to start, and is started often.
    pub(super) fn slow_start(&self, system: &dyn System, node: &Node) -> Option<String> {
        let is_program = !system.configuration(node).client.is_empty();
        (is_program && !self.are_sessions && self.start_time >= SLOW_START).then(|| {
            format!(
                "a client took {:.0?} to start. One is started after each operation with an unknown \
                 outcome, so faults will meet little load: {FASTER_START}",
                self.start_time
            )
        })
    }
}

async fn start_one(
    factory: &dyn ClientFactory,
    node: &Node,
    process: u32,
) -> Result<Box<dyn Client>, String> {
    let attempts = async {
        for _ in 1..ATTEMPTS {
            match factory.connect(node, process).await {
                Err(ClientError::Definite(_) | ClientError::Indefinite(_)) => {
                    sleep(Duration::from_millis(500)).await
                }
                result => return result,
            }
        }
        factory.connect(node, process).await
    };
    let result = timeout(START_LIMIT, catch_async_panic(attempts)).await;
    result
        .map_err(|_| {
            format!(
                "it takes too long to start, and was given up after {START_LIMIT:?}: {FASTER_START}"
            )
        })??
        .map_err(|error| error.to_string())
}

#[async_trait::async_trait]
impl ClientFactory for StartedClients {
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError> {
        let started = self.by_process.lock().await.remove(&process);
        match started {
            Some(client) => Ok(client),
            None => self.factory.connect(node, process).await,
        }
    }
}
