//! Derives a verdict from a run directory, with no access to the cluster or to any other file.

mod check;
mod logs;
mod offline;
pub(crate) mod online;

pub use check::{load_history, run_checkers};
pub use logs::Selection;
pub use offline::{Analyzed, analyze};
