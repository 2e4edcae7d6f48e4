//! Executes a [`Test`](crate::plan::Test) on a cluster and writes its run directory.
//!
//! # Running a test from Rust
//!
//! This program does what `deposed run etcd --faults partition` does. It needs root, and the
//! packages of [`lab_requirements`].
//!
//! ```no_run
//! use deposed::event::Events;
//! use deposed::interrupt::Interrupt;
//! use deposed::plan::{self, Consent};
//! use deposed::run_dir::RunDir;
//! use deposed::runner;
//! use deposed::{Plan, Registry};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // The lab starts its helper processes by executing this program again.
//!     deposed::lab::run_helper_if_requested();
//!
//!     let mut plan = Plan::new("etcd", plan::random_seed());
//!     plan.cluster = plan::embedded_lab(3);
//!     plan.faults.faults = vec!["partition".parse()?];
//!     let test = plan::resolve(plan, &Registry::builtin(), Consent::default(), &mut |_| {})?;
//!     let dir = RunDir::create("results".as_ref(), &test.plan)?;
//!
//!     // Only threads that start after the lab can reach its nodes.
//!     let (nodes, _lab) = runner::start_lab(test.plan.cluster.nodes.len(), test.system.info())?;
//!     let events = Events::new(drop);
//!     let interrupt = Interrupt::new();
//!     let run = runner::run(&test, &nodes, &dir, &events, &interrupt);
//!     let result = tokio::runtime::Runtime::new()?.block_on(run);
//!     println!("{:?}: see {}", result.verdict, dir.file("report.html").display());
//!     Ok(())
//! }
//! ```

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
pub use heal::{HealOptions, Healing, Healings, IfInUse, heal};
pub(crate) use heal::{healer, preview_heal};
pub use lab::{share_builds, start_lab};
pub use lifecycle::{heal_advice, run};
pub use result::RunResult;
