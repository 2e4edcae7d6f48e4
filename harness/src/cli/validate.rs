//! `deposed validate`: runs a validation, and shows its scorecard.

use std::path::Path;

use deposed_checkers::Verdict;
use deposed_report::scorecard::Scorecard;

use super::campaign::{exit_by_signal, on_terminal};
use super::{ResultsArgs, out};
use crate::campaign::{Places, Validation};
use crate::{Failure, Registry, exit};

/// Search for a store's bugs, knowing nothing but its description.
///
/// Runs each workload alone, and then all at once through a baseline of faults that outlast the
/// store's timers, through a table of the store's crash points, through storms, and through walks
/// of faults in quick succession or overlapping.
/// Findings are repeated and reduced, and the result is a scorecard on one page.
///
///   deposed validate etcd
///   deposed validate etcd --store-version 3.4.16 --budget 1h
///   deposed validate mystore/system.toml --cluster cluster.toml --dry-run
///
/// Press Ctrl-C to stop early and get the scorecard so far; --resume continues from there.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[command(mut_arg("system", |arg| arg.required(true).default_value(None)))]
#[command(mut_arg("lab_nodes", |arg| arg.help("Nodes in each lab [default: the system's or 3, and also 5]")))]
pub(super) struct Args {
    #[command(flatten)]
    validation: Validation,
    /// Only print what would be installed, written, deleted and injected
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    #[command(flatten)]
    results: ResultsArgs,
    #[command(flatten)]
    places: Places,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let Args { validation, results, places, .. } = args;
    let campaigns = &on_terminal(registry, &results.results, places);
    if args.dry_run {
        let pool = campaigns.choose_equal_pool(validation.design.lab_nodes, None)?;
        return out(&validation.dry_run(campaigns, &pool)?).map(|()| exit::VALID);
    }
    let (dir, card) = validation.run(campaigns)?;
    show(&dir, &card)?;
    Ok(match (card.verdict_for(validation.fail_on), exit_by_signal(campaigns)) {
        (Verdict::Invalid, _) => exit::INVALID,
        (_, Some(code)) => code,
        _ if card.judgement.interrupted.is_some() => exit::INFRASTRUCTURE,
        (verdict, _) => exit::of(verdict),
    })
}

pub(super) fn show(dir: &Path, card: &Scorecard) -> Result<(), Failure> {
    out(&format!("\n{}\n scorecard  {}\n", card.terminal(), dir.join("scorecard.html").display()))
}
