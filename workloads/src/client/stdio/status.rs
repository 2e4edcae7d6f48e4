//! Status queries that a client program answers, on the controller or on a node.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, Endpoint, Invocation, PrimaryReport, StatusError, StatusQuery,
};
use deposed_history::Value;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// The operation behind [`StatusQuery::ready`].
pub(crate) const READY: &str = "ready";
/// The operation behind [`StatusQuery::primaries`].
pub(crate) const PRIMARIES: &str = "primaries";
/// The time after which a readiness check says that it is the program that keeps it waiting.
const START_PATIENCE: Duration = Duration::from_secs(2);

/// A status query that keeps one copy of a client program, and replaces it after an unknown result.
#[derive(Clone)]
pub(super) struct ProgramStatus {
    programs: Arc<dyn Endpoint>,
    client: Arc<Mutex<Option<Box<dyn Client>>>>,
    is_starting: Arc<AtomicBool>,
}

impl ProgramStatus {
    pub(super) fn new(programs: Arc<dyn Endpoint>) -> Self {
        Self { programs, client: Arc::default(), is_starting: Arc::default() }
    }

    async fn request(&self, name: &'static str) -> Result<Value, StatusError> {
        let Self { programs, client, is_starting } = self.clone();
        let mut slot = client.lock_owned().await;
        // The task goes on if the caller gives up, so that a slow start is not repeated for ever.
        let exchange = tokio::spawn(async move {
            let mut client = match slot.take() {
                Some(client) => client,
                None => {
                    is_starting.store(true, Ordering::Relaxed);
                    let started = programs.connect(0).await;
                    is_starting.store(false, Ordering::Relaxed);
                    started?
                }
            };
            let result = client.invoke(&Invocation::new(name, Value::Nil)).await;
            if let Ok(_) | Err(ClientError::Definite(_) | ClientError::Precondition) = result {
                *slot = Some(client);
            }
            result
        });
        exchange.await.map_err(StatusError::failed)?.map_err(|error| match error {
            ClientError::Protocol(_) | ClientError::WrongShape { .. } => {
                StatusError::Broken(error.to_string())
            }
            _ => StatusError::failed(error),
        })
    }
}

#[async_trait]
impl StatusQuery for ProgramStatus {
    async fn ready(&self) -> Result<(), StatusError> {
        let mut request = pin!(self.request(READY));
        match timeout(START_PATIENCE, &mut request).await {
            Ok(result) => result.map(drop),
            Err(_) if self.is_starting.load(Ordering::Relaxed) => Err(StatusError::failed(
                "the client is slow to start, and has not yet asked the store",
            )),
            Err(_) => request.await.map(drop),
        }
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let value = json!(self.request(PRIMARIES).await?);
        serde_json::from_value(value.clone()).map_err(|error| {
            StatusError::Broken(format!(
                "the client answered `{PRIMARIES}` with {value}: {error}; expected a list such as \
                 [] or [{{\"epoch\":7}}]"
            ))
        })
    }
}
