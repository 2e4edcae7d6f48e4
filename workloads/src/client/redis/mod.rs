//! The clients for the protocol of Redis: one server, Sentinel, and Cluster.
//!
//! They share their [operations], and differ in the [`Route`](operations::Route) by which a command finds its
//! server. A read always fails definitely. For a write:
//!
//! | Error | Outcome |
//! |---|---|
//! | failure to find the server or to connect | fail |
//! | a code with which Redis refuses a command, or one under `certain_errors` | fail |
//! | a timeout, a lost connection, an unexpected reply, any other code | **info** |

pub(super) mod cluster;
mod connection;
mod operations;
mod reader;
pub(super) mod sentinel;
pub(super) mod single;
#[cfg(test)]
mod tests;
