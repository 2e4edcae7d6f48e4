//! Executes a [`Test`](crate::plan::Test) on a cluster and writes its run directory.

mod audit_logs;
mod clients;
mod conformance;
mod deployment;
mod evidence;
mod first_start;
mod follower;
mod heal;
mod lab;
mod leaders;
mod lifecycle;
mod machines;
mod monitor;
mod replicas;
mod result;
mod shutdown;

pub use crate::plan::lab_requirements;
pub use conformance::{
    Conformance, ConformanceCheck, ConformanceScope, ConformanceStep, check_conformance,
    watch_client,
};
pub use deployment::connect;
pub use heal::{HealOptions, Healing, Healings, IfInUse, KeptStores, heal, preview_heal};
pub use lab::{share_builds, start_lab};
pub use lifecycle::{heal_advice, run};
pub use result::RunResult;
