//! `deposed suite`: runs and lists suites, and rebuilds their dashboard.

use std::collections::BTreeSet;

use anyhow::anyhow;
use deposed_report::dashboard::text_table;

use super::campaign::{exit_by_signal, on_terminal};
use super::{ResultsArgs, heal, note, out};
use crate::campaign::{Campaigns, CellSelection, HostArgs, Notifications, Places, Suite};
use crate::cluster::Hosts;
use crate::suite::file::SuiteFile;
use crate::suite::manifest::{Cell, Manifest};
use crate::suite::publish::write_dashboard;
use crate::suite::publisher::Publisher;
use crate::{Failure, Registry, exit, runner};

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
        #[command(flatten)]
        suite: Box<Suite>,
        /// Only print what each cell would install, write, delete and inject
        #[arg(long, conflicts_with = "resume")]
        dry_run: bool,
        #[command(flatten)]
        places: Places,
        #[command(flatten)]
        results: ResultsArgs,
    },
    /// Validate a suite and show its cells, or list the bundled suites
    List {
        /// A suite file or a bundled suite
        #[arg(value_name = "FILE|NAME")]
        suite: Option<String>,
        #[command(flatten)]
        selection: CellSelection,
        #[command(flatten)]
        hosts: HostArgs,
    },
    /// Report the executions of a suite that died, and post the messages that did not arrive
    ///
    /// Each execution begins with this. Run it after a reboot, so as not to wait for the next.
    Report {
        /// A suite file, or the name of a suite
        #[arg(value_name = "FILE|NAME")]
        suite: String,
        #[command(flatten)]
        notifications: Notifications,
        #[command(flatten)]
        results: ResultsArgs,
    },
    /// Rebuild the dashboard of all suites from their run directories
    Dashboard(ResultsArgs),
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    match &args.command {
        Command::Run { suite, dry_run, places, results } => {
            let campaigns = &on_terminal(registry, &results.results, places);
            if *dry_run { print_dry_run(campaigns, suite) } else { run(campaigns, suite) }
        }
        Command::List { suite: Some(suite), selection, hosts } => {
            let places = &Places { hosts: hosts.clone(), ..Places::default() };
            list(&plan(&on_terminal(registry, "".as_ref(), places), suite, selection)?.0)
        }
        Command::List { suite: None, .. } => {
            let row = |(name, _)| SuiteFile::find(name).map(|file| vec![file.name, file.about]);
            let rows: Result<Vec<_>, _> = deposed_workloads::SUITES.into_iter().map(row).collect();
            out(&text_table(&rows?)).map(|()| exit::VALID)
        }
        Command::Report { suite, notifications, results } => {
            let campaigns = &on_terminal(registry, &results.results, &Places::default());
            let has_worked =
                Publisher { campaigns, notifications }.report(&SuiteFile::name_of(suite));
            Ok(if has_worked { exit::VALID } else { exit::INFRASTRUCTURE })
        }
        Command::Dashboard(results) => dashboard(results),
    }
}

fn run(campaigns: &Campaigns, suite: &Suite) -> Result<u8, Failure> {
    let report = suite.run(campaigns)?;
    let printed = out(&format!("\n{}", report.text));
    match (report.exit_code, exit_by_signal(campaigns)) {
        (code @ exit::INVALID, _) | (_, Some(code)) => Ok(code),
        (code, None) => printed.map(|()| code),
    }
}

fn plan(
    campaigns: &Campaigns,
    suite: &str,
    selection: &CellSelection,
) -> Result<(Vec<Cell>, Vec<Hosts>), Failure> {
    let file = SuiteFile::find(suite)?;
    let pool = file.pool(campaigns)?;
    let mut manifest = Manifest::default();
    file.plan(campaigns, &pool, selection, &mut manifest)?;
    Ok((manifest.cells, pool))
}

fn print_dry_run(campaigns: &Campaigns, suite: &Suite) -> Result<u8, Failure> {
    let (cells, pool) = plan(campaigns, &suite.suite, &suite.selection)?;
    for hosts in &pool {
        out(&format!(
            "The suite takes the hosts of {} only while nobody else claims them, or keeps a store there. Before each \
             cell it powers them on, and REMOVES the leftovers of every store that a run has left there. As the \
             hosts are now:\n",
            hosts.plan.origin
        ))?;
        heal::heal_and_show(&runner::healer(true), &hosts.nodes, None)?;
    }
    let mut shown = BTreeSet::new();
    for cell in &cells {
        let is_new = shown.insert(&cell.command);
        let text = if is_new {
            &cell.dry_run(campaigns, &pool)?
        } else {
            "As above, with another seed.\n"
        };
        out(&format!("== {}: deposed {}\n{text}\n", cell.name, cell.command))?;
    }
    Ok(exit::VALID)
}

fn list(cells: &[Cell]) -> Result<u8, Failure> {
    let mut rows = vec![["cell", "expected", "deposed"].map(String::from).to_vec()];
    rows.extend(
        cells.iter().map(|cell| vec![cell.name.clone(), cell.expected(), cell.command.clone()]),
    );
    let minutes = cells.iter().map(|cell| cell.estimate().as_secs()).sum::<u64>().div_ceil(60);
    let (table, count) = (text_table(&rows), cells.len());
    out(&format!("{table}\n {count} cells, about {minutes} min with one job\n"))
        .map(|()| exit::VALID)
}

fn dashboard(ResultsArgs { results }: &ResultsArgs) -> Result<u8, Failure> {
    let empty =
        || anyhow!("no suite has run in {}: try `deposed suite run smoke`", results.display());
    let path =
        write_dashboard(results, &note)?.ok_or_else(empty).map_err(Failure::nothing_selected)?;
    out(&format!("{}\n", path.display())).map(|()| exit::VALID)
}
