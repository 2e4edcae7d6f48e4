//! The client for NATS JetStream. Each client stays on its own node.
//!
//! A log or set is a subject in one stream. A read publishes a marker and consumes the subject up to
//! it, so a replica that lags cannot make messages look lost. JetStream's API is called through plain
//! requests, which the driver never repeats.
//!
//! | Error | Outcome |
//! |---|---|
//! | any error while connecting or reading | fail |
//! | a read finds that the stream does not exist | fail, as `damaged` |
//! | a publish has no responders | fail |
//! | a publish times out, loses its connection or returns a JetStream error | **info** |

use std::net::SocketAddr;
use std::sync::Arc;

use async_nats::connection::State;
use async_nats::{Client, ConnectOptions, RequestError, RequestErrorKind};
use async_trait::async_trait;
use deposed_core::{
    ClientError, ClientKind, DAMAGED, Endpoint, EndpointConfig, Invocation, PrimaryClaim, Probe,
    ProbeError, SettingError,
};
use deposed_history::Value;
use futures_util::StreamExt;
use serde_json::{Value as Json, json};

use super::driver::{Attempt, Connection, Driver, DriverEndpoint, DriverError, decode, probe};
use super::operation::ClientOperation;

const MARKER_PREFIX: &str = "marker ";
const STREAM_NOT_FOUND: u32 = 10059;

/// The client selected by `kind = "nats"`. Its stream must exist, with the subjects `STREAM.*`.
pub(super) const KIND: ClientKind = ClientKind {
    name: "nats",
    supports: &["append", "read", "set-add", "set-read"],
    settings: &["stream"],
    namespace: Some("stream"),
    endpoint,
    records: None,
};

