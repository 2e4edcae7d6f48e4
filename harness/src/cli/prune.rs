//! `deposed prune`: deletes old runs.

use std::io::IsTerminal;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use deposed_report::dashboard::text_table;
use indicatif::HumanBytes;

use super::{ResultsArgs, duration, note, out};
use crate::suite::prune::{self, Candidate, StoredRun};
use crate::suite::publish::write_dashboard;
use crate::{Failure, exit};

/// Delete old runs, but keep the first and latest evidence of every finding.
///
/// The plan is shown first. Suites keep a summary of each deleted run, so the dashboard is unaffected.
/// A file named .keep pins the runs in and below its directory.
///
///   deposed prune --older-than 30d --max-size 20G
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// Delete runs older than this, e.g. 30d
    #[arg(long, value_name = "AGE", value_parser = duration, required_unless_present = "max_size")]
    older_than: Option<Duration>,
    /// Delete the oldest runs until the rest fit into this size, e.g. 20G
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
    let (mut candidates, remaining) =
        prune::select(results, args.older_than.map(ago), args.max_size, &note);
    let row = |Candidate { run, bytes, kept }: &Candidate| {
        let action = if kept.is_some() { "keep" } else { "delete" };
        [
            action,
            &HumanBytes(*bytes).to_string(),
            verdict(run),
            &run.path.to_string_lossy(),
            kept.unwrap_or_default(),
        ]
        .map(String::from)
        .to_vec()
    };
    let plan = text_table(&candidates.iter().map(row).collect::<Vec<_>>());
    candidates.retain(|candidate| candidate.kept.is_none());
    let freed = HumanBytes(candidates.iter().map(|candidate| candidate.bytes).sum());
    out(&format!(
        "{plan} runs to delete: {} ({freed}), leaving {}\n",
        candidates.len(),
        HumanBytes(remaining)
    ))?;
    if candidates.is_empty() {
        return Ok(exit::VALID);
    }
    if !args.yes && !confirmed() {
        note("nothing was deleted; pass --yes to delete without asking");
        return Ok(exit::VALID);
    }
    let errors: Vec<_> =
        candidates.iter().filter_map(|candidate| candidate.run.delete().err()).collect();
    errors.iter().for_each(|error| note(&error.to_string()));
    out(&format!(" deleted: {}\n", candidates.len() - errors.len()))?;
    // Links to the deleted reports become links to the attempts' logs.
    write_dashboard(results, &note)?;
    Ok(if errors.is_empty() { exit::VALID } else { exit::INFRASTRUCTURE })
}

fn confirmed() -> bool {
    let stdin = std::io::stdin();
    stdin.is_terminal() && {
        note("delete these runs? [y/N]");
        stdin
            .lines()
            .next()
            .and_then(Result::ok)
            .is_some_and(|answer| matches!(answer.trim(), "y" | "yes"))
    }
}

fn verdict(run: &StoredRun) -> &'static str {
    run.verdict.map_or("unchecked", |verdict| verdict.as_str())
}

fn ago(age: Duration) -> DateTime<Utc> {
    TimeDelta::from_std(age)
        .ok()
        .and_then(|age| Utc::now().checked_sub_signed(age))
        .unwrap_or_default()
}

/// Parses a size in bytes. The unit is required, because a bare `20` is more likely gigabytes.
pub(super) fn size(text: &str) -> Result<u64, &'static str> {
    let text = text.to_uppercase();
    let text = text.trim_end_matches('B').trim_end_matches('I');
    let parse = |(unit, power): (char, i32)| {
        Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * 1024f64.powi(power))
    };
    let bytes = "KMGT".chars().zip(1..).find_map(parse).filter(|bytes| *bytes >= 0.0);
    bytes.map(|bytes| bytes as u64).ok_or("expected a size such as 500M or 20G")
}
