//! The command line: the only place that reads argv, prints and decides the exit code.

mod campaign;
mod check;
mod client;
mod compare;
mod doctor;
mod doctor_system;
mod export;
mod heal;
mod lab;
mod list;
mod logs;
mod new;
mod output;
mod prune;
mod run;
mod run_log;
mod screen;
mod shrink;
mod signals;
mod sudo;
mod suite;
mod task;
mod validate;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use output::with_progress;
pub(crate) use output::{note, out};

use crate::campaign::{Campaigns, child};
use crate::plan::values::duration;
use crate::run_dir::{RESULTS, RESULTS_VARIABLE, UserOwned};
use crate::{Failure, Registry, VERSION, exit};

/// Injects faults into a replicated store, records what its clients see, and checks that
/// history against the store's guarantees.
///
/// A first run, on a temporary cluster on this machine:
///
///   deposed run etcd --time 30s --faults partition,kill,pause
///
/// A search for the store's bugs, which ends with a scorecard:
///
///   deposed validate etcd
///
/// Exit codes: 0 valid, 1 invalid, 2 unknown, 3 the lab or a node failed, 4 no such name or run,
/// 64 usage or configuration, 70 a bug in deposed, 130 or 143 interrupted.
#[derive(Debug, Parser)]
#[command(name = "deposed", version = VERSION, max_term_width = 100, verbatim_doc_comment)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Run(Box<run::Args>),
    Validate(Box<validate::Args>),
    Compare(Box<compare::Args>),
    Check(check::Args),
    Shrink(Box<shrink::Args>),
    Export(export::Args),
    Logs(logs::Args),
    List(list::Args),
    New(new::Args),
    Doctor(Box<doctor::Args>),
    Suite(Box<suite::Args>),
    Prune(prune::Args),
    Lab(lab::Args),
    Heal(heal::Args),
    /// Print the JSON Schema of system.toml, with which editors complete and check such files.
    ///
    /// Save it, and begin the TOML file with a line such as `#:schema ./system.schema.json`.
    Schema,
    #[command(hide = true)]
    Client(client::Args),
    #[command(hide = true, name = child::COMMAND)]
    Task(task::Args),
}

/// The location of run directories.
#[derive(Debug, Clone, clap::Args)]
struct ResultsArgs {
    /// Where runs are stored
    #[arg(long, value_name = "DIR", default_value = RESULTS, env = RESULTS_VARIABLE)]
    results: PathBuf,
}

/// Runs the `deposed` command line with the given components.
///
/// Call this first in `main`, before any thread or async runtime starts: labs and on-node clients
/// execute the same binary again, and a run changes the process's network namespace.
pub fn main(registry: Registry) -> ExitCode {
    // In a helper process of a lab, this does not return.
    deposed_lab::run_helper_if_requested();
    if is_standby() {
        return deposed_standby::main(std::env::args_os());
    }
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // `--help` and `--version` come here too, and are not errors.
            let code = if error.use_stderr() { exit::USAGE } else { exit::VALID };
            let _ = error.print();
            return code.into();
        }
    };
    let _owner = UserOwned::volume();
    let done = match cli.command {
        Command::Run(args) => run::main(&args, &registry),
        Command::Validate(args) => validate::main(&args, &registry),
        Command::Compare(args) => compare::main(&args, &registry),
        Command::Task(args) => task::main(&args, &registry),
        Command::Check(args) => check::main(&args, &registry),
        Command::Shrink(args) => shrink::main(&args, &registry),
        Command::Export(args) => export::main(&args, &registry),
        Command::Logs(args) => logs::main(&args),
        Command::List(args) => list::main(&args, &registry),
        Command::New(args) => new::main(&args),
        Command::Doctor(args) => doctor::main(&args, &registry),
        Command::Suite(args) => suite::main(&args, &registry),
        Command::Prune(args) => prune::main(&args),
        Command::Lab(args) => lab::main(args, &registry),
        Command::Heal(args) => heal::main(&args),
        Command::Schema => out(&deposed_workloads::system_schema()).map(|()| exit::VALID),
        Command::Client(args) => client::main(&args, &registry),
    };
    done.unwrap_or_else(|failure| {
        note(&failure.to_string());
        failure.code()
    })
    .into()
}

/// Returns the context in which a program with a command line of its own starts [campaigns](crate::campaign).
///
/// Call this first in `main`. Trials, labs and on-node clients execute the same binary again, with `campaign-task` or
/// `client` as the first argument, and in those processes it does not return.
pub fn campaigns(registry: Registry) -> Campaigns {
    deposed_lab::run_helper_if_requested();
    let is_child =
        std::env::args_os().nth(1).is_some_and(|word| word == child::COMMAND || word == "client");
    if is_child || is_standby() {
        let code = main(registry);
        std::process::exit(
            (0..=u8::MAX).find(|&number| code == number.into()).map_or(1, i32::from),
        );
    }
    Campaigns::new(registry)
}

/// Uploaded to a node under this name, the binary is the daemon of the bundled store.
fn is_standby() -> bool {
    std::env::args_os().next().is_some_and(|name| Path::new(&name).ends_with("standbyd"))
}

/// The definition of the command line, for tests of the documentation.
pub fn command() -> clap::Command {
    use clap::CommandFactory;
    Cli::command()
}