fn endpoint(config: EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError> {
    Ok(DriverEndpoint::shared(
        Nats { addr: config.addr, stream: config.required("stream")? },
        &config,
    ))
}

impl From<RequestError> for DriverError {
    fn from(error: RequestError) -> Self {
        Self::new(error.kind() == RequestErrorKind::NoResponders, error.kind())
    }
}

fn unknown(error: impl ToString) -> DriverError {
    DriverError::Unknown(error.to_string())
}

struct Nats {
    addr: SocketAddr,
    stream: String,
}

impl Nats {
    async fn connect(&self) -> Result<Stream, DriverError> {
        // Zero would mean no limit. A reconnection discards pending messages.
        let options = ConnectOptions::new().max_reconnects(1).ignore_discovered_servers();
        let client = options.request_timeout(None).connect(self.addr.to_string()).await;
        Ok(Stream { client: client.map_err(unknown)?, name: self.stream.clone() })
    }

    /// Returns this server's name and the stream's state as seen through it.
    async fn stream_info(&self) -> Result<(String, Json), DriverError> {
        let stream = self.connect().await?;
        let info = stream.request(format!("$JS.API.STREAM.INFO.{}", self.stream), "").await?;
        Ok((stream.client.server_info().server_name, info))
    }
}

#[async_trait]
impl Driver for Nats {
    async fn open(&self) -> Result<Box<dyn Connection>, DriverError> {
        Ok(Box::new(self.connect().await?))
    }
}

#[async_trait]
impl Probe for Nats {
    /// A server is ready when the metadata group and the stream, if it exists yet, have leaders.
    /// Reads need both, because they create a consumer.
    async fn ready(&self) -> Result<(), ProbeError> {
        probe(async { self.connect().await?.command("$JS.API.STREAM.NAMES".into(), "").await })
            .await?;
        let (_, info) = probe(self.stream_info()).await?;
        if info["error"]["err_code"] == STREAM_NOT_FOUND || info["cluster"]["leader"].is_string() {
            return Ok(());
        }
        let reason = info["error"]["description"].as_str().unwrap_or("the stream has no leader");
        Err(ProbeError::NotReady(reason.into()))
    }

    async fn primaries(&self) -> Result<Vec<PrimaryClaim>, ProbeError> {
        let (name, info) = probe(self.stream_info()).await?;
        Ok(PrimaryClaim::own(info["cluster"]["leader"] == name, None))
    }
}

struct Stream {
    client: Client,
    name: String,
}

#[async_trait]
impl Connection for Stream {
    fn is_usable(&self) -> bool {
        self.client.connection_state() == State::Connected
    }

    async fn perform(
        &mut self,
        op: &Invocation,
        attempt: &mut Attempt,
    ) -> Result<Value, ClientError> {
        match ClientOperation::parse(op)? {
            ClientOperation::Append { key, id } => attempt.mutate(self.publish(key, id)).await,
            ClientOperation::ReadLog { key } => {
                let ids = attempt.query(self.read(key)).await?;
                Ok(json!({ "values": ids }).into())
            }
            ClientOperation::SetAdd(n) => attempt.mutate(self.publish("set", &n.to_string())).await,
            ClientOperation::SetRead => {
                Ok(Value::List(attempt.query(self.read("set")).await?.iter().map(decode).collect()))
            }
            _ => Err(ClientOperation::unsupported(op)),
        }
    }
}

impl Stream {
    async fn request(&self, subject: String, body: &str) -> Result<Json, DriverError> {
        let reply = self.client.request(subject, body.to_owned().into()).await?;
        serde_json::from_slice(&reply.payload).map_err(unknown)
    }

    /// Sends a request and fails if JetStream replies with an error.
    async fn command(&self, subject: String, body: &str) -> Result<(), DriverError> {
        self.request(subject, body).await?.get("error").map_or(Ok(()), |error| Err(unknown(error)))
    }

    async fn publish(&self, key: &str, body: &str) -> Result<Value, DriverError> {
        self.command(format!("{}.{key}", self.name), body).await.map(|()| Value::Nil)
    }

    /// Tells a stream that is gone from one that has no leader. Neither has responders.
    async fn explain(&self, error: DriverError) -> DriverError {
        if matches!(error, DriverError::Rejected(_))
            && let Ok(info) = self.request(format!("$JS.API.STREAM.INFO.{}", self.name), "").await
            && info["error"]["err_code"] == STREAM_NOT_FOUND
        {
            return DriverError::Rejected(format!("{DAMAGED}stream {} not found", self.name));
        }
        error
    }

    async fn read(&self, key: &str) -> Result<Vec<String>, DriverError> {
        let inbox = self.client.new_inbox();
        let marker = format!("{MARKER_PREFIX}{inbox}");
        let messages = self.client.subscribe(inbox.clone()).await.map_err(unknown)?;
        if let Err(error) = self.publish(key, &marker).await {
            return Err(self.explain(error).await);
        }
        let consumer = json!({
            "stream_name": self.name,
            "config": {
                "deliver_subject": inbox,
                "filter_subject": format!("{}.{key}", self.name),
                "ack_policy": "none",
                "mem_storage": true,
                "num_replicas": 1,
            },
        });
        self.command(format!("$JS.API.CONSUMER.CREATE.{}", self.name), &consumer.to_string())
            .await?;
        let (mut messages, mut bodies) = (messages.enumerate(), Vec::new());
        while let Some((index, message)) = messages.next().await {
            // Delivery is at most once, and a message dropped on the way is not lost by the stream.
            if message.reply.as_deref().and_then(delivery_number) != Some(index + 1) {
                break;
            }
            match String::from_utf8_lossy(&message.payload) {
                body if body == marker => return Ok(bodies),
                body if body.starts_with(MARKER_PREFIX) => {}
                body => bodies.push(body.into_owned()),
            }
        }
        Err(unknown("the delivery was interrupted"))
    }
}

/// Extracts the consumer sequence from a reply subject. The long form adds a domain and an account.
fn delivery_number(reply: &str) -> Option<usize> {
    let tokens: Vec<&str> = reply.split('.').collect();
    tokens.get(if tokens.len() == 9 { 6 } else { 8 })?.parse().ok()
}
