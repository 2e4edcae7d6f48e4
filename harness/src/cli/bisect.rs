//! `deposed bisect`: finds the build with which a run's finding begins or ends.

use std::time::Duration;

use anyhow::anyhow;
use deposed_report::dashboard::text_table;

use super::replay::ReplayArgs;
use super::values::build_choice;
use super::{duration, note, out};
use crate::bisect::{Options, TestedBuild, bisect};
use crate::{Failure, Registry, exit};

/// Find the version or build of a store with which a run's finding begins or ends.
///
/// Repeats the run's plan on some of the builds, each as often as the measured hit rate requires.
/// The first or the last build must have the finding. Exits with 0 if the boundary was located,
/// or else 2.
///
///   deposed bisect latest 12.1 12.2 12.3 13.1 13.2
///   deposed bisect latest builds/* --finding crash -- --time 20s
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// A run's directory, id, or `latest`
    run: String,
    /// Packaged versions, directories with builds, or images, oldest first
    #[arg(value_name = "BUILD", required = true, value_delimiter = ',')]
    builds: Vec<String>,
    /// The probability with which the result must be right
    #[arg(long, value_name = "PERCENT", default_value = "95", value_parser = probability)]
    confidence: f64,
    /// The time after which no further trial starts
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = duration)]
    budget: Duration,
    #[command(flatten)]
    replay: ReplayArgs,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    if args.builds.len() < 2 {
        return Err(Failure::usage(anyhow!("pass two or more builds, oldest first")));
    }
    let builds: Result<_, _> = args.builds.iter().map(|word| build_choice(word)).collect();
    let builds = builds.map_err(|error| Failure::usage(anyhow!(error)))?;
    args.replay.with_run(&args.run, registry, |dir, run_args, _, interrupt| {
        let (finding, confidence) = (args.replay.finding.clone(), args.confidence);
        let options = Options { builds, finding, confidence, budget: args.budget, run_args };
        let progress = |tested: &TestedBuild| note(&row(tested).join(": "));
        let bisection = bisect(dir, &options, interrupt, &progress)?;
        let table = text_table(&Vec::from_iter(bisection.builds.iter().map(row)));
        out(&format!("{table}\n{}\n", bisection.summary))?;
        Ok(if bisection.boundary.is_some() { exit::VALID } else { exit::UNKNOWN })
    })
}

fn row(TestedBuild { build, rate, trials, skipped, .. }: &TestedBuild) -> Vec<String> {
    let result = match (skipped, trials.len() - rate.runs as usize) {
        (Some(reason), _) => format!("skipped: {reason}"),
        _ if trials.is_empty() => "not run".into(),
        (None, 0) => format!("found in {rate}"),
        (None, inconclusive) => format!("found in {rate}; {inconclusive} more inconclusive"),
    };
    vec![build.to_string(), result]
}

fn probability(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim_end_matches('%').parse().ok();
    (percent.filter(|percent| (50.0..100.0).contains(percent)).map(|percent: f64| percent / 100.0))
        .ok_or("expected a percentage of at least 50 and below 100")
}
