//! The result of one checker, as a run records it.

use deposed_checkers::Analysis;
use serde::{Deserialize, Serialize};

/// One checker's result and running time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Check {
    /// The result.
    pub analysis: Analysis,
    /// The running time in milliseconds.
    pub elapsed_ms: u64,
}
