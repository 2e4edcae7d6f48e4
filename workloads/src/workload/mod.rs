//! The bundled workloads, which `harness/docs/workloads.md` describes for users.

mod bank;
mod collections;
mod definition;
mod failover_log;
mod fenced_register;
mod former_holders;
mod lease_expiry;
mod lock;
mod overwrite;
mod per_thread;
mod read_back;
mod register;
mod stream;
mod transactions;
mod watch;

use deposed_core::Workload;

/// The parts from which the bundled workloads are built, for use in others.
pub mod helpers {
    pub use super::definition::*;
    pub use super::per_thread::{PerThread, Script};
    pub use super::read_back::{Expected, ReadBack, track_key, with_read_back};
}

/// Returns every bundled workload.
pub fn workloads() -> Vec<Box<dyn Workload>> {
    let all = [
        register::REGISTER,
        overwrite::OVERWRITE,
        failover_log::FAILOVER_LOG,
        failover_log::LEASE_READS,
        fenced_register::FENCED_REGISTER,
        fenced_register::EXTERNAL_CALLS,
        lock::LOCK,
        lease_expiry::LEASE_EXPIRY,
        transactions::LIST_APPEND,
        transactions::RW_REGISTER,
        transactions::PREDICATES,
        transactions::REPLICA_READS,
        bank::BANK,
        collections::SET,
        collections::QUEUE,
        collections::COUNTER,
        watch::WATCH,
        stream::STREAM,
        stream::STREAM_TXN,
    ];
    all.into_iter().map(|workload| Box::new(workload) as _).collect()
}

/// Finds a bundled workload by name.
pub fn workload(name: &str) -> Option<Box<dyn Workload>> {
    workloads().into_iter().find(|workload| workload.name() == name)
}
