//! `deposed compare`: sets two runs or scorecards side by side.

use std::path::PathBuf;

use super::output::stderr_events;
use super::{ResultsArgs, out};
use crate::{Failure, analysis, exit};

/// Compare two runs or scorecards: settings, anomalies, lost writes, failover time and latency.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The baseline: a scorecard; or a run, a directory of runs with the same settings, or a comma-separated list of these
    a: String,
    /// The runs to compare with the baseline, in the same form
    b: String,
    /// Directory for comparison.html and comparison.md [default: RESULTS/comparisons/ID-ID]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let (table, page) = analysis::compare(
        &args.results.results,
        [&args.a, &args.b],
        args.out.as_deref(),
        &stderr_events(),
    )?;
    out(&format!("{table}\n report    {}\n", page.display()))?;
    Ok(exit::VALID)
}
