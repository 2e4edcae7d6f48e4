//! Command-line options: the store's topology, protections and deliberate mistakes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::Clock;

/// The mechanism that replaces a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Failover {
    /// The observer replaces a leader that is silent for a lease term. The leader never times out.
    Timeout,
    /// The observer replaces a leader whose lease has expired. The leader stops a margin earlier.
    Lease,
    /// A majority of nodes elects the leader, as in Raft.
    Quorum,
}

/// The mechanism that keeps a deposed leader from writing to the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Fencing {
    /// No fencing.
    None,
    /// The volume refuses a token lower than the highest it has seen.
    Token,
    /// The observer revokes the old leader's access before promoting another node.
    Revoke,
    /// The observer powers the old leader off before promoting another node.
    PowerOff,
}

/// The external service's handling of retried requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum External {
    /// Every request is performed.
    Plain,
    /// A request id is performed once.
    Idempotent,
}

/// The nodes that serve reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Reads {
    /// The leader, after confirming its leadership.
    Leader,
    /// Any node with a read lease, during which the leader commits nothing without it.
    FollowerLease,
    /// Any node, from its local state.
    Any,
}

/// A leader's reaction to learning that its token is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OnStale {
    /// Step down, drop undelivered writes, abort requests in flight and disconnect clients.
    Disconnect,
    /// Carry on until the new leader makes contact, and even then keep connections and undelivered
    /// writes.
    Silent,
}

/// The point at which a write is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Acks {
    /// Once the leader has it, before replication or delivery to the volume.
    Local,
    /// Once a majority has it, or the volume has accepted it.
    Durable,
}

/// A deliberate bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mistake {
    /// Tokens are counted in memory, and restart after a crash.
    TokensRestart,
    /// A new grant reuses the previous token.
    SharedToken,
    /// The volume compares with the last token it was shown, not with the highest.
    LastToken,
    /// A write checks the lease before its work, but not after.
    CheckBeforePause,
    /// A lease is counted from the reply that renewed it, not from the request.
    RenewFromReply,
}

/// A role of a store process. One process may have several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Replicates the log and serves clients.
    Node,
    /// Promotes leaders.
    Observer,
    /// Serves the shared volume.
    Volume,
    /// Serves the external service.
    External,
}

/// A node's name and address: `n1=10.0.0.1:7400`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's name.
    pub name: String,
    /// The node's listen address.
    pub addr: SocketAddr,
}

/// The error for a text that is not a [`Peer`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not NAME=ADDRESS:PORT")]
pub struct ParsePeerError(String);

impl FromStr for Peer {
    type Err = ParsePeerError;

    fn from_str(text: &str) -> Result<Self, ParsePeerError> {
        let malformed = || ParsePeerError(text.to_owned());
        let (name, addr) = text.split_once('=').ok_or_else(malformed)?;
        let addr = addr.parse().map_err(|_| malformed())?;
        Ok(Self { name: name.to_owned(), addr })
    }
}

/// The configuration of one store process.
#[derive(Debug, Clone, Parser)]
#[command(name = "standbyd", about = "A replicated store with switchable protections")]
pub struct Config {
    /// This node's name
    #[arg(long)]
    pub name: String,
    /// Address to listen on
    #[arg(long)]
    pub listen: SocketAddr,
    /// Data directory
    #[arg(long)]
    pub data: PathBuf,
    /// Roles of this process, separated by commas
    #[arg(long, value_delimiter = ',', required = true)]
    pub role: Vec<Role>,
    /// Every store node, NAME=ADDRESS:PORT, separated by commas
    #[arg(long, value_delimiter = ',', required = true)]
    pub nodes: Vec<Peer>,
    /// Address of the observer
    #[arg(long)]
    pub observer: SocketAddr,
    /// Address of the volume
    #[arg(long)]
    pub volume: SocketAddr,
    /// Address of the external service
    #[arg(long)]
    pub external_at: SocketAddr,
    /// Program that powers off the node that its argument names
    #[arg(long, required_if_eq("fencing", "power-off"))]
    pub power_switch: Option<PathBuf>,

    /// Mechanism that replaces a leader
    #[arg(long, default_value = "quorum")]
    pub failover: Failover,
    /// Mechanism that keeps a deposed leader from writing to the volume
    #[arg(long, default_value = "token")]
    pub fencing: Fencing,
    /// Handling of retried requests by the external service
    #[arg(long, default_value = "idempotent")]
    pub external: External,
    /// Nodes that serve reads
    #[arg(long, default_value = "leader")]
    pub reads: Reads,
    /// Reaction of a leader to learning that its token is stale
    #[arg(long, default_value = "disconnect")]
    pub on_stale: OnStale,
    /// Point at which a write is acknowledged
    #[arg(long, default_value = "durable")]
    pub acks: Acks,
    /// Lease term and leader timeout, in milliseconds
    #[arg(long, default_value_t = 2000)]
    pub term_ms: u64,
    /// Safety margin that a holder leaves at the end of its lease, in milliseconds
    #[arg(long, default_value_t = 500)]
    pub margin_ms: u64,
    /// Clock that measures leases
    #[arg(long, default_value = "boottime")]
    pub clock: Clock,
    /// Delay of a volume write before the last lease check, in milliseconds
    #[arg(long, default_value_t = 2)]
    pub work_ms: u64,
    /// Delay of a volume write or external call after the last lease check, in milliseconds
    #[arg(long, default_value_t = 0)]
    pub queue_ms: u64,
    /// Deliberate bugs to enable, separated by commas
    #[arg(long, value_delimiter = ',')]
    pub mistake: Vec<Mistake>,
}

impl Config {
    /// Returns whether a mistake is enabled.
    pub fn has(&self, mistake: Mistake) -> bool {
        self.mistake.contains(&mistake)
    }

    /// Whether this process has a role.
    pub fn is(&self, role: Role) -> bool {
        self.role.contains(&role)
    }

    /// Length of a lease.
    pub const fn term(&self) -> Duration {
        Duration::from_millis(self.term_ms)
    }

    /// Returns the safety margin at the end of a lease.
    pub const fn margin(&self) -> Duration {
        Duration::from_millis(self.margin_ms)
    }

    /// Returns the interval between a leader's heartbeats.
    pub fn heartbeat(&self) -> Duration {
        self.term() / 10
    }

    /// Returns the deliberate delay of renewal replies, which exposes [`Mistake::RenewFromReply`].
    pub fn renewal_delay(&self) -> Duration {
        self.term() / 5
    }

    /// Returns the pause between renewals. One pause plus two reply delays is well under a term, so
    /// the lease does not lapse.
    pub fn renewal_pause(&self) -> Duration {
        self.term() / 5
    }

    /// Returns the size of a majority.
    pub fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    /// The nodes besides this one.
    pub fn others(&self) -> impl Iterator<Item = &Peer> {
        self.nodes.iter().filter(|peer| peer.name != self.name)
    }

    /// Returns the address of each node.
    pub(crate) fn addrs(&self) -> BTreeMap<String, SocketAddr> {
        self.nodes.iter().map(|peer| (peer.name.clone(), peer.addr)).collect()
    }
}
