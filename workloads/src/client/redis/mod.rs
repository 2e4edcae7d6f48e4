//! The client for Redis with Sentinel.
//!
//! A client asks its own node's Sentinel for the master, and the others only if that one does not
//! answer. It sends each command once.

mod client;
mod connection;
mod errors;
mod sentinel;
#[cfg(test)]
mod tests;

pub(super) use client::KIND;
