//! Suites: many runs with expectations, executed unattended. See `docs/nightly.md`.
//!
//! A suite file expands into cells, which are written to a manifest before anything starts. Workers,
//! in local threads or Slurm jobs, make attempts at the cells. There is no other state: the status
//! of a cell is a pure function of the manifest and of the attempts found on disk.

pub(crate) mod attempt;
pub(crate) mod builds;
pub(crate) mod dir;
pub(crate) mod expectation;
pub(crate) mod file;
pub(crate) mod holds;
pub(crate) mod manifest;
pub(crate) mod prune;
pub(crate) mod publish;
pub(crate) mod reduction;
pub(crate) mod rotation;
pub(crate) mod slurm;
pub(crate) mod webhook;
pub(crate) mod worker;
