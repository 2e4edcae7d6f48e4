//! The client for etcd's v3 gRPC API.
//!
//! A client sends each request once, to its own node. Only session heartbeats move to other nodes.

mod client;
mod connection;
mod errors;
mod kv;
mod lock;
mod messages;
#[cfg(test)]
mod tests;
mod watch;

pub(super) use client::KIND;
