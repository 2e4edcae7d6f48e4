//! Store clients: the built-in ones, and external programs that speak the stdio protocol.
//!
//! To add a built-in client, match on [`Operation`] in a [`deposed_core::Client`], describe it with
//! a [`ClientKind`] and list that in [`KINDS`]. The operations are documented in
//! `harness/docs/client-protocol.md`.

mod etcd;
mod exercise;
mod operation;
mod redis;
mod shapes;
mod standby;
mod stdio;

use deposed_core::ClientKind;

pub use exercise::exercise;
pub use operation::{MicroOp, Operation};
pub use stdio::{ClientSource, ClientSpec, OnNodes, serve_client};

/// The built-in clients.
pub static KINDS: &[ClientKind] = &[etcd::KIND, redis::KIND, standby::KIND];
