//! `deposed logs`: prints the logs of all nodes and the events of a run on one clock.

use deposed_core::Span;
use deposed_report::{JournalSource, journal_lines};
use regex::Regex;

use super::output::{lines, stderr_events};
use super::{ResultsArgs, note, out};
use crate::analysis::{Analyzed, Selection};
use crate::lookup::find_run;
use crate::{Failure, exit};

/// Print the logs of all nodes, the faults, the changes of leader and the witness as one list.
///
/// Times are seconds since the start of the run. A ~ marks the time at which deposed saw a line or
/// an event that has no usable timestamp. Without --all, --from or --to, the list covers the first
/// finding, or the whole run if there is none.
///
///   deposed logs latest
///   deposed logs latest --all --node n2 --grep 'elect|term'
///   deposed logs latest --from 12.5 --to 20 --repeats
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// The run: its directory, its id, `latest`, or the id of a finding
    #[arg(default_value = "latest")]
    run: String,
    /// Cover the whole run, including setup
    #[arg(long, conflicts_with_all = ["from", "to"])]
    all: bool,
    /// Begin at this time. Setup has negative times
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    from: Option<i64>,
    /// End at this time
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    to: Option<i64>,
    /// Show only the logs of these nodes
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    node: Vec<String>,
    /// Show only the log lines that match this regular expression
    #[arg(long, value_name = "REGEX")]
    grep: Option<Regex>,
    /// Hide the log lines that match this regular expression
    #[arg(long, value_name = "REGEX")]
    exclude: Option<Regex>,
    /// Show every line, instead of folding those that differ only in their numbers
    #[arg(long)]
    repeats: bool,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let (dir, _) = find_run(&args.results.results, &args.run)?;
    let events = stderr_events();
    let run = Analyzed::load(&dir, &events)?;
    let names: Vec<&str> = run.plan.cluster.nodes.iter().map(|node| &*node.name).collect();
    if let Some(name) = args.node.iter().find(|name| !names.contains(&name.as_str())) {
        let error =
            anyhow::anyhow!("the run has no node `{name}`; available: {}", names.join(", "));
        return Err(Failure::usage(error));
    }
    let report = run.report();
    let focus = report.focus().filter(|_| !args.all && args.from.or(args.to).is_none());
    let asked = Span { from_ns: args.from.unwrap_or(i64::MIN), to_ns: args.to.unwrap_or(i64::MAX) };
    let filter = |text: &str| {
        args.grep.as_ref().is_none_or(|regex| regex.is_match(text))
            && args.exclude.as_ref().is_none_or(|regex| !regex.is_match(text))
    };
    let window = focus.unwrap_or(asked);
    let selection = Selection { window, filter: &filter, fold: !args.repeats, limit: usize::MAX };
    let wanted = |node: &str| args.node.is_empty() || args.node.iter().any(|name| name == node);
    let entries = report.journal(&run.excerpts(wanted, &selection, &events), window);
    out(&lines(journal_lines(&entries)))?;
    if !entries.iter().any(|entry| matches!(entry.source, JournalSource::Log(_))) {
        note("no log line was selected");
    }
    if let Some(Span { from_ns, to_ns }) = focus {
        let [from, to] = [from_ns, to_ns].map(|time| time as f64 / 1e9);
        note(&format!(
            "this is {from:.1} s to {to:.1} s, around the first finding; --all shows everything"
        ));
    }
    Ok(exit::VALID)
}

/// Parses seconds or a duration, either with a sign, into nanoseconds.
fn time(text: &str) -> Result<i64, &'static str> {
    let (sign, size) = text.strip_prefix('-').map_or((1e9, text), |size| (-1e9, size));
    let seconds =
        size.parse().ok().or_else(|| Some(humantime::parse_duration(size).ok()?.as_secs_f64()));
    seconds
        .map(|seconds: f64| (sign * seconds) as i64)
        .ok_or("expected seconds such as 12.5, or a time such as 2m10s")
}
