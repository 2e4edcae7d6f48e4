//! Suites: many runs with expectations, executed unattended. See `docs/nightly.md` and `docs/suites.md`.
//!
//! A suite file expands into cells, which are written to a manifest before anything starts. The
//! execution is a [campaign](crate::campaign), in which the status of a cell is a pure function of the manifest and
//! of the cell's trials.

mod builds;
mod execute;
mod expectation;
pub(crate) mod file;
mod keys;
pub(crate) mod manifest;
mod matrix;
pub(crate) mod night;
mod progress;
pub(crate) mod prune;
pub(crate) mod publish;
pub(crate) mod publisher;
pub(crate) mod record;
mod rotation;
mod strategy;
mod webhook;
