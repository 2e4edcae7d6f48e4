//! A child's side of a trial: it reports its course, stops when it should, and says how it ended.

use std::future::pending;
use std::path::Path;
use std::time::Duration;

use deposed_analysis::{Ending, FAIL_FAST};

use super::tally::Tally;
use super::task::RunTask;
use super::trial::Exit;
use crate::cluster::inventory::NodeSpec;
use crate::event::Events;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::Test;
use crate::run_dir::RunDir;
use crate::runner::{self, ConformanceScope, RunResult, check_conformance};
use crate::{Failure, exit};

/// A file that exists in the folder of a series once the store has served an operation in any of its trials.
const SERVED: &str = ".served";

/// Makes the run of a trial.
pub(crate) async fn run(
    task: &RunTask,
    test: &Test,
    nodes: &[NodeSpec],
    dir: &RunDir,
    events: Events,
    interrupt: &Interrupt,
) -> (RunResult, Exit) {
    let tally = Tally::new(dir.path());
    let events = tally.listener(events);
    let own_interrupt = Interrupt::new();
    let served = dir.path().with_file_name(SERVED);
    let is_in_doubt = || task.is_of_search && !served.exists();
    let never_served = |time| tally.never_served(time).filter(|_| is_in_doubt());
    let stop_unless_served = || {
        if is_in_doubt() && tally.counts().served > 0 {
            let _ = std::fs::write(&served, "");
        }
        if own_interrupt.by().is_none() && never_served(test.plan.limits.recovery_time()).is_some()
        {
            own_interrupt.raise("a store that serves nothing");
        }
    };
    let is_worth_finishing = || task.may_wind_up && tally.counts().finished_experiments > 0;
    let result = tokio::select! {
        never = tally.publish(stop_unless_served) => never,
        result = runner::run(test, nodes, dir, &events, &own_interrupt) => result,
        never = pass_on(interrupt, &own_interrupt, is_worth_finishing) => never,
    };
    let exit = match result.ending.clone() {
        // The signal that ends a trial may reach its lab first.
        _ if interrupt.by().is_some() => Exit::Stopped,
        _ if let Some(reason) = never_served(Duration::ZERO) => {
            Exit::NeverServed { reason: test.redactor.text(&reason) }
        }
        // A description may be written for one size of cluster without saying so.
        Ending::CrashedInSetup if task.is_resized => Exit::Unsupported {
            reason: format!("the store did not start on {} nodes", test.plan.cluster.nodes.len()),
        },
        Ending::Infrastructure { reason } if result.unsupported => Exit::Unsupported { reason },
        Ending::Infrastructure { reason } => Exit::Failed { code: exit::INFRASTRUCTURE, reason },
        Ending::Client { reason } => Exit::Failed { code: exit::UNKNOWN, reason },
        Ending::Bug { reason } => Exit::Failed { code: exit::BUG, reason },
        Ending::Interrupted { by } if by != FAIL_FAST => Exit::Stopped,
        _ => Exit::Done,
    };
    (result, exit)
}

/// Interrupts a run when its process is interrupted. One that is worth finishing is first given the time for its
/// final reads, without which its experiments would show nothing.
async fn pass_on<T>(
    process: &Interrupt,
    run: &Interrupt,
    is_worth_finishing: impl Fn() -> bool,
) -> T {
    process.unless(InterruptLevel::Stop, pending::<()>()).await;
    let by = process.by().unwrap_or_default();
    if is_worth_finishing() {
        run.wind_up(by);
    } else {
        run.raise(by);
    }
    process.unless(InterruptLevel::HealOnly, pending::<()>()).await;
    while run.raise(by) < InterruptLevel::HealOnly {}
    pending().await
}

/// Carries out the controls of a description's instruments, as the trial that would have the directory `dir`.
pub(crate) async fn controls(
    test: &Test,
    nodes: &[NodeSpec],
    dir: &Path,
    events: Events,
    interrupt: &Interrupt,
) -> Result<Exit, Failure> {
    let tally = Tally::new(dir);
    let events = &tally.listener(events);
    let nodes = &nodes[..test.plan.cluster.machines().len()];
    let scope = ConformanceScope::Controls;
    let checks = tokio::select! {
        never = tally.publish(|| ()) => never,
        result = check_conformance(test, scope, nodes, events, interrupt, &|_| {}) => result?.checks,
    };
    if interrupt.by().is_some() {
        return Ok(Exit::Stopped);
    }
    if let Some(setup) = checks.first().filter(|setup| !setup.passed) {
        return Ok(Exit::Unsupported { reason: setup.detail.clone() });
    }
    let failures = checks.iter().filter(|check| !check.passed);
    let failed = failures.filter_map(|check| Some((check.instrument()?, check.detail.clone())));
    Ok(Exit::Controlled { failed: failed.collect() })
}
