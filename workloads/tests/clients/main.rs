//! Tests of the clients and workloads, against real client programs and a real etcd.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod etcd;
#[allow(dead_code, reason = "other tests use more of it")]
#[path = "../local_remote/mod.rs"]
mod local_remote;
#[path = "../../../harness/core/tests/simulator/mod.rs"]
mod simulator;
mod stdio;
mod support;
mod system;
mod workloads;
mod wrong_replies;
