//! `deposed runs` and `deposed runs prune`: list and delete stored runs.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::anyhow;
use chrono::{DateTime, TimeDelta, Utc};
use deposed_report::dashboard::text_table;
use indicatif::HumanBytes;

use super::{ResultsArgs, duration, note, out};
use crate::suite::dir::SUITES_DIR;
use crate::suite::prune::{self, Candidate, StoredRun};
use crate::suite::publish::write_dashboard;
use crate::{Failure, exit};

/// The output format of a listing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    #[default]
    Text,
    Json,
}

/// List stored runs, newest first, or delete old ones.
///
///   deposed runs --verdict invalid --since 7d
///   deposed runs --suite nightly --anomaly stale-read --output json
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment, args_conflicts_with_subcommands = true)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Only runs of this system
    #[arg(long, value_name = "NAME")]
    system: Option<String>,
    /// Only runs of this workload
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,
    /// Only runs of this suite
    #[arg(long, value_name = "NAME")]
    suite: Option<String>,
    /// Only runs with this verdict
    #[arg(long, value_parser = ["valid", "invalid", "unknown", "unchecked"])]
    verdict: Option<String>,
    /// Only runs that found this anomaly, given by its name or id, even if it was permitted
    #[arg(long, value_name = "NAME")]
    anomaly: Option<String>,
    /// Only runs newer than this, e.g. 12h or 7d
    #[arg(long, value_name = "AGE", value_parser = duration)]
    since: Option<Duration>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    results: ResultsArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Prune(PruneArgs),
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    match &args.command {
        None => list(args),
        Some(Command::Prune(args)) => prune(args),
    }
}

fn list(args: &Args) -> Result<u8, Failure> {
    let results = &args.results.results;
    let root = args
        .suite
        .as_ref()
        .map_or_else(|| results.clone(), |suite| results.join(SUITES_DIR).join(suite));
    let is = |wanted: &Option<String>, actual: &str| {
        wanted.as_ref().is_none_or(|wanted| wanted == actual)
    };
    let matching = StoredRun::all(&root).into_iter().rev().filter(|run| {
        is(&args.system, &run.subject.system)
            && is(&args.workload, &run.subject.workload)
            && is(&args.verdict, verdict(run))
            && args
                .anomaly
                .as_ref()
                .is_none_or(|name| run.findings.iter().any(|found| found.signature.matches(name)))
            && args.since.is_none_or(|age| run.created >= ago(age))
    });
    let runs: Vec<_> = matching.collect();
    // A name that some run has is right, even if it comes from a checker that the user added.
    let is_id = |name: &str| name.chars().all(|c| c.is_ascii_hexdigit());
    if let Some(name) = args.anomaly.as_deref().filter(|name| runs.is_empty() && !is_id(name)) {
        deposed_core::check_anomaly_name(name)
            .map_err(|error| Failure::nothing_selected(anyhow!("--anomaly: {error}")))?;
    }
    if args.output == Format::Json {
        return print_json(&runs);
    }
    if runs.is_empty() {
        return Err(Failure::nothing_selected(anyhow!(
            "no matching runs below {}",
            root.display()
        )));
    }
    let mut rows = vec![
        ["id", "started (UTC)", "verdict", "system", "workload", "faults", "violations"]
            .map(String::from)
            .to_vec(),
    ];
    rows.extend(runs.iter().map(|run| {
        let started = run.created.format("%Y-%m-%d %H:%M").to_string();
        let system =
            format!("{} {}", run.subject.system, run.version.as_deref().unwrap_or_default());
        [
            &*run.id,
            &started,
            verdict(run),
            &system,
            &shortened_list(&run.subject.workload),
            &shortened_list(&run.faults),
            &violations(run),
        ]
        .map(String::from)
        .to_vec()
    }));
    out(&text_table(&rows)).map(|()| exit::VALID)
}

/// Delete old runs, but keep the first and latest evidence of every finding.
///
/// The plan is shown first. Suites keep a summary of each deleted run, so trends are unaffected.
/// A file named .keep pins the runs in and below its directory.
///
///   deposed runs prune --older-than 30d --max-size 20G
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
struct PruneArgs {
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

fn prune(args: &PruneArgs) -> Result<u8, Failure> {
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

pub(super) fn print_json(value: &impl serde::Serialize) -> Result<u8, Failure> {
    out(&(serde_json::to_string_pretty(value).map_err(Failure::bug)? + "\n")).map(|()| exit::VALID)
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

/// Shortens a list with commas. A walk has dozens of faults, which would make every row that wide.
fn shortened_list(list: &str) -> String {
    const ITEMS_MAX: usize = 3;
    let items = Vec::from_iter(list.split(','));
    if items.len() <= ITEMS_MAX {
        return list.into();
    }
    format!("{} and {} more", items[0], items.len() - 1)
}

/// Lists the names of the anomalies that broke a guarantee in a run.
fn violations(run: &StoredRun) -> String {
    let violations = run.findings.iter().filter(|found| found.is_violation());
    let mut names = Vec::from_iter(violations.map(|found| found.signature.anomaly.as_str()));
    names.dedup();
    names.join(" ")
}
