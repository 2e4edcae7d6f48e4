//! Integration tests of the store with real processes, TCP and signals.

mod cluster;
mod failover;
mod mistakes;
mod service;
