//! The `watch` operation, served from long-lived etcd watch streams.

use std::time::Duration;

use deposed_core::ClientError;
use deposed_history::Value;
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

use super::errors::{classify, definite};
use super::kv::{Keyspace, decode};
use super::messages::{CreateWatch, Watch, WatchResponse};

/// The time for which one operation collects events.
const POLL: Duration = Duration::from_millis(100);

/// A client's open stream, with its key and the revision up to which it has been read.
#[derive(Default)]
pub(super) struct Watcher(Option<(Streaming<WatchResponse>, String, i64)>);

impl Watcher {
    /// Returns the events after a revision exactly as etcd delivers them.
    pub(super) async fn poll(
        &mut self,
        kv: &mut Keyspace,
        key: &str,
        after: i64,
    ) -> Result<Value, ClientError> {
        let mut stream = match self.0.take() {
            Some((stream, name, position)) if name == key && position == after => stream,
            _ => {
                let create = CreateWatch { key: kv.key(key), start_revision: after + 1 };
                kv.connection.subscribe(Watch { create }).await?
            }
        };
        let deadline = Instant::now() + POLL;
        let mut events = Vec::new();
        let mut position = after;
        while let Ok(response) = timeout_at(deadline, stream.message()).await {
            let response = response.map_err(|status| definite(classify(&status)))?;
            let response = response.ok_or_else(|| definite("the watch stream ended"))?;
            if response.compact_revision > 0 {
                return Ok(batch(after.max(response.compact_revision - 1), Vec::new()));
            }
            if response.canceled {
                return Err(definite(format!("watch canceled: {}", response.cancel_reason)));
            }
            for event in response.events {
                position = position.max(event.kv.mod_revision);
                let value = if event.is_delete { Value::Nil } else { decode(&event.kv) };
                events.push(Value::pair(event.kv.mod_revision, value));
            }
        }
        self.0 = Some((stream, key.into(), position));
        Ok(batch(after, events))
    }
}

fn batch(after: i64, events: Vec<Value>) -> Value {
    Value::Map(vec![("after".into(), after.into()), ("events".into(), events.into())])
}
