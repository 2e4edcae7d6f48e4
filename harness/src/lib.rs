//! A fault-injection test harness for replicated stores.
//!
//! Data flows one way. Flags, a suite or Rust code build a [`Plan`]; [`plan::resolve`] validates
//! it; [`runner::run`] executes it and writes a [run directory](run_dir); [`analysis::analyze`]
//! reads only that directory; and the [`report`] crate renders the result.
//!
//! # Extending the command line
//!
//! To test your own store from Rust, add it to a [`Registry`] and call [`main`], which provides the
//! whole command line. `examples/own_store.rs` is a complete program. This crate re-exports
//! everything that it needs.
//!
//! | To add a | Implement | Register it with |
//! |---|---|---|
//! | store | A `system.toml`, or [`core::System`] | [`Registry::with_system_toml`], [`Registry::with_system`] |
//! | client | [`workloads::client::driver::Driver`], or [`core::Endpoint`] | [`Registry::with_client`] |
//! | workload | [`core::Workload`] | [`Registry::with_workload`] |
//! | fault | [`nemeses::NodeFault`], or [`core::Nemesis`] | [`Registry::with_nemesis`] |
//! | checker | [`checkers::Checker`] | The workload that returns it from [`core::Workload::checkers`] |
//!
//! The clients of the bundled stores bring many dependencies. To do without them, turn the default
//! features off, and add back any of `etcd`, `mysql`, `nats`, `postgres`, `redis` and `zookeeper`.
//!
//! # Running a test from Rust
//!
//! This program does what `deposed run etcd --faults partition` does. It needs root, and the
//! packages of [`runner::lab_requirements`].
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

pub mod analysis;
mod child;
pub mod cli;
pub mod cluster;
mod compose;
mod credentials;
pub mod event;
pub mod exit;
mod export;
mod failure;
pub mod interpreter;
pub mod interrupt;
mod lookup;
mod panic;
pub mod plan;
#[cfg(test)]
mod records;
pub mod redact;
mod registry;
mod replay;
pub mod run_dir;
pub mod runner;
mod shrink;
#[cfg(test)]
#[path = "../core/tests/simulator/mod.rs"]
mod simulator;
mod suite;
mod validate;

pub use async_trait::async_trait;
pub use cli::main;
pub use deposed_analysis as assessment;
pub use deposed_checkers as checkers;
pub use deposed_core as core;
pub use deposed_core::plan::Plan;
pub use deposed_history as history;
pub use deposed_lab as lab;
pub use deposed_nemeses as nemeses;
pub use deposed_report as report;
pub use deposed_workloads as workloads;
pub use failure::Failure;
pub use registry::{RegisteredSystem, Registry};
pub use {rand, serde_json};

/// The version and commit of this build, such as `0.1.0 (d8a487712c3e)`, which every plan records.
/// `build.rs` finds the commit.
const VERSION: &str = env!("DEPOSED_VERSION");
