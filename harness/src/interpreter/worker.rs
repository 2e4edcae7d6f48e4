//! Performs the operations of one thread of the run, with one client at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use deposed_core::{Client, ClientError, ClientFactory, Invocation, Node, Thread, text_value};
use deposed_history::{Server, Value};
use tokio::runtime::Handle;
use tokio::sync::mpsc as requests;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::Clock;
use super::inbox::{Completion, Message, Reply};
use crate::panic::catch_async_panic;

/// Minimum time between connection attempts, so that an unthrottled run does not fill the history
/// with refused connections.
const CONNECT_SPACING: Duration = Duration::from_millis(100);

/// Time limit for closing a client.
pub(super) const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// An operation to perform.
#[derive(Debug)]
struct Request {
    ticket: u64,
    process: u32,
    op: Invocation,
}

/// Arbitrates between a worker that has just connected and the event loop timing the operation out.
/// The first to move it from `WAITING` decides whether the client sees the operation.
#[derive(Debug, Default)]
struct Gate(AtomicU8);

impl Gate {
    const WAITING: u8 = 0;
    const PASSED: u8 = 1;
    const SHUT: u8 = 2;

    fn reset(&self) {
        self.0.store(Self::WAITING, Ordering::Release);
    }

    fn try_move(&self, to: u8) -> bool {
        self.0.compare_exchange(Self::WAITING, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// State shared by all workers.
#[derive(Clone)]
pub(super) struct WorkerContext {
    pub(super) runtime: Handle,
    pub(super) clients: Arc<dyn ClientFactory>,
    pub(super) clock: Clock,
    pub(super) inbox: mpsc::Sender<Message>,
}

/// The event loop's handle to a worker task.
#[derive(Debug)]
pub(super) struct Worker {
    requests: requests::Sender<Request>,
    gate: Arc<Gate>,
    task: JoinHandle<()>,
}

impl Worker {
    /// Starts a worker. It connects when it gets its first operation.
    pub(super) fn start(context: &WorkerContext, thread: Thread, node: Node) -> Self {
        let (requests, receiver) = requests::channel(1);
        let gate = Arc::new(Gate::default());
        let worker = WorkerTask {
            thread,
            node,
            gate: Arc::clone(&gate),
            context: context.clone(),
            client: None,
            failed_at: None,
            unacknowledged: None,
        };
        let task = context.runtime.spawn(worker.work(receiver));
        Self { requests, gate, task }
    }

    /// Sends an operation to an idle worker.
    pub(super) fn dispatch(&self, ticket: u64, process: u32, op: Invocation) {
        self.gate.reset();
        // The worker ends only after this sender; a full queue would be a second operation.
        self.requests
            .try_send(Request { ticket, process, op })
            .expect("an idle worker takes a request");
    }

    /// Aborts the worker and drops its client. Returns true if the current operation never reached
    /// the client.
    pub(super) fn abandon(self) -> bool {
        let untouched = self.gate.try_move(Gate::SHUT);
        self.task.abort();
        untouched
    }

    /// Lets the worker close its client and exit.
    pub(super) fn dismiss(self) -> JoinHandle<()> {
        self.task
    }
}

/// The state of a worker task.
struct WorkerTask {
    thread: Thread,
    node: Node,
    gate: Arc<Gate>,
    context: WorkerContext,
    client: Option<Box<dyn Client>>,
    failed_at: Option<Instant>,
    /// The value that the client's last operation holds; see [`Invocation::then_ack`].
    unacknowledged: Option<Value>,
}

impl WorkerTask {
    async fn work(mut self, mut requests: requests::Receiver<Request>) {
        while let Some(request) = requests.recv().await {
            let Some(reply) = self.perform(&request).await else { return };
            let at = self.context.clock.stamp();
            let succeeded = self.client.as_ref().filter(|_| matches!(reply, Reply::Done(Ok(_))));
            let server = succeeded.and_then(|client| client.server()).map(Server::to_value).into();
            let broken = match &reply {
                Reply::Done(Err(
                    ClientError::Indefinite(_)
                    | ClientError::Protocol(_)
                    | ClientError::WrongShape { .. },
                )) => self.client.take(),
                Reply::Panicked(_) => {
                    self.client = None;
                    None
                }
                Reply::Done(_) | Reply::NoClient(_) => None,
            };
            let completion =
                Completion { thread: self.thread, ticket: request.ticket, at, reply, server };
            if self.context.inbox.send(Message::Completed(completion)).is_err() {
                break; // The run is over.
            }
            if let Some(client) = broken {
                tokio::spawn(close(client));
            }
        }
        if let Some(client) = self.client {
            close(client).await;
        }
    }

    /// Performs a request. Returns `None` if it timed out while connecting.
    async fn perform(&mut self, request: &Request) -> Option<Reply> {
        let is_new = self.client.is_none();
        if let Err(reason) = self.connect(request).await {
            return Some(Reply::NoClient(reason));
        }
        let client = self.client.as_mut().expect("it is connected");
        if !self.gate.try_move(Gate::PASSED) {
            return None;
        }
        // This starts the operation's time limit, which must not run out before the gate is passed.
        if is_new {
            // If the run is over, sending the completion notices it.
            let started = Message::ClientStarted { thread: self.thread, ticket: request.ticket };
            let _ = self.context.inbox.send(started);
        }
        let held = self.unacknowledged.take();
        let result = catch_async_panic(async {
            if let Some(value) = held {
                match client.invoke(&Invocation::new(Invocation::ACK, value)).await {
                    // After a refusal the store delivers the value again, which is permitted.
                    Ok(_) | Err(ClientError::Definite(_) | ClientError::Precondition) => {}
                    Err(error) => return Err(error),
                }
            }
            text_value::invoke(&mut **client, &request.op).await
        })
        .await;
        if let Ok(Ok(value)) = &result
            && request.op.then_ack
            && !value.is_nil()
        {
            self.unacknowledged = Some(value.clone());
        }
        Some(result.map_or_else(Reply::Panicked, Reply::Done))
    }

    async fn connect(&mut self, request: &Request) -> Result<(), ClientError> {
        if self.client.is_none() {
            if let Some(failed_at) = self.failed_at {
                sleep_until(failed_at + CONNECT_SPACING).await;
            }
            self.failed_at = Some(Instant::now());
            let client =
                catch_async_panic(self.context.clients.connect(&self.node, request.process)).await;
            self.client = Some(client.map_err(ClientError::Definite)??);
            self.failed_at = None;
        }
        Ok(())
    }
}

async fn close(mut client: Box<dyn Client>) {
    // A client that does not close in time is dropped.
    let _ = timeout(CLOSE_LIMIT, catch_async_panic(client.close())).await;
}
