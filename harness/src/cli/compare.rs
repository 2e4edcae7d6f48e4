//! `deposed compare`: runs a comparison, and shows its page.

use std::path::Path;

use deposed_report::comparison::ComparisonReport;

use super::campaign::{exit_by_signal, on_terminal};
use super::{ResultsArgs, out};
use crate::campaign::{Comparison, Places};
use crate::{Failure, Registry, exit};

/// Play the same faults on several designs, and show what differs and at what price.
///
/// A design is a store in one version, of one size and with one set of options. The designs take turns until
/// their differences are clear or the budget is spent, and each is compared with the first.
///
///   deposed compare redis-sentinel --vary min-replicas-to-write=0,1
///   deposed compare etcd --against=--lab-nodes=5 --against zookeeper
///   deposed compare standby --protections
///
/// Designs are expected to break, so the exit code is 0 whatever they do, or 2 if one has no run.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[command(mut_arg("system", |arg| arg.required(true).default_value(None)))]
#[command(mut_arg("upgrade_to", |arg| arg.hide(true)))]
#[command(mut_arg("lab_nodes", |arg| arg.help("Nodes in each lab [default: the system's or 3]")))]
pub(super) struct Args {
    #[command(flatten)]
    comparison: Comparison,
    /// Only print what would be installed, written, deleted and injected
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    #[command(flatten)]
    results: ResultsArgs,
    #[command(flatten)]
    places: Places,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let Args { comparison, results, places, .. } = args;
    let campaigns = &on_terminal(registry, &results.results, places);
    if args.dry_run {
        let pool = campaigns.choose_equal_pool(comparison.design.lab_nodes, None)?;
        return out(&comparison.dry_run(campaigns, &pool)?).map(|()| exit::VALID);
    }
    let (dir, report) = comparison.run(campaigns)?;
    show(&dir, &report)?;
    Ok(match exit_by_signal(campaigns) {
        Some(code) => code,
        None if report.interrupted.is_some() => exit::INFRASTRUCTURE,
        None if !report.comparison.untested_designs().is_empty() => exit::UNKNOWN,
        None => exit::VALID,
    })
}

pub(super) fn show(dir: &Path, report: &ComparisonReport) -> Result<(), Failure> {
    out(&format!("\n{} page      {}\n", report.terminal(), dir.join("comparison.html").display()))
}
