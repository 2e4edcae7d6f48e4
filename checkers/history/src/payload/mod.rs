//! Typed views of the values that faults, monitors and lock workloads record.

pub(crate) mod crash_point;
pub mod disturbance;
pub(crate) mod fault;
pub(crate) mod fault_family;
pub mod fencing;
pub(crate) mod leaderless;
pub(crate) mod leadership;
pub(crate) mod monitor;
pub mod orchestrator;
pub(crate) mod replica;
pub(crate) mod stall;
pub(crate) mod upgrade;
