//! The command line: the only place that reads argv, prints and decides the exit code.

mod check;
mod client;
mod compare;
mod doctor;
mod doctor_system;
mod export;
mod heal;
mod hosts;
mod lab;
mod list;
mod logs;
mod new;
mod output;
mod plan_args;
mod prune;
mod repeat;
mod run;
mod run_log;
mod screen;
mod shrink;
mod signals;
mod sudo;
mod suite;
mod validate;
mod values;

use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use output::with_progress;
pub(crate) use output::{note, out};
use values::{ResultsArgs, duration};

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
    Shrink(shrink::Args),
    Export(export::Args),
    Logs(logs::Args),
    List(list::Args),
    New(new::Args),
    Doctor(doctor::Args),
    Suite(suite::Args),
    Prune(prune::Args),
    Lab(lab::Args),
    Heal(heal::Args),
    /// Print the JSON Schema of system.toml, with which editors complete and check such files.
    ///
    /// Save it, and begin the TOML file with a line such as `#:schema ./system.schema.json`.
    Schema,
    #[command(hide = true)]
    Client(client::Args),
    #[command(hide = true)]
    Trials(validate::worker::Args),
}

/// Runs the `deposed` command line with the given components.
///
/// Call this first in `main`, before any thread or async runtime starts: labs and on-node clients
/// execute the same binary again, and a run changes the process's network namespace.
pub fn main(registry: Registry) -> ExitCode {
    // In a helper process of a lab, this does not return.
    deposed_lab::run_helper_if_requested();
    // Uploaded to a node under this name, the binary is the daemon of the bundled store.
    let mut args = std::env::args_os();
    if args.next().is_some_and(|name| Path::new(&name).ends_with("standbyd")) {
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
    let _owner = sudo::UserOwned::volume();
    let done = match cli.command {
        Command::Run(args) => run::main(&args, &registry),
        Command::Validate(args) => validate::main(&args, &registry),
        Command::Compare(args) => compare::main(&args, &registry),
        Command::Trials(args) => validate::worker::main(&args, &registry),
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

/// The definition of the command line, for tests of the documentation.
pub fn command() -> clap::Command {
    use clap::CommandFactory;
    Cli::command()
}
