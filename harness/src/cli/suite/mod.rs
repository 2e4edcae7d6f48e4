//! `deposed suite`: runs and lists suites, and rebuilds their dashboard.

mod execute;
mod executor;
mod progress;
mod publish;
mod select;

use std::path::PathBuf;

use anyhow::anyhow;
use deposed_report::dashboard::text_table;

use self::execute::ExecuteArgs;
pub(super) use self::execute::listen;
pub(super) use self::executor::ExecutorArgs;
use self::publish::PublishArgs;
use self::select::SelectArgs;
use super::{ResultsArgs, note, out};
use crate::suite::file::SuiteFile;
use crate::suite::publish::write_dashboard;
use crate::{Failure, Registry, exit};

/// Run a matrix of tests unattended, on this machine or on Slurm.
///
///   deposed suite list
///   deposed suite run smoke
///   deposed suite run protections --only lease
///   deposed suite run nightly.toml --jobs 4
///   deposed suite run nightly.toml --resume
///   deposed suite run nightly.toml --executor slurm
///
/// Afterwards, open results/dashboard.html.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run every cell, compare the results with the expectations, and update the dashboard
    Run {
        /// A suite file, or a bundled suite from `deposed suite list`
        #[arg(value_name = "FILE|NAME")]
        suite: String,
        #[command(flatten)]
        execute: ExecuteArgs,
    },
    /// Validate a suite and show its cells, or list the bundled suites
    List {
        /// A suite file or a bundled suite
        #[arg(value_name = "FILE|NAME")]
        suite: Option<String>,
        #[command(flatten)]
        select: SelectArgs,
    },
    /// Report the executions of a suite that died, and post the messages that did not arrive
    ///
    /// Each execution begins with this. Run it after a reboot, so as not to wait for the next.
    Report {
        /// A suite file, or the name of a suite
        #[arg(value_name = "FILE|NAME")]
        suite: String,
        /// First wait for the standard input to end, and do nothing if a line comes instead
        #[arg(long, hide = true)]
        deathwatch: bool,
        #[command(flatten)]
        publish: PublishArgs,
    },
    /// Rebuild the dashboard of all suites from their run directories
    Dashboard(ResultsArgs),
    /// Execute one cell as a Slurm task
    #[command(hide = true)]
    Worker { dir: PathBuf, cell: usize, settings: String },
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    match &args.command {
        Command::Run { suite, execute } => execute.run(suite, registry),
        Command::List { suite: Some(suite), select } => {
            select.list(SuiteFile::find(suite)?, registry)
        }
        Command::List { suite: None, .. } => {
            let row = |(name, _)| SuiteFile::find(name).map(|file| vec![file.name, file.about]);
            let rows: Result<Vec<_>, _> = deposed_workloads::SUITES.into_iter().map(row).collect();
            out(&text_table(&rows?)).map(|()| exit::VALID)
        }
        Command::Report { suite, deathwatch: true, publish } => {
            // The name is that of the results, which a file of the same name must not replace.
            let is_dismissed = std::io::stdin().lines().next().is_some();
            Ok(if is_dismissed || publish.report_death(suite) {
                exit::VALID
            } else {
                exit::INFRASTRUCTURE
            })
        }
        Command::Report { suite, publish, .. } => {
            let has_worked = publish.report(&SuiteFile::name_of(suite));
            Ok(if has_worked { exit::VALID } else { exit::INFRASTRUCTURE })
        }
        Command::Dashboard(results) => dashboard(results),
        Command::Worker { dir, cell, settings } => execute::work(dir, *cell, settings),
    }
}

fn dashboard(ResultsArgs { results }: &ResultsArgs) -> Result<u8, Failure> {
    let empty =
        || anyhow!("no suite has run in {}: try `deposed suite run smoke`", results.display());
    let path =
        write_dashboard(results, &note)?.ok_or_else(empty).map_err(Failure::nothing_selected)?;
    out(&format!("{}\n", path.display())).map(|()| exit::VALID)
}
