//! The client for NATS JetStream. Each client stays on its own node.
//!
//! A log or set is a subject in one stream. A read publishes a marker and consumes the subject up to
//! it, so a replica that lags cannot make messages look lost. JetStream's API is called through plain
//! requests, which the driver never repeats.
//!
//! A partition is a subject too, and the offset of a record is its sequence number. Every consumer fetches all
//! partitions, and starts at the offsets that were last committed to a subject beside each. A poll may lag,
//! but those offsets must not, so they are read up to a marker.
//!
//! | Error | Outcome |
//! |---|---|
//! | any error while connecting or reading | fail |
//! | a read finds that the stream does not exist | fail, as `damaged` |
//! | a publish has no responders | fail |
//! | a publish times out, loses its connection or returns a JetStream error | **info** |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use async_nats::connection::State;
use async_nats::{Client, ConnectOptions, RequestError, RequestErrorKind};
use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use deposed_core::{
    ClientError, ClientKind, DAMAGED, Endpoint, EndpointConfig, Invocation, PrimaryReport,
    SettingError, StatusError, StatusQuery,
};
use deposed_history::Value;
use futures_util::StreamExt;
use serde_json::{Value as Json, json};

use super::driver::{
    Attempt, Connection, Driver, DriverEndpoint, DriverError, decode, query_status,
};
use super::operation::{ClientOperation, STREAM_PARTITIONS, StreamStep};

const MARKER_PREFIX: &str = "marker ";
const STREAM_NOT_FOUND: u32 = 10059;
const MESSAGE_NOT_FOUND: u32 = 10037;
/// The most messages that a poll fetches from one partition. Each takes a request.
const POLLED_MAX: usize = 16;

/// The client selected by `kind = "nats"`. Its stream must exist, with the subjects `STREAM.*`.
pub(super) const KIND: ClientKind = ClientKind {
    name: "nats",
    supports: &[
        "append",
        "read",
        "set-add",
        "set-read",
        "stream-send",
        "stream-poll",
        "stream-commit",
        "stream-read",
    ],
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
        Self::new(error.kind() == RequestErrorKind::NoResponders, error)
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
        Ok(Stream {
            client: client.map_err(unknown)?,
            name: self.stream.clone(),
            positions: BTreeMap::new(),
        })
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
impl StatusQuery for Nats {
    /// A server is ready when the metadata group and the stream, if it exists yet, have leaders.
    /// Reads need both, because they create a consumer.
    async fn ready(&self) -> Result<(), StatusError> {
        query_status(async {
            self.connect().await?.command("$JS.API.STREAM.NAMES".into(), "").await
        })
        .await?;
        let (_, info) = query_status(self.stream_info()).await?;
        if info["error"]["err_code"] == STREAM_NOT_FOUND || info["cluster"]["leader"].is_string() {
            return Ok(());
        }
        let reason = info["error"]["description"].as_str().unwrap_or("the stream has no leader");
        Err(StatusError::NotReady(reason.into()))
    }

    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
        let (name, info) = query_status(self.stream_info()).await?;
        Ok(PrimaryReport::own(info["cluster"]["leader"] == name, None))
    }
}

