//! Store clients: the built-in ones, and external programs that speak the stdio protocol.
//!
//! To add a built-in client, match on [`Operation`] in a [`deposed_core::Client`], describe it with
//! a [`ClientKind`] and list that in [`KINDS`]. The operations are documented in
//! `harness/docs/client-protocol.md`.

mod driver;
mod etcd;
mod exercise;
mod nats;
mod operation;
mod redis;
mod shapes;
mod sql;
mod standby;
mod stdio;
mod zookeeper;

use deposed_core::ClientKind;

pub use exercise::exercise;
pub(crate) use operation::{LOG_PREFIX, VOLUME};
pub use operation::{MicroOp, Operation};
pub use stdio::{ClientSource, ClientSpec, OnNodes, serve_client};

/// The built-in clients.
pub static KINDS: &[ClientKind] = &[
    etcd::KIND,
    sql::mysql::KIND,
    nats::KIND,
    sql::postgres::KIND,
    redis::KIND,
    standby::KIND,
    zookeeper::KIND,
];
