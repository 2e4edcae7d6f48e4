//! `deposed prune`: deletes old runs, and the builds and images that only they needed.

use std::io::IsTerminal;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use deposed_report::dashboard::text_table;
use indicatif::HumanBytes;

use super::{ResultsArgs, duration, note, out};
use crate::plan::values::size;
use crate::suite::prune::{self, Candidate, Stored};
use crate::suite::publish::write_dashboard;
use crate::{Failure, exit};

/// Delete old runs and cached builds, but keep the first and latest evidence of every finding.
///
/// The plan is shown first. Suites keep a summary of each deleted run, so the dashboard is unaffected.
/// A file named .keep pins the runs in and below its directory, and a run that holds a file of yours is kept.
///
///   deposed prune --older-than 30d --max-size 20G
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// Delete the runs, builds and images that are older or unused for longer than this, e.g. 30d
    #[arg(long, value_name = "AGE", value_parser = duration, required_unless_present = "max_size")]
    older_than: Option<Duration>,
    /// Delete the oldest until the results and the cache fit into this size, e.g. 20G
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_size: Option<u64>,
    /// Delete without asking
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let results = &args.results.results;
    let (mut candidates, usage) =
        prune::select(results, args.older_than.map(ago), args.max_size, &note);
    let row = |Candidate { stored, bytes, kept }: &Candidate| {
        let action = if kept.is_some() { "keep" } else { "delete" };
        [
            action,
            &HumanBytes(*bytes).to_string(),
            describe(stored),
            &stored.path().to_string_lossy(),
            kept.as_deref().unwrap_or_default(),
        ]
        .map(String::from)
        .to_vec()
    };
    let plan = text_table(&candidates.iter().map(row).collect::<Vec<_>>());
    candidates.retain(|candidate| candidate.kept.is_none());
    let freed = HumanBytes(candidates.iter().map(|candidate| candidate.bytes).sum());
    out(&format!(
        "{plan} to delete: {} ({freed}), leaving {} of results and {} of cached builds and images\n",
        candidates.len(),
        HumanBytes(usage.results),
        HumanBytes(usage.cache)
    ))?;
    if candidates.is_empty() {
        return Ok(exit::VALID);
    }
    if !args.yes && !confirmed() {
        note("nothing was deleted; pass --yes to delete without asking");
        return Ok(exit::VALID);
    }
    let errors: Vec<_> =
        candidates.iter().filter_map(|candidate| candidate.stored.delete().err()).collect();
    errors.iter().for_each(|error| note(&error.to_string()));
    out(&format!(" deleted: {}\n", candidates.len() - errors.len()))?;
    // The links to the deleted reports have to go.
    write_dashboard(results, &note)?;
    Ok(if errors.is_empty() { exit::VALID } else { exit::INFRASTRUCTURE })
}

fn confirmed() -> bool {
    let stdin = std::io::stdin();
    stdin.is_terminal() && {
        note("delete these? [y/N]");
        stdin
            .lines()
            .next()
            .and_then(Result::ok)
            .is_some_and(|answer| matches!(answer.trim(), "y" | "yes"))
    }
}

fn describe(stored: &Stored) -> &'static str {
    match stored {
        Stored::Run(run) => run.verdict.map_or("unchecked", |verdict| verdict.as_str()),
        Stored::Build(_) => "cached",
    }
}

fn ago(age: Duration) -> DateTime<Utc> {
    TimeDelta::from_std(age)
        .ok()
        .and_then(|age| Utc::now().checked_sub_signed(age))
        .unwrap_or_default()
}
