//! Clients that act only while their run's claim is confirmed.
//!
//! A store knows nothing of tokens, and a successor's store has the same addresses. Say that the controller
//! is stopped for a minute. When it wakes, its clients would write to that store before any node has told
//! it of the loss. So no client is resumed until a node has confirmed the claim again. A client program needs no
//! resuming, so it is killed by the [watchdog](super::client_watchdog) instead.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Client, ClientError, ClientFactory, Invocation, Node, Thread};
use deposed_history::{Server, Value};
use tokio::time::timeout;

use super::standing::Standing;

/// The time for which an operation waits for a confirmation before it begins. None comes while all nodes
/// are off, and the operation then fails as it would have anyway.
const PATIENCE: Duration = Duration::from_secs(1);
const UNCONFIRMED: &str = "not sent: no node confirms the run's claim";
const LAPSED: &str =
    "the client was ended, since no node had confirmed the run's claim for a while";

pub(super) struct ClaimedClients {
    pub(super) clients: Arc<dyn ClientFactory>,
    pub(super) standing: Arc<Standing>,
}

struct ClaimedClient {
    client: Box<dyn Client>,
    standing: Arc<Standing>,
    /// The count of lapses when the client connected.
    lapses: u32,
}

impl ClaimedClients {
    async fn guard(
        &self,
        connect: impl Future<Output = Result<Box<dyn Client>, ClientError>>,
    ) -> Result<Box<dyn Client>, ClientError> {
        let client = while_confirmed(&self.standing, connect).await?;
        let lapses = self.standing.lapses();
        Ok(Box::new(ClaimedClient { client, standing: Arc::clone(&self.standing), lapses }))
    }
}

#[async_trait]
impl ClientFactory for ClaimedClients {
    async fn connect(&self, node: &Node, process: u32) -> Result<Box<dyn Client>, ClientError> {
        self.guard(self.clients.connect(node, process)).await
    }

    async fn connect_isolated(
        &self,
        node: &Node,
        process: u32,
        thread: Thread,
    ) -> Result<Box<dyn Client>, ClientError> {
        self.guard(self.clients.connect_isolated(node, process, thread)).await
    }
}

#[async_trait]
impl Client for ClaimedClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let result = while_confirmed(&self.standing, self.client.invoke(op)).await;
        match result {
            // A program that the watchdog has killed must not count as one that has crashed.
            Err(ClientError::Indefinite(_)) if self.standing.lapses() > self.lapses => {
                Err(ClientError::Indefinite(LAPSED.into()))
            }
            result => result,
        }
    }

    fn server(&self) -> Option<Server<'_>> {
        self.client.server()
    }

    fn is_session(&self) -> bool {
        self.client.is_session()
    }

    /// A client may release its locks when it is closed, so without the claim it is only dropped.
    async fn close(&mut self) {
        if self.standing.is_confirmed() {
            self.client.close().await;
        }
    }
}

/// Runs an operation, and looks at the claim each time before it lets the operation continue.
async fn while_confirmed<T>(
    standing: &Standing,
    operation: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    if !standing.is_confirmed() && timeout(PATIENCE, standing.settled()).await != Ok(true) {
        return Err(ClientError::Definite(UNCONFIRMED.into()));
    }
    let mut operation = pin!(operation);
    loop {
        let result = poll_fn(|context| match standing.is_confirmed() {
            true => operation.as_mut().poll(context).map(Some),
            false => Poll::Ready(None),
        });
        if let Some(result) = result.await {
            return result;
        }
        if !standing.settled().await && standing.loss().is_some() {
            return Err(ClientError::Indefinite("the run has lost its claim".into()));
        }
    }
}
