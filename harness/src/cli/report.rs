//! `deposed report`: renders a run's reports again from its stored results.

use super::output::{lines, stderr_events};
use super::{ResultsArgs, out};
use crate::analysis::Analyzed;
use crate::run_dir::RunDir;
use crate::{Failure, exit};

/// Rewrite a run's reports from its stored results, without checking again.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The run: its directory, its id, or `latest`
    #[arg(default_value = "latest")]
    run: String,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let dir = RunDir::find(&args.results.results, &args.run)?;
    let _lock = dir.lock()?;
    out(&lines(Analyzed::load(&dir, &stderr_events())?.write()?))?;
    Ok(exit::VALID)
}
