//! End-to-end tests of the binary with real labs, stores and faults.
//!
//! They need root on a Debian machine and fail without it. Several run at a time, since they mostly
//! wait: see `.cargo/config.toml`.
//!
//! No test may depend on luck or on the speed of the machine:
//!
//! - If some work must have been done, wait for it with `until_writes` or a scenario, never with
//!   `--time`. A time limit should cost time only on failure.
//! - If a defect must show, use a store whose behaviour the test controls, such as the `toy`.
//! - A race in a third party's store belongs in `workloads/suites/track-record.toml`, and a random
//!   search in `.ci/soak`.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]

mod bug_search;
mod checkpoints;
mod claims;
mod clocks;
mod clusters;
mod comparisons;
mod containers;
mod documentation;
mod errors;
mod faults;
mod fencing;
mod findings;
mod histories;
mod images;
mod instruments;
mod interruptions;
mod lab;
mod library;
mod machine_state;
mod machines;
mod onboarding;
mod processes;
mod protocols;
mod recording;
mod rehearsals;
mod sandbox;
mod scenarios;
mod schemas;
mod scope;
mod sharing;
mod shrinking;
mod stores;
mod suites;
mod toml_examples;
mod toy;
mod trust;
mod upgrades;
mod waiting;
