//! End-to-end tests of the binary with real labs, stores and faults.
//!
//! They need root on a Debian machine and fail without it. At most two run at a time, because more
//! would distort each other's timing.
//!
//! No test may depend on the speed of the machine. If a fault must have happened, use a scenario or
//! `Sandbox::one_turn_each`: a run with `--time` ends whether or not its faults have had their turns.
//! If some work must have been done, use `until_writes`. A time limit should cost time only on failure.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]

mod bug_search;
mod clusters;
mod documentation;
mod errors;
mod faults;
mod findings;
mod histories;
mod images;
mod interruptions;
mod lab;
mod library;
mod machines;
mod onboarding;
mod processes;
mod recording;
mod sandbox;
mod scenarios;
mod schemas;
mod sharing;
mod shrinking;
mod stores;
mod suites;
mod trust;
mod upgrades;
mod waiting;
