//! The connection to a node's agent over SSH, on libssh2, or else through a command of the user's.
//!
//! An [`SshRemote`] has one session with one channel, on which the agent runs. A thread relays between
//! that channel and the socket of an [`AgentRemote`](deposed_core::AgentRemote).
//!
//! The design avoids the weak spots of libssh2: a session is used by one thread at a time, has no
//! keepalive, and its channels are dropped only after the socket has been shut down.

mod bootstrap;
mod command;
mod connection;
mod error;
mod host_key;
mod host_pattern;
mod login;
mod remote;
mod transport;

pub use host_key::Fingerprint;
pub use remote::SshRemote;
pub(super) use remote::responds;
