//! `deposed export`: writes a bug report on one finding.

use std::path::PathBuf;

use deposed_core::visible;

use super::output::{lines, stderr_events};
use super::{ResultsArgs, out};
use crate::export::{Reproduction, Review, export};
use crate::{Failure, Registry, exit};

/// Write a bug report for the store's maintainers: an issue.md, and an archive that replays it.
///
/// The archive has the system's description and client, the test, the history and logs. Known keys,
/// secrets and local paths are removed, and the lines that may hold others are printed. Read both
/// files before you send them.
///
///   deposed export latest
///   deposed export latest --finding lost-acked-write
///   deposed export 87d2484e --out bug
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// The id of a finding, or a run's directory, id, or `latest`
    #[arg(value_name = "FINDING", default_value = "latest")]
    target: String,
    /// Which finding of the run, by its anomaly's name or its id [default: the run's first]
    #[arg(long, value_name = "NAME|ID")]
    finding: Option<String>,
    /// The directory for the two files [default: one below RESULTS/exports]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// A further secret to remove from both files, wherever it occurs. May be repeated
    #[arg(long, value_name = "SECRET", allow_hyphen_values = true)]
    redact: Vec<String>,
    /// Also pack the core dumps, the data directories and other binary evidence. Keys and secrets cannot be
    /// removed from those
    #[arg(long)]
    with_data: bool,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let results = &args.results.results;
    let reproduction = Reproduction::find(results, &args.target, args.finding.as_deref())?;
    let dir = args.out.clone().unwrap_or_else(|| results.join("exports").join(reproduction.name()));
    let exported =
        export(&reproduction, &dir, &args.redact, args.with_data, registry, &stderr_events())?;
    let mut summary = vec![
        format!("issue    {}", exported.issue.display()),
        format!("archive  {} ({} KiB)", exported.archive.display(), exported.bytes.div_ceil(1024)),
    ];
    if !exported.system_files.is_empty() {
        summary.push(format!("with     {}", exported.system_files.join(" ")));
    }
    if !exported.binary_evidence.is_empty() {
        summary.push("\nThis was left out, since it may hold keys that cannot be removed; --with-data packs it:".into());
        summary.extend(exported.binary_evidence.iter().map(|name| format!("  {name}")));
    }
    summary.extend(advice(&exported.review));
    out(&visible(&lines(summary)))?;
    Ok(exit::VALID)
}

/// Words what the user has to check before posting an export.
fn advice(review: &Review) -> Vec<String> {
    let mut advice = Vec::new();
    if !review.lines.is_empty() {
        advice.push("\nThese lines may hold a secret, which other files may repeat:".into());
        advice.extend(review.lines.iter().map(|line| format!("  {}: {}", line.place, line.text)));
    }
    if !review.binary_files.is_empty() {
        advice.push(
            "\nThese files are not text, and may hold keys and secrets that no search finds:"
                .into(),
        );
        advice.extend(review.binary_files.iter().map(|path| format!("  {path}")));
    }
    advice.push(
        "\nA password can look like any other word, so read both files before you post them.\n\
         To remove one everywhere, export again with --redact SECRET."
            .into(),
    );
    advice
}
