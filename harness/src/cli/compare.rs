//! `deposed compare`: sets two scorecards side by side.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use deposed_report::scorecard::{SCORECARD_FILE, Scorecard, ScorecardComparison};

use super::{ResultsArgs, out};
use crate::run_dir::read_json;
use crate::{Failure, exit};

/// Compare the scorecards of two validations: their findings, and the cells that differ.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The baseline: a scorecard, or the directory of its validation
    a: PathBuf,
    /// The scorecard to compare with the baseline, in the same form
    b: PathBuf,
    /// Directory for comparison.html and comparison.md [default: RESULTS/comparisons/TIME-TIME]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let results = &args.results.results;
    let cards = [read_scorecard(results, &args.a)?, read_scorecard(results, &args.b)?];
    let comparison = ScorecardComparison(cards.each_ref());
    let times = cards.each_ref().map(|card| card.started.format("%Y-%m-%dT%H-%M-%SZ").to_string());
    let dir = args.out.clone().unwrap_or_else(|| results.join("comparisons").join(times.join("-")));
    for file in comparison.files() {
        fs::create_dir_all(&dir)
            .and_then(|()| fs::write(dir.join(&file.name), file.text))
            .with_context(|| format!("cannot write to {}; choose another --out", dir.display()))
            .map_err(Failure::usage)?;
    }
    let page = dir.join("comparison.html");
    out(&format!("{}\n report    {}\n", comparison.terminal(), page.display()))?;
    Ok(exit::VALID)
}

/// Reads the scorecard that `name` gives as a file or by its directory, here or below `results`.
fn read_scorecard(results: &Path, name: &Path) -> Result<Scorecard, Failure> {
    let path = if name.exists() { name.into() } else { results.join(name) };
    let file = if path.is_dir() { path.join(SCORECARD_FILE) } else { path.with_extension("json") };
    if !file.is_file() {
        return Err(Failure::nothing_selected(anyhow!(
            "{} has no scorecard: pass a result of `deposed validate`",
            name.display()
        )));
    }
    read_json(&file)
}
