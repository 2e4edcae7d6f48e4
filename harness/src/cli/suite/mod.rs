//! `deposed suite`, `deposed protections` and `deposed dashboard`.

mod execute;
mod progress;
pub(super) mod protections;
mod select;

use std::path::PathBuf;

use anyhow::anyhow;
use deposed_report::dashboard::text_table;

use self::execute::{ExecuteArgs, PublishArgs};
use self::select::SelectArgs;
use super::runs::Format;
use super::{ResultsArgs, note, out};
use crate::suite::dir::SuiteDir;
use crate::suite::file::SuiteFile;
use crate::suite::publish::Archive;
use crate::{Failure, Registry, exit};

/// Run a matrix of tests unattended, on this machine or on Slurm.
///
///     deposed suite list
///     deposed suite run smoke
///     deposed suite run nightly.toml --jobs 4
///     deposed suite run nightly.toml --resume
///     deposed suite run nightly.toml --executor slurm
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
        /// Output format
        #[arg(long, value_enum, default_value_t, requires = "suite")]
        output: Format,
    },
    /// Combine the results of `run --shard`, and update the dashboard
    Merge {
        /// Directories that contain the shards' results, at any depth
        #[arg(required = true, value_name = "DIR")]
        dirs: Vec<PathBuf>,
        #[command(flatten)]
        publish: PublishArgs,
    },
    /// Execute one cell as a Slurm task
    #[command(hide = true)]
    Worker { dir: PathBuf, cell: usize, settings: String },
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    match &args.command {
        Command::Run { suite, execute } => execute.run(SuiteFile::find(suite)?, registry),
        Command::List { suite: Some(suite), select, output } => {
            select.list(SuiteFile::find(suite)?, *output, registry)
        }
        Command::List { suite: None, .. } => {
            let row = |(name, _)| SuiteFile::find(name).map(|file| vec![file.name, file.about]);
            let rows: Result<Vec<_>, _> = deposed_workloads::SUITES.into_iter().map(row).collect();
            out(&text_table(&rows?)).map(|()| exit::VALID)
        }
        Command::Merge { dirs, publish } => {
            let mut shards: Vec<_> =
                dirs.iter().flat_map(|dir| SuiteDir::all(dir, &note)).collect();
            shards.retain(|dir| dir.manifest.shard.is_some());
            let merged = SuiteDir::merge(&publish.results.results, &shards)?;
            publish.publish(&merged).map(|()| merged.exit_code())
        }
        Command::Worker { dir, cell, settings } => execute::work(dir, *cell, settings),
    }
}

pub(super) fn dashboard(ResultsArgs { results }: &ResultsArgs) -> Result<u8, Failure> {
    let empty =
        || anyhow!("no suite has run in {}: try `deposed suite run smoke`", results.display());
    let path = Archive::load(results, &note)
        .write_dashboard()?
        .ok_or_else(empty)
        .map_err(Failure::nothing_selected)?;
    out(&format!("{}\n", path.display())).map(|()| exit::VALID)
}
