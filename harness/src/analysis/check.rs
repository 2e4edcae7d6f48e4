//! Loads a history and runs checkers within their budgets.

use std::fs::File;
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use deposed_agent::procfs::available_memory_bytes;
use deposed_analysis::{Check, Impact};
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

/// Runs the checkers of one history, and returns their results in the same order. One that panics is `unknown`.
///
/// One that a default limit leaves undecided is run once more, with ten times the time and half of the available
/// memory. A limit that the user has chosen is kept. There is no second attempt if another checker has found a
/// violation of safety: the verdict can get no worse, and lost data is just what makes a search for an order long.
///
/// # Examples
/// ```
/// use deposed::analysis::{load_history, run_checkers};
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
/// let checks = run_checkers(&history, &[register], &Default::default(), &events);
/// assert_eq!(checks[0].analysis.verdict, Verdict::Invalid);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn run_checkers(
    history: &History,
    checkers: &[Box<dyn Checker + '_>],
    limits: &Limits,
    events: &Events,
) -> Vec<Check> {
    let announce = |check: &Check| events.emit(Event::Checked { check: Box::new(check.clone()) });
    let larger = enlarged(limits);
    let mut checks = Vec::new();
    let mut undecided = Vec::new();
    for (index, checker) in checkers.iter().enumerate() {
        let (check, has_run_out) = attempt(history, &**checker, limits, events);
        if has_run_out && check.analysis.verdict == Verdict::Unknown && larger != *limits {
            undecided.push(index);
        } else {
            announce(&check);
        }
        checks.push(check);
    }
    for index in undecided {
        if !checks.iter().any(violates_safety) {
            let (mut second, _) = attempt(history, &*checkers[index], &larger, events);
            second.elapsed_ms += checks[index].elapsed_ms;
            checks[index] = second;
        }
        announce(&checks[index]);
    }
    checks
}

fn violates_safety(Check { analysis, .. }: &Check) -> bool {
    analysis.anomalies.iter().any(|anomaly| Impact::of_kind(&anomaly.kind) == Impact::Safety)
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
pub(super) fn attempt(
    history: &History,
    checker: &dyn Checker,
    limits: &Limits,
    events: &Events,
) -> (Check, bool) {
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
    (Check { analysis, elapsed_ms: start.elapsed().as_millis() as u64 }, budget.has_run_out())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use deposed_checkers::{ModelOptions, checker};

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

    /// Reaches a limit in its first attempt only.
    #[derive(Default)]
    struct Slow {
        was_tried: AtomicBool,
    }

    impl Checker for Slow {
        fn name(&self) -> &str {
            "slow"
        }

        fn check(&self, history: &History, budget: &Budget) -> Analysis {
            let mut undecided = Vec::new();
            if !self.was_tried.swap(true, Ordering::Relaxed)
                && let Err(limit) = budget.reserve(u64::MAX)
            {
                undecided.push(Undecided::whole(history, limit.to_string()));
            }
            Analysis::from_findings(self.name(), "", Vec::new(), undecided)
        }
    }

    fn verdicts(history: &str, checkers: &[Box<dyn Checker + '_>]) -> Vec<Verdict> {
        let loaded = deposed_history::read_str(history).unwrap();
        let checks =
            run_checkers(&loaded.history, checkers, &Limits::default(), &Events::new(drop));
        checks.iter().map(|check| check.analysis.verdict).collect()
    }

    #[test]
    fn a_panicking_checker_yields_unknown() {
        let events = Events::new(drop);
        let (check, _) = attempt(&History::default(), &Broken, &Limits::default(), &events);
        assert_eq!(check.analysis.verdict, Verdict::Unknown);
        assert!(check.analysis.undecided[0].reason.contains("index out of bounds"));
    }

    #[test]
    fn a_checker_gets_a_second_attempt_unless_safety_is_already_violated() {
        use Verdict::{Invalid, Unknown, Valid};
        for (read, expected) in [(1, [Valid, Valid]), (2, [Unknown, Invalid])] {
            let history = format!(
                "{{:process 0 :type :invoke :f :write :value 1}} {{:process 0 :type :ok :f :write :value 1}}
                 {{:process 0 :type :invoke :f :read :value nil}} {{:process 0 :type :ok :f :read :value {read}}}"
            );
            let register = checker("register", &ModelOptions::default()).unwrap();
            assert_eq!(verdicts(&history, &[Box::new(Slow::default()), register]), expected);
        }
    }
}
