//! A check of the client: its start, each of its operations, and its replacement.

use std::sync::Arc;
use std::time::Duration;

use deposed_core::{Client, ClientError, ClientFactory, Invocation, Node};
use deposed_history::{Server, Value};
use deposed_workloads::client::{Marker, exercise};
use tokio::time::{Instant, timeout};

use super::{Checklist, Subject};
use crate::event::Events;
use crate::interpreter::RunSpec;
use crate::runner::clients::StartedClients;

/// A client that is replaced as in a run: after an operation with an unknown outcome, a new one is started
/// under a new process number.
pub(super) struct ReplacedClient {
    factory: Arc<dyn ClientFactory>,
    node: Node,
    process: u32,
    op_timeout: Duration,
    client: Option<Box<dyn Client>>,
}

impl ReplacedClient {
    pub(super) fn new(factory: Arc<dyn ClientFactory>, node: &Node, op_timeout: Duration) -> Self {
        Self { factory, node: node.clone(), process: 0, op_timeout, client: None }
    }

    /// Kills the client, as a run does with one that has not answered.
    fn abandon(&mut self) {
        self.client = None;
    }
}

#[async_trait::async_trait]
impl Client for ReplacedClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        // Later clients replace one that has failed, perhaps in an outage.
        let hint = if self.process == 0 { SLOW_DRIVER } else { "" };
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let process = self.process;
                self.process += FIRST_CLIENTS;
                let started =
                    timeout(RunSpec::START_LIMIT, self.factory.connect(&self.node, process)).await;
                started.map_err(|_| ClientError::Definite("the client does not start".into()))??
            }
        };
        let result = timeout(self.op_timeout, client.invoke(op)).await;
        let result = result.unwrap_or_else(|_| {
            Err(ClientError::Indefinite(format!("no reply in {:?}{hint}", self.op_timeout)))
        });
        if matches!(result, Ok(_) | Err(ClientError::Definite(_) | ClientError::Precondition)) {
            self.client = Some(client);
        }
        result
    }

    fn server(&self) -> Option<Server<'_>> {
        self.client.as_ref()?.server()
    }

    async fn close(&mut self) {
        if let Some(mut client) = self.client.take() {
            client.close().await;
        }
    }
}

const SLOW_DRIVER: &str = " to a new client; if a program's driver is slow to load, give it a `warm-up` (see harness/docs/client-protocol.md)";

/// More than the number of clients that are started at first, so that a replacement has a number of its own.
const FIRST_CLIENTS: u32 = 100;

/// Starts a client for each of `nodes`, and tries the operations on the first. `round` is as for [`exercise`].
pub(super) async fn try_client(
    subject: &Subject,
    nodes: &[Node],
    round: u16,
    list: &mut Checklist<'_>,
    events: &Events,
) {
    let system = &subject.deployment.system;
    let op_timeout = subject.op_timeout;
    events.working("trying the client");
    let threads = (0..nodes.len()).collect();
    let started = match StartedClients::start(Arc::clone(&subject.clients), nodes, threads).await {
        Ok(started) => started,
        Err(error) => {
            list.add("client", Err(error));
            return;
        }
    };
    started.slow_start(&**system, &nodes[0]).into_iter().for_each(|warning| events.warn(warning));
    list.add("client", Ok(format!("starts for every node; operations go to {}", nodes[0].name)));
    let mut client = ReplacedClient::new(Arc::new(started), &nodes[0], op_timeout);
    let results = exercise(&mut client, system.supports(), op_timeout, round, |op, result| {
        list.add(op, result.as_ref().map(|()| String::new()).map_err(ToString::to_string));
    })
    .await;
    let untried = system.supports().iter().filter(|op| results.iter().all(|(name, _)| name != op));
    let reason = "not tried: it is not in the client protocol, or builds on an operation that `supports` lacks";
    for op in untried {
        list.add(op, Err(reason.to_owned()));
    }
    let works = results.iter().all(|(_, result)| result.is_ok());
    if works && let Some(marker) = Marker::new(system.supports(), 0) {
        client.abandon();
        let began = Instant::now();
        let result = match client.invoke(&marker.read).await {
            Ok(_) => Ok(format!(
                "a client that replaces a killed one answers after {:.1?}",
                began.elapsed()
            )),
            Err(error) => Err(format!("a client that replaces a killed one fails: {error}")),
        };
        list.add("replacement", result);
    }
    client.close().await;
}
