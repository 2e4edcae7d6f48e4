//! Turns SIGINT, SIGTERM and SIGHUP into interrupts of a run.

use std::io;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::note;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::Plan;
use crate::{Failure, exit, runner};

/// The time within which a signal that comes again counts once. timeout(1), for one, signals the
/// process and then its process group.
const ECHO_TIME: Duration = Duration::from_millis(500);

/// Returns a runtime that turns signals into interrupts for as long as it exists.
pub(super) fn runtime(interrupt: &Interrupt, advice: String) -> Result<Runtime, Failure> {
    let runtime = Runtime::new().map_err(Failure::infrastructure)?;
    runtime.block_on(async { listen(interrupt, advice) }).map_err(Failure::infrastructure)?;
    Ok(runtime)
}

/// Does some work on the nodes of a plan, which signals interrupt.
pub(super) fn block_on<T>(
    plan: &Plan,
    work: impl AsyncFnOnce(&Interrupt) -> T,
) -> Result<T, Failure> {
    let interrupt = Interrupt::new();
    let runtime = runtime(&interrupt, runner::heal_advice(plan))?;
    let result = runtime.block_on(work(&interrupt));
    // Do not wait for operations that were abandoned after their timeout.
    runtime.shutdown_background();
    Ok(result)
}

/// Installs the handlers. The first signal stops the run, the second skips everything but cleanup,
/// and the third prints `advice` and exits.
fn listen(interrupt: &Interrupt, advice: String) -> io::Result<()> {
    let mut signals = [
        ("SIGINT", exit::INTERRUPTED, signal(SignalKind::interrupt())?),
        ("SIGTERM", exit::TERMINATED, signal(SignalKind::terminate())?),
        ("SIGHUP", exit::TERMINATED, signal(SignalKind::hangup())?),
    ];
    let interrupt = interrupt.clone();
    tokio::spawn(async move {
        let mut last: Option<(&str, Instant)> = None;
        loop {
            let [int, term, hup] = &mut signals;
            let (name, code) = tokio::select! {
                _ = int.2.recv() => (int.0, int.1),
                _ = term.2.recv() => (term.0, term.1),
                _ = hup.2.recv() => (hup.0, hup.1),
            };
            if last.is_some_and(|(same, at)| same == name && at.elapsed() < ECHO_TIME) {
                continue;
            }
            last = Some((name, Instant::now()));
            if interrupt.level() == InterruptLevel::HealOnly {
                note(&format!("exiting immediately; {advice}"));
                std::process::exit(i32::from(code));
            }
            match interrupt.raise(name) {
                InterruptLevel::HealOnly => {
                    note("interrupted again: healing only; once more to exit immediately")
                }
                _ => note("interrupted: stopping, healing and checking; again to heal only"),
            }
        }
    });
    Ok(())
}
