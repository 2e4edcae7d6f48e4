//! A fault-injection test harness for replicated stores.
//!
//! To test your own store from Rust, add it to a [`Registry`] and call [`main`], which provides the
//! whole command line. The [`prelude`] has all that this takes. `docs/library.md` goes from a custom
//! model to its report, and `examples/own_store.rs` is the complete program.
//!
//! | To add a | Write | Register it with |
//! |---|---|---|
//! | store | A `system.toml`, or a [`prelude::System`] | [`Registry::with_system_toml`], [`Registry::with_system`] |
//! | client | A [`prelude::Driver`], or a [`prelude::Endpoint`] | [`Registry::with_client`] |
//! | workload | A [`prelude::Definition`], or a [`prelude::Workload`] | [`Registry::with_workload`] |
//! | fault | A [`prelude::NodeFault`], or a [`prelude::Nemesis`] | [`Registry::with_nemesis`] |
//! | model | A [`prelude::Model`] | [`prelude::Linearizable::with_model`], which makes it a checker |
//! | checker | A [`prelude::Checker`] | The workload that returns it from [`prelude::Workload::checkers`] |
//!
//! To start a validation, a comparison or a suite without the command line, see [`campaign`].
//!
//! The clients of the bundled stores bring many dependencies. To do without them, turn the default
//! features off, and add back any of `etcd`, `mysql`, `nats`, `postgres`, `redis` and `zookeeper`.

#[doc(hidden)]
pub mod analysis;
pub mod campaign;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod cluster;
mod credentials;
#[doc(hidden)]
pub mod event;
#[doc(hidden)]
pub mod exit;
mod export;
mod failure;
#[doc(hidden)]
pub mod interpreter;
#[doc(hidden)]
pub mod interrupt;
mod lookup;
mod panic;
#[doc(hidden)]
pub mod plan;
pub mod prelude;
#[cfg(test)]
mod records;
#[doc(hidden)]
pub mod redact;
mod registry;
#[doc(hidden)]
pub mod run_dir;
#[doc(hidden)]
pub mod runner;
mod shrink;
#[cfg(test)]
#[path = "../core/tests/simulator/mod.rs"]
mod simulator;
mod suite;
mod validate;

pub use failure::Failure;
pub use registry::Registry;
#[doc(inline)]
pub use {
    cli::campaigns, cli::main, interrupt::Interrupt, plan::Design, plan::values::GuaranteeArgs,
};
// Hidden items serve the tests, the benchmarks and unusual extensions. They may change in any release.
#[doc(hidden)]
pub use {
    async_trait::async_trait, deposed_analysis as assessment, deposed_checkers as checkers,
    deposed_core as core, deposed_core::plan::Plan, deposed_history as history, deposed_lab as lab,
    deposed_nemeses as nemeses, deposed_report as report, deposed_workloads as workloads, rand,
    registry::RegisteredSystem, serde_json,
};

/// The version and commit of this build, such as `0.1.0 (d8a487712c3e)`, which every plan records.
/// `build.rs` finds the commit.
const VERSION: &str = env!("DEPOSED_VERSION");