struct Stream {
    client: Client,
    name: String,
    /// The next offset to fetch from each partition that has been polled.
    positions: BTreeMap<String, u64>,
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
            ClientOperation::Append { key, id } => {
                attempt.mutate(self.publish(key, id)).await.map(|_| Value::Nil)
            }
            ClientOperation::ReadLog { key } => {
                let messages = attempt.query(self.read(key)).await?;
                Ok(json!({ "values": Vec::from_iter(messages.iter().map(|(_, body)| body)) })
                    .into())
            }
            ClientOperation::SetAdd(n) => {
                attempt.mutate(self.publish("set", &n.to_string())).await.map(|_| Value::Nil)
            }
            ClientOperation::SetRead => Ok(Value::List(
                attempt
                    .query(self.read("set"))
                    .await?
                    .iter()
                    .map(|(_, body)| decode(body))
                    .collect(),
            )),
            ClientOperation::StreamSend { partition, value } => {
                let offset = attempt.mutate(self.publish(partition, &value.to_string())).await?;
                Ok(json!([["send", partition, [offset, value]]]).into())
            }
            ClientOperation::StreamRead { partition } => {
                let messages = attempt.query(self.read(partition)).await?;
                let records = messages.iter().map(|(offset, body)| json!([offset, decode(body)]));
                Ok(json!({ "values": Vec::from_iter(records) }).into())
            }
            ClientOperation::StreamPoll { stream } => attempt.query(self.poll(stream)).await,
            ClientOperation::StreamCommit(steps) => {
                for step in steps {
                    if let StreamStep::Commit { partition, last } = step {
                        let next = (last + 1).to_string();
                        attempt.mutate(self.publish(&committed(partition), &next)).await?;
                    }
                }
                Ok(Value::Nil)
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

    /// Returns the sequence number of the message.
    async fn publish(&self, key: &str, body: &str) -> Result<u64, DriverError> {
        let reply = self.request(format!("{}.{key}", self.name), body).await?;
        let sequence = reply["seq"].as_u64().filter(|_| reply.get("error").is_none());
        sequence.ok_or_else(|| unknown(&reply["error"]))
    }

    /// Returns the sequence number and the body of the message that a query selects, if there is one.
    async fn fetch(&self, query: Json) -> Result<Option<(u64, String)>, DriverError> {
        let subject = format!("$JS.API.STREAM.MSG.GET.{}", self.name);
        let reply = self.request(subject, &query.to_string()).await?;
        if reply["error"]["err_code"] == MESSAGE_NOT_FOUND {
            return Ok(None);
        }
        let sequence = reply["message"]["seq"].as_u64().ok_or_else(|| unknown(&reply["error"]))?;
        let encoded = reply["message"]["data"].as_str().unwrap_or_default();
        let body = BASE64_STANDARD.decode(encoded).map_err(unknown)?;
        Ok(Some((sequence, String::from_utf8_lossy(&body).into_owned())))
    }

    /// Fetches the next records of each partition. The positions move only if all requests succeed.
    async fn poll(&mut self, stream: &str) -> Result<Value, DriverError> {
        let mut positions = self.positions.clone();
        let mut polled = BTreeMap::<String, Vec<Json>>::new();
        let mut reassigned = Vec::new();
        for partition in (0..STREAM_PARTITIONS).map(|number| format!("{stream}-{number}")) {
            if !positions.contains_key(&partition) {
                // A fetch would be cheaper, but a leader that has been replaced answers it from its own replica.
                let last = self.read(&committed(&partition)).await?.pop();
                let start = last.map_or(Ok(1), |(_, body)| body.parse()).map_err(unknown)?;
                positions.insert(partition.clone(), start);
                reassigned.push(partition.clone());
            }
            for _ in 0..POLLED_MAX {
                let subject = format!("{}.{partition}", self.name);
                let query = json!({ "seq": positions[&partition], "next_by_subj": subject });
                let Some((offset, body)) = self.fetch(query).await? else { break };
                positions.insert(partition.clone(), offset + 1);
                if !body.starts_with(MARKER_PREFIX) {
                    polled
                        .entry(partition.clone())
                        .or_default()
                        .push(json!([offset, decode(body)]));
                }
            }
        }
        self.positions = positions;
        Ok(json!([["poll", polled, reassigned]]).into())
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

    /// Returns the sequence number and the body of each message.
    async fn read(&self, key: &str) -> Result<Vec<(u64, String)>, DriverError> {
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
        let mut messages = messages.enumerate();
        let mut bodies = Vec::new();
        while let Some((index, message)) = messages.next().await {
            // Delivery is at most once, and a message dropped on the way is not lost by the stream.
            let numbers = message.reply.as_deref().and_then(sequence_numbers);
            let Some((sequence, _)) = numbers.filter(|&(_, delivery)| delivery == index + 1) else {
                break;
            };
            match String::from_utf8_lossy(&message.payload) {
                body if body == marker => return Ok(bodies),
                body if body.starts_with(MARKER_PREFIX) => {}
                body => bodies.push((sequence, body.into_owned())),
            }
        }
        Err(unknown("the delivery was interrupted"))
    }
}

/// Returns the key under which the committed offsets of a partition are published.
fn committed(partition: &str) -> String {
    format!("{partition}-committed")
}

/// Extracts the sequence numbers in the stream and of the consumer from a reply subject. The long form adds a
/// domain and an account.
fn sequence_numbers(reply: &str) -> Option<(u64, usize)> {
    let tokens: Vec<&str> = reply.split('.').collect();
    let first = if tokens.len() == 9 { 5 } else { 7 };
    Some((tokens.get(first)?.parse().ok()?, tokens.get(first + 1)?.parse().ok()?))
}
