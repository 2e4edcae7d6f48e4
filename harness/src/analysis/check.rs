//! Loads a history and runs one checker within its budget.

use std::fs::File;
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use deposed_agent::procfs::available_memory_bytes;
use deposed_analysis::Check;
use deposed_checkers::{Analysis, Budget, Checker, Undecided, Verdict};
use deposed_core::plan::Limits;
use deposed_history::{History, ReadOptions};

use crate::Failure;
use crate::event::{Event, Events};
use crate::panic::catch_panic;

/// Reads a history in any supported format, and emits the reader's warnings.
///
/// # Errors
/// If the file cannot be read or is not a well-formed history. The message has the positions.
pub fn load_history(
    path: &Path,
    options: &ReadOptions,
    events: &Events,
) -> Result<History, Failure> {
    let read = || anyhow::Ok(deposed_history::read(File::open(path)?, options)?);
    let loaded = read().with_context(|| path.display().to_string()).map_err(Failure::usage)?;
    for warning in loaded.warnings.listed() {
        events.warn(format!("{}: {warning}", path.display()));
    }
    Ok(loaded.history)
}

/// The factor by which a default time budget grows for a second attempt.
const MORE_TIME: u32 = 10;

/// Runs a checker. If it panics, its verdict is `unknown`. If it is left undecided by a default limit, it is run once
/// more, with ten times the time and half of the available memory. A limit that the user has chosen is kept.
///
/// # Examples
/// ```
/// use deposed::analysis::{load_history, run_checker};
/// use deposed::checkers::{ModelOptions, Verdict, checker};
/// use deposed::event::Events;
///
/// // The read begins after the second write has completed, and still returns the first value.
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "
///     {:process 0 :type :invoke :f :write :value 1}  {:process 0 :type :ok :f :write :value 1}
///     {:process 0 :type :invoke :f :write :value 2}  {:process 0 :type :ok :f :write :value 2}
///     {:process 1 :type :invoke :f :read :value nil} {:process 1 :type :ok :f :read :value 1}
/// ")?;
///
/// let events = Events::new(drop);
/// let history = load_history(file.path(), &Default::default(), &events)?;
/// let register = checker("register", &ModelOptions::default())?;
/// let check = run_checker(&history, &*register, &Default::default(), &events);
/// assert_eq!(check.analysis.verdict, Verdict::Invalid);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn run_checker(
    history: &History,
    checker: &dyn Checker,
    limits: &Limits,
    events: &Events,
) -> Check {
    let start = Instant::now();
    let (mut analysis, has_run_out) = attempt(history, checker, limits, events);
    if has_run_out && analysis.verdict == Verdict::Unknown {
        let larger = enlarged(limits);
        if larger != *limits {
            (analysis, _) = attempt(history, checker, &larger, events);
        }
    }
    let check = Check { analysis, elapsed_ms: start.elapsed().as_millis() as u64 };
    events.emit(Event::Checked { check: Box::new(check.clone()) });
    check
}

fn enlarged(limits: &Limits) -> Limits {
    let defaults = Limits::default();
    let mut larger = *limits;
    if (limits.check_time, limits.check_memory_bytes)
        == (defaults.check_time, defaults.check_memory_bytes)
    {
        larger.check_time *= MORE_TIME;
        larger.check_memory_bytes =
            limits.check_memory_bytes.max(available_memory_bytes().unwrap_or(0) / 2);
    }
    larger
}

/// Returns the result of one attempt, and whether that has reached a limit.
fn attempt(
    history: &History,
    checker: &dyn Checker,
    limits: &Limits,
    events: &Events,
) -> (Analysis, bool) {
    events.emit(Event::Checking {
        checker: checker.name().into(),
        budget_s: limits.check_time.as_secs(),
    });
    let cores = || std::thread::available_parallelism().map_or(1, Into::into);
    let start = Instant::now();
    let threads = limits.check_threads.unwrap_or_else(cores);
    let budget =
        Budget::new(move || start.elapsed(), limits.check_time, limits.check_memory_bytes, threads);
    let analysis = catch_panic(|| checker.check(history, &budget)).unwrap_or_else(|panic| {
        let reason = Undecided::whole(history, format!("the checker {panic}"));
        Analysis::from_findings(
            checker.name(),
            "the checker crashed; please report this bug",
            Vec::new(),
            vec![reason],
        )
    });
    (analysis, budget.has_run_out())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken;

    impl Checker for Broken {
        fn name(&self) -> &str {
            "broken"
        }

        fn check(&self, _: &History, _: &Budget) -> Analysis {
            panic!("index out of bounds");
        }
    }

    #[test]
    fn a_panicking_checker_yields_unknown() {
        let check =
            run_checker(&History::default(), &Broken, &Limits::default(), &Events::new(drop));
        assert_eq!(check.analysis.verdict, deposed_checkers::Verdict::Unknown);
        assert!(check.analysis.undecided[0].reason.contains("index out of bounds"));
    }
}
