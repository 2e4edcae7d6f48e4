//! `deposed suite`: runs, lists and merges suites, and rebuilds their dashboard.

mod execute;
mod executor;
mod progress;
mod publish;
mod select;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::anyhow;
use deposed_report::dashboard::text_table;

use self::execute::ExecuteArgs;
pub(super) use self::execute::listen;
pub(super) use self::executor::ExecutorArgs;
use self::publish::PublishArgs;
use self::select::SelectArgs;
use super::runs::Format;
use super::{ResultsArgs, note, out};
use crate::run_dir::ensure_self_contained;
use crate::suite::dir::{SUITES_DIR, SuiteDir};
use crate::suite::file::SuiteFile;
use crate::suite::manifest::{Manifest, slug};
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
        /// Output format
        #[arg(long, value_enum, default_value_t, requires = "suite")]
        output: Format,
    },
    /// Combine the results of `run --shard`, and update the dashboard
    Merge {
        /// Directories that contain the shards' results, at any depth
        #[arg(required = true, value_name = "DIR")]
        dirs: Vec<PathBuf>,
        /// The suite to mark as failed if no shard has left results [default: the only one so far]
        #[arg(long, value_name = "NAME")]
        suite: Option<String>,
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
        Command::List { suite: Some(suite), select, output } => {
            select.list(SuiteFile::find(suite)?, *output, registry)
        }
        Command::List { suite: None, .. } => {
            let row = |(name, _)| SuiteFile::find(name).map(|file| vec![file.name, file.about]);
            let rows: Result<Vec<_>, _> = deposed_workloads::SUITES.into_iter().map(row).collect();
            out(&text_table(&rows?)).map(|()| exit::VALID)
        }
        Command::Merge { dirs, suite, publish } => merge(dirs, suite.as_deref(), publish),
        Command::Dashboard(results) => dashboard(results),
        Command::Worker { dir, cell, settings } => execute::work(dir, *cell, settings),
    }
}

fn merge(dirs: &[PathBuf], suite: Option<&str>, publish: &PublishArgs) -> Result<u8, Failure> {
    let results = &publish.results.results;
    let mut shards: Vec<_> = dirs.iter().flat_map(|dir| SuiteDir::all(dir, &note)).collect();
    shards.retain(|dir| dir.manifest.shard.is_some());
    if let Some(failure) = shards.iter().find_map(|dir| ensure_self_contained(&dir.path).err()) {
        return Err(publish.alert("suite merge", failure));
    }
    let (unplanned, shards): (Vec<_>, Vec<_>) =
        shards.into_iter().partition(|dir| dir.manifest.cells.is_empty());
    let problem = unplanned.iter().chain(&shards).find_map(|dir| dir.night().problem);
    let failure = match SuiteDir::merge(results, &shards) {
        Ok(merged) => return Ok(publish.publish(&merged, problem)),
        Err(failure) if !shards.is_empty() => return Err(publish.alert("suite merge", failure)),
        Err(failure) => problem.map_or(failure, |problem| Failure::usage(anyhow!(problem))),
    };
    let executions = if unplanned.is_empty() {
        SuiteDir::all(&results.join(SUITES_DIR), &note)
    } else {
        unplanned
    };
    let mut names = BTreeSet::from_iter(executions.into_iter().map(|dir| dir.manifest.name));
    Err(match suite.map(slug).or(names.pop_first().filter(|_| names.is_empty())) {
        Some(name) => publish.record_failure(Manifest::new(&name), failure),
        None => publish.alert("suite merge", failure),
    })
}

fn dashboard(ResultsArgs { results }: &ResultsArgs) -> Result<u8, Failure> {
    let empty =
        || anyhow!("no suite has run in {}: try `deposed suite run smoke`", results.display());
    let path =
        write_dashboard(results, &note)?.ok_or_else(empty).map_err(Failure::nothing_selected)?;
    out(&format!("{}\n", path.display())).map(|()| exit::VALID)
}
