//! The bundled workloads, store clients and system descriptions.
//!
//! A store is described by a `system.toml` ([`load_source`]) and accessed through a [`client`],
//! which performs the operations of one of the [`workloads`]. No other crate knows about particular
//! stores.

pub mod client;
mod protocols;
#[cfg(test)]
#[path = "../../harness/core/tests/simulator/mod.rs"]
mod simulator;
mod suites;
mod system;
mod workload;

pub use client::serve_client;
pub use protocols::{PROTOCOLS, ProtocolTemplate};
pub use suites::SUITES;
pub use system::*;
pub use workload::{helpers, workload, workloads};

/// The source of `deposed_client.py`: the part of a client in Python that is the same for every store.
pub const PYTHON_CLIENT: &str = include_str!("../examples/deposed_client.py");
/// The source of `Deposed.java`, which is the same for a client in Java.
pub const JAVA_CLIENT: &str = include_str!("../examples/Deposed.java");

/// The bundled system that stands in for a store when a command needs one and none is named.
pub const REFERENCE_SYSTEM: &str = "etcd";
