//! The campaigns that a user can ask for. Each field is also a flag of the campaign's command.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use deposed_analysis::FailOn;
use deposed_analysis::nightly::Night;
use deposed_core::FaultSpec;
use serde::{Deserialize, Serialize};

use crate::plan::Design;
use crate::plan::values::{duration, pair, parse};

/// A search for a store's bugs, as by `deposed validate`.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct Validation {
    /// The store.
    #[command(flatten)]
    pub design: Design,
    /// Total time, or `full` to go on until every crash point is done [default: 20m or more, as the
    /// store's pace demands; with --resume what it was]
    #[arg(long, value_name = "DURATION|full", value_parser = budget)]
    pub budget: Option<Budget>,
    /// Continue the latest validation of the same build and settings
    #[arg(long, conflicts_with = "run_dir")]
    pub resume: bool,
    /// The least impact of a finding that makes the exit code 1; all are reported
    #[arg(long, value_name = "safety|availability|any", default_value = "any")]
    pub fail_on: FailOn,
    /// Stop at the first such finding, without reducing it
    #[arg(long)]
    pub fail_fast: bool,
    /// Random seed for operations and faults [default: random]
    #[arg(long, hide_short_help = true)]
    pub seed: Option<u64>,
    /// Store the validation in exactly this new directory, instead of below --results
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    pub run_dir: Option<PathBuf>,
}

/// The time for a validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Budget {
    /// This much in all.
    Time(Duration),
    /// The usual time, and then as much as the table of crash points needs.
    Full,
}

fn budget(text: &str) -> Result<Budget, String> {
    match text {
        "full" => Ok(Budget::Full),
        _ => duration(text).map(Budget::Time).map_err(|error| format!("{error}, or `full`")),
    }
}

/// The same faults on several designs, as by `deposed compare`.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct Comparison {
    /// The first design.
    #[command(flatten)]
    pub design: Design,
    /// The other designs, and the experiments.
    #[command(flatten)]
    pub variations: Variations,
    /// The most time in all [default: 9m, or more if the first fault or the protections need it]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub budget: Option<Duration>,
    /// Continue the latest comparison of the same designs and experiments
    #[arg(long)]
    pub resume: bool,
    /// Random seed for operations and faults [default: random]
    #[arg(long, hide_short_help = true)]
    pub seed: Option<u64>,
    /// A new directory for the comparison, instead of one below the results directory.
    #[arg(skip)]
    pub run_dir: Option<PathBuf>,
}

/// The designs that a comparison derives from its first, and what they play.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct Variations {
    /// Make a design for each of these values of an option
    #[arg(long, value_name = "NAME=A,B", value_parser = pair::<'=', String>)]
    pub vary: Option<(String, String)>,
    /// Add the design that has these further flags, or another system with flags of its own
    ///
    /// Examples are '--store-version 3.5', '--lab-nodes 5' and 'zookeeper --set read=sync'.
    #[arg(long, value_name = "FLAGS", allow_hyphen_values = true, value_parser = design)]
    pub against: Vec<Design>,
    /// Switch off the description's protections one at a time, or only these
    #[arg(long, value_name = "NAME", num_args = 0.., value_delimiter = ',', require_equals = true)]
    #[arg(conflicts_with_all = ["vary", "against"])]
    pub protections: Option<Vec<String>>,
    /// Workloads, each in runs of its own [default: failover-log or the like, and those for what differs]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub workload: Vec<String>,
    /// Faults, each in runs of its own [default: partition, pause and kill of the leader]
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    pub faults: Vec<FaultSpec>,
}

fn design(flags: &str) -> Result<Design, String> {
    let words = shlex::split(flags).ok_or("a quote is not closed")?;
    parse("--against", &words).map_err(|error| error.to_string())
}

/// One execution of a suite, as by `deposed suite run`.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Suite {
    /// A suite file, or a bundled suite from `deposed suite list`
    #[arg(value_name = "FILE|NAME")]
    pub suite: String,
    /// The cells to run.
    #[command(flatten)]
    pub selection: CellSelection,
    /// Continue the suite's latest execution with the cells that it planned
    #[arg(long)]
    pub resume: bool,
    /// A name for what is tested, such as a commit; shown with the results and their findings
    #[arg(long, value_name = "TEXT", env = "DEPOSED_LABEL")]
    pub label: Option<String>,
    /// Stop after this time, and leave the remaining cells for the next execution [default: the suite's]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub budget: Option<Duration>,
    /// The least impact of a finding that fails a cell; all are reported and posted
    #[arg(long, value_name = "safety|availability|any", default_value = "any")]
    pub fail_on: FailOn,
    /// The receiver of the night's message.
    #[command(flatten)]
    pub notifications: Notifications,
}

/// The changes to a suite's file for one execution.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct CellSelection {
    /// Only cells with this word in their name, system or labels; `breaks` selects those that must find an anomaly, `holds` the others
    #[arg(long, value_name = "WORD", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Number of random seeds for the cells that do not set their own
    #[arg(long, value_name = "N")]
    pub seeds: Option<NonZeroU16>,
    /// File of findings that are reported but do not fail the suite [default: the suite's]
    #[arg(long, value_name = "FILE")]
    pub known_issues: Option<PathBuf>,
}

/// The way in which a night is made known.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct Notifications {
    /// Post every night that is not green, and all news, to this Slack-compatible webhook
    #[arg(long, value_name = "URL", env = "DEPOSED_WEBHOOK", hide_env_values = true)]
    pub webhook: Option<String>,
    /// The address at which the results directory is served, for links in messages [default: its path]
    #[arg(long, value_name = "URL", env = "DEPOSED_RESULTS_URL")]
    pub results_url: Option<String>,
}

/// The results of a suite's execution.
#[derive(Debug)]
pub struct SuiteReport {
    /// The status and the findings of each cell.
    pub night: Night,
    /// The same for a terminal, with the paths of the summary and the dashboard.
    pub text: String,
    /// The exit code of `deposed suite run`, which is 0 for a green night.
    pub exit_code: u8,
}
