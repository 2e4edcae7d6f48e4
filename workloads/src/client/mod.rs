//! Store clients: the built-in ones, bundled programs, and external programs that speak the stdio protocol.
//!
//! To add a built-in client, match on [`ClientOperation`] in a [`deposed_core::Client`], describe it with
//! a [`ClientKind`] and list that in [`KINDS`]. The operations are documented in
//! `harness/docs/client-protocol.md`.

#![cfg_attr(not(feature = "drivers"), allow(dead_code, reason = "drivers share these helpers"))]

pub mod driver;
#[cfg(feature = "etcd")]
mod etcd;
mod exercise;
mod marker;
#[cfg(feature = "nats")]
mod nats;
mod operation;
mod programs;
#[cfg(feature = "redis")]
mod redis;
mod service;
mod shapes;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod sql;
mod standby;
mod stdio;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis"))]
mod tls;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use deposed_core::ClientKind;

pub use exercise::{Mismatch, exercise};
pub use marker::Marker;
pub use operation::{ClientOperation, MicroOp, STREAM_PARTITIONS, StreamStep};
pub(crate) use operation::{LOG_PREFIX, VOLUME};
pub(crate) use programs::{BundledProgram, PROGRAMS};
pub(crate) use service::ThroughService;
pub use stdio::{ClientSource, ClientSpec, OnNodes, marker_prefix, program_leaders, serve_client};
pub(crate) use stdio::{PRIMARIES, READY, own_timeout};

/// The names of the clients that a build may lack, each with the cargo feature that adds it.
pub(crate) const FEATURES: [(&str, &str); 8] = [
    ("etcd", "etcd"),
    ("mysql", "mysql"),
    ("nats", "nats"),
    ("postgres", "postgres"),
    ("redis", "redis"),
    ("redis-cluster", "redis"),
    ("redis-sentinel", "redis"),
    ("zookeeper", "zookeeper"),
];

/// The built-in clients of this build.
pub static KINDS: &[ClientKind] = &[
    #[cfg(feature = "etcd")]
    etcd::KIND,
    #[cfg(feature = "mysql")]
    sql::mysql::KIND,
    #[cfg(feature = "nats")]
    nats::KIND,
    #[cfg(feature = "postgres")]
    sql::postgres::KIND,
    #[cfg(feature = "redis")]
    redis::single::KIND,
    #[cfg(feature = "redis")]
    redis::cluster::KIND,
    #[cfg(feature = "redis")]
    redis::sentinel::KIND,
    standby::KIND,
    #[cfg(feature = "zookeeper")]
    zookeeper::KIND,
];
