//! Commands and file transfers over SSH, on libssh2.
//!
//! An [`SshRemote`] has a small pool of threads, each with its own session and one long-running
//! `/bin/sh`. Commands are framed over that shell, so each costs one round trip, and a broken
//! connection can never be mistaken for an exit status.
//!
//! The design avoids the weak spots of libssh2: a session is used by one thread at a time, has no
//! keepalive, and its channels are dropped only after the socket has been shut down.

mod channel;
mod connection;
mod error;
mod host_key;
mod host_pattern;
mod login;
mod pool;
mod remote;
mod shell;
mod transfer;
mod transport;

pub use host_key::Fingerprint;
pub use remote::SshRemote;
pub(super) use transport::responds;
