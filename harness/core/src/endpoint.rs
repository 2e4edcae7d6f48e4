//! Clients written in Rust that a `system.toml` selects with `client.kind`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_history::Op;
use serde::{Deserialize, Serialize};

use crate::{Client, ClientError, MemberNames, NodeClock, RecordsError, Thread};

/// The setting that, if it is `true`, leaves the retries and the failover of a client's driver on.
pub const RETRIES_SETTING: &str = "retries";

/// A client implementation that can be registered under a name.
#[derive(Debug, Clone, Copy)]
pub struct ClientKind {
    /// The value of `client.kind` that selects it.
    pub name: &'static str,
    /// The operations it implements.
    pub supports: &'static [&'static str],
    /// The keys it accepts in `client.settings`.
    pub settings: &'static [&'static str],
    /// The setting that confines all its writes, such as a key prefix or a table. A client without
    /// one can overwrite existing data, so attach mode requires `--allow-data-loss` for it.
    pub namespace: Option<&'static str>,
    /// Creates the endpoint of one node without connecting, or explains which setting is wrong.
    pub endpoint: fn(EndpointConfig) -> Result<Arc<dyn Endpoint>, SettingError>,
    /// The parser for the store's own audit logs, if it keeps any.
    pub records: Option<ReadRecords>,
}

/// A parser from a collected file's name, its contents and its node's clock to history events.
pub type ReadRecords = fn(&str, &str, &NodeClock) -> Result<Vec<Op>, RecordsError>;

/// A factory of clients for one node.
#[async_trait]
pub trait Endpoint: Send + Sync {
    /// Connects a new client for a logical process.
    ///
    /// # Errors
    /// As for [`ClientFactory::connect`](crate::ClientFactory::connect).
    async fn connect(&self, process: u32) -> Result<Box<dyn Client>, ClientError>;

    /// As [`ClientFactory::connect_isolated`](crate::ClientFactory::connect_isolated).
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    async fn connect_isolated(
        &self,
        process: u32,
        _thread: Thread,
    ) -> Result<Box<dyn Client>, ClientError> {
        self.connect(process).await
    }

    /// The status query behind `ready = { client = true }` and `primaries = { client = true }`.
    fn status_query(&self) -> Option<&dyn StatusQuery> {
        None
    }
}

/// Status queries against one node. Each should return within a second or two.
#[async_trait]
pub trait StatusQuery: Send + Sync {
    /// Succeeds if the node can serve clients.
    ///
    /// # Errors
    /// [`StatusError::NotReady`] with the reason why it cannot, or [`StatusError::Failed`] if it does
    /// not say.
    async fn ready(&self) -> Result<(), StatusError>;

    /// Asks the node for the primaries that it knows of. It is enough if each names itself.
    ///
    /// # Errors
    /// If the node does not answer, or has no role yet. It then counts as silent, not as a replica.
    async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError>;
}

/// The reason why a node did not pass a [`StatusQuery`]. The first two are normal during a start or a
/// fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StatusError {
    /// The query failed or timed out.
    #[error("{0}")]
    Failed(String),
    /// The node answered, but cannot serve clients, for example because it knows no leader.
    #[error("{0}")]
    NotReady(String),
    /// The status query itself cannot work. The text says why and how to fix it.
    #[error("{0}")]
    Broken(String),
}

impl StatusError {
    /// Builds [`StatusError::Failed`] from the error of a query.
    pub fn failed(error: impl Display) -> Self {
        Self::Failed(error.to_string())
    }
}

/// One node's statement that a node is a primary, as in `{"node":"n2","epoch":7,"group":"a"}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrimaryReport {
    /// The name or peer address of the primary. `None` is the node that was asked.
    pub node: Option<String>,
    /// The term, timeline or generation, if the store has a number that grows with each election.
    pub epoch: Option<u64>,
    /// The shard or replication group that it leads. `None` in a store that has only one.
    pub group: Option<String>,
}

impl PrimaryReport {
    /// Returns the answer of a node that knows only its own role, in a store without shards.
    pub fn own(is_primary: bool, epoch: Option<u64>) -> Vec<Self> {
        Vec::from_iter(is_primary.then(|| Self { epoch, ..Self::default() }))
    }
}

/// The configuration of an [`Endpoint`].
#[derive(Debug, Clone)]
pub struct EndpointConfig {
    /// The address to connect to.
    pub addr: SocketAddr,
    /// The rendered `client.settings`.
    pub settings: BTreeMap<String, String>,
    /// The time after which a client should give up on an operation. It is shorter than the
    /// runner's timeout, so that the client can still classify the failure.
    pub timeout: Duration,
    /// Set if `addr` leads to a Kubernetes Service, and so to any member.
    pub service: Option<ServiceRoute>,
}

/// The place of a client that goes through a Kubernetes Service.
#[derive(Debug, Clone)]
pub struct ServiceRoute {
    /// The name of the member on whose host the client stands.
    pub member: String,
    /// The address that leads to that member itself.
    pub member_addr: SocketAddr,
    /// The lookup for the name or address by which a server introduces itself.
    pub names: MemberNames,
}

impl EndpointConfig {
    /// Returns a setting, unless it is absent or empty.
    pub fn optional(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Parses a setting that must be present.
    ///
    /// # Errors
    /// If it is absent or empty, or does not parse.
    pub fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, SettingError> {
        let text = self
            .optional(name)
            .ok_or_else(|| SettingError(format!("needs the setting `{name}`")))?;
        text.parse()
            .map_err(|error: T::Err| SettingError(format!("setting `{name}` is `{text}`: {error}")))
    }

    /// Returns the words of a setting, which commas or spaces separate.
    pub fn words(&self, name: &str) -> Vec<String> {
        let words = self.optional(name).unwrap_or_default().split([',', ' ']);
        words.filter(|word| !word.is_empty()).map(String::from).collect()
    }

    /// Looks a setting up among `choices`, the first of which is the default.
    ///
    /// # Errors
    /// If it is set to another word.
    pub fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<T, SettingError> {
        let Some(text) = self.optional(name) else { return Ok(choices[0].1) };
        let chosen = choices.iter().find(|(word, _)| *word == text);
        chosen.map(|(_, value)| *value).ok_or_else(|| {
            let words = Vec::from_iter(choices.iter().map(|(word, _)| *word)).join(" or ");
            SettingError(format!("setting `{name}` is `{text}`, but must be {words}"))
        })
    }
}

/// A mistake in the `client.settings` of a system.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(pub String);

impl SettingError {
    /// Reports a setting that cannot be used, such as a file that cannot be read.
    pub fn unusable(name: &str, reason: impl Display) -> Self {
        Self(format!("setting `{name}`: {reason}"))
    }
}
