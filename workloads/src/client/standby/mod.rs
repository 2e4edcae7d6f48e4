//! The client for the bundled `standby` store, and the parser for its audit logs.
//!
//! A client asks its own node first and follows redirects to the leader from there.

mod client;
mod records;
#[cfg(test)]
mod tests;

pub(crate) use client::KIND;
