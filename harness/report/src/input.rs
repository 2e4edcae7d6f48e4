//! The inputs of a report: the plan, the history, the checkers' results and log excerpts.

use deposed_checkers::Analysis;
use deposed_core::plan::Plan;
use deposed_history::History;
use serde::{Deserialize, Serialize};

/// The name of the check that decides whether a run tested enough.
pub const COVERAGE: &str = "coverage";

/// A checked run.
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    /// The resolved plan.
    pub plan: &'a Plan,
    /// The way in which the run ended.
    pub ending: &'a Ending,
    /// The client operations, faults and leadership observations.
    pub history: &'a History,
    /// The result of each checker.
    pub checks: &'a [Check],
    /// Excerpts from the nodes' logs.
    pub logs: &'a [LogExcerpt],
    /// The result of `deposed shrink`, if it was run.
    pub shrink: Option<&'a ShrinkSummary>,
}

/// The way in which a run ended. A failed run cannot be `valid`, but its violations stand.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "kebab-case")]
pub enum Ending {
    /// The run completed its plan.
    #[default]
    Normal,
    /// The run was stopped early. Its faults were healed and its history was checked.
    Interrupted {
        /// The cause, such as `SIGINT`.
        by: String,
    },
    /// The lab, a node or a package failed. A retry may succeed.
    Infrastructure {
        /// The error.
        reason: String,
    },
    /// A client could not start, or violated the client protocol.
    Client {
        /// The node and the error.
        reason: String,
    },
    /// A bug in deposed.
    Bug {
        /// The error.
        reason: String,
    },
    /// No ending was recorded, for example because the controller was killed.
    #[serde(alias = "untold")]
    Unknown,
}

/// One checker's result and running time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Check {
    /// The result.
    pub analysis: Analysis,
    /// The running time in milliseconds.
    pub elapsed_ms: u64,
}

/// The fields of `shrink.json` that a report shows.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ShrinkSummary {
    /// The result in one sentence, with the measured reproduction rate.
    pub summary: String,
    /// The command that runs the minimal plan, if the finding recurred.
    pub command: Option<String>,
}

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
