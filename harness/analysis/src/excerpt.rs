//! Lines from the nodes' logs that are kept with the results.

use serde::{Deserialize, Serialize};

/// The reason for showing lines of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "because", rename_all = "kebab-case")]
pub enum ExcerptReason {
    /// The lines were written around the time of the first witness.
    Near,
    /// The lines match a crash pattern.
    Crash {
        /// The pattern.
        pattern: String,
    },
}

/// A few lines of a node's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExcerpt {
    /// The node's name.
    pub node: String,
    /// The file, relative to the run directory.
    pub file: String,
    /// The reason for showing the lines.
    pub interest: ExcerptReason,
    /// The lines, in order.
    pub lines: Vec<LogLine>,
    /// The number of further lines that were left out.
    #[serde(default)]
    pub omitted: u64,
}

/// A line of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// The line number, from 1.
    pub number: u64,
    /// The line's timestamp by the node's clock, in nanoseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wall_ns: Option<i64>,
    /// The content.
    pub text: String,
}
