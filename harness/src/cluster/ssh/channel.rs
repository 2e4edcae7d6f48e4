//! Line-based requests to a program on a node, over a dedicated SSH connection.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_core::{Command, LineChannel, RemoteError};
use tokio::sync::oneshot;

use super::pool::{self, Pool};
use super::shell::{GRACE, ShellError};

const START_TIMEOUT: Duration = Duration::from_secs(30);

struct Request {
    line: String,
    deadline: Instant,
    reply: oneshot::Sender<Result<String, ShellError>>,
}

/// A handle to the thread that owns the connection. The thread exits after the first error, or when
/// this handle or the remote is dropped.
pub(super) struct SshChannel {
    queue: Arc<Pool>,
    requests: mpsc::Sender<Request>,
}

impl SshChannel {
    /// Connects and starts the program.
    pub(super) async fn start(queue: &Arc<Pool>, script: &str) -> Result<Self, RemoteError> {
        let command = Command::new(script).deadline(START_TIMEOUT);
        let (requests, receiver) = mpsc::channel::<Request>();
        let (started, starting) = oneshot::channel();
        let (own, script) = (Arc::clone(queue), command.clone());
        let serve = move || {
            let number = own.number();
            let deadline = Instant::now() + START_TIMEOUT;
            let program = match own.connect(number, None, deadline) {
                Ok(shell) => shell.exec(&script.script, deadline),
                Err(refused) => {
                    let _ = started.send(Err(own.refused(refused, &script)));
                    return own.closed(number);
                }
            };
            match program {
                Ok(mut program) => {
                    let _ = started.send(Ok(()));
                    for Request { line, deadline, reply } in receiver {
                        let response = program.ask(&line, deadline);
                        let closed = response.is_err();
                        let _ = reply.send(response);
                        if closed {
                            break;
                        }
                    }
                }
                Err(error) => {
                    let _ = started.send(Err(lost(&own, &script, error)));
                }
            }
            own.closed(number);
        };
        let name = format!("ssh {} program", queue.spec.node.name);
        let dead = |reason: String| pool::lost(&queue.spec, &command, reason);
        std::thread::Builder::new()
            .name(name)
            .spawn(serve)
            .map_err(|error| dead(format!("cannot start a thread: {error}")))?;
        starting.await.map_err(|_| dead("its thread died".to_owned()))??;
        Ok(Self { queue: Arc::clone(queue), requests })
    }
}

#[async_trait]
impl LineChannel for SshChannel {
    async fn ask(&self, line: &str, deadline: Duration) -> Result<String, RemoteError> {
        let command = Command::new(line).deadline(deadline);
        let closed =
            || lost(&self.queue, &command, ShellError::Lost("the channel is closed".to_owned()));
        let until = Instant::now() + deadline;
        let (reply, response) = oneshot::channel();
        let request = Request { line: line.to_owned(), deadline: until, reply };
        self.requests.send(request).map_err(|_| closed())?;
        match tokio::time::timeout_at((until + GRACE).into(), response).await {
            Ok(Ok(response)) => response.map_err(|error| lost(&self.queue, &command, error)),
            Ok(Err(_)) => Err(closed()),
            Err(_) => Err(pool::timed_out(&self.queue.spec, &command)),
        }
    }
}

fn lost(queue: &Pool, command: &Command, error: ShellError) -> RemoteError {
    match error {
        ShellError::Lost(reason) => pool::lost(&queue.spec, command, reason),
        ShellError::Killed | ShellError::TimedOut | ShellError::TooLarge(_) => {
            pool::timed_out(&queue.spec, command)
        }
    }
}
