//! Decides a cell's status from its expectation and its attempts.

use std::num::NonZeroU32;
use std::time::Duration;

use deposed_report::dashboard::{RunSummary, Status};
use serde::{Deserialize, Serialize};

use super::attempt::Attempt;
use crate::child::Exit;
use crate::exit;

/// A cell that is cut off this often probably takes its worker down.
const CUT_OFF_MAX: u32 = 10;

/// The result required of a cell. The default requires a `valid` run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Expectation {
    /// Anomalies of which at least one must occur, whether or not it is permitted.
    pub(crate) finds: Vec<String>,
    /// The number of seeds that may be tried to find one.
    pub(crate) within: Option<NonZeroU32>,
    /// The other violations that may accompany `finds`. `None` allows any.
    allow: Option<Vec<String>>,
    /// Anomalies that must not occur, even if they are permitted.
    absent: Vec<String>,
    /// The measure or anomaly whose longest duration is reported, and bounded by the next two.
    window: Option<String>,
    #[serde(with = "humantime_serde")]
    window_min: Option<Duration>,
    #[serde(with = "humantime_serde")]
    window_max: Option<Duration>,
}

/// The state of a cell after some attempts.
#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    pub(crate) status: Status,
    pub(crate) detail: String,
    /// The anomalies that the last attempt should not have found.
    pub(crate) unexpected: Vec<String>,
    /// Whether no further attempt is due.
    pub(crate) finished: bool,
    /// The number of attempts that ran to their end.
    pub(crate) trials: u32,
    /// The number of attempts that the infrastructure ended.
    pub(crate) failures: u32,
}

impl Expectation {
    /// Describes a contradiction between the fields, if there is one.
    pub(super) fn error(&self) -> Option<&'static str> {
        if self.finds.is_empty()
            && (self.within.is_some() || self.allow.is_some() || self.window_min.is_some())
        {
            Some("expect: `within`, `allow` and `window-min` need `finds`")
        } else if self.window.is_none() && self.window_min.or(self.window_max).is_some() {
            Some("expect: `window-min` and `window-max` need `window`")
        } else if self.finds.iter().any(|name| self.absent.contains(name)) {
            Some("expect: an anomaly is in both `finds` and `absent`")
        } else {
            None
        }
    }

    /// Returns a name under `absent` that is probably misspelled, and so could never fail the cell.
    pub(super) fn unknown_absent(&self) -> Option<&String> {
        self.absent.iter().find(|name| !deposed_report::is_known_anomaly(name))
    }

    pub(crate) fn trials_max(&self) -> u32 {
        self.within.map_or(1, NonZeroU32::get)
    }

    pub(crate) fn describe(&self) -> String {
        if self.finds.is_empty() { "valid".into() } else { self.finds.join(" or ") }
    }

    /// Evaluates attempts in order. `is_known` says whether a known issue covers an anomaly of a run.
    pub(super) fn evaluate(
        &self,
        attempts: &[Attempt],
        retries: u32,
        is_known: impl Fn(&str, &RunSummary) -> bool,
    ) -> Evaluation {
        let mut state = Evaluation { detail: "never started".into(), ..Evaluation::default() };
        let mut cut_off = 0;
        for Attempt { exit, error, run } in attempts {
            state.unexpected = run.iter().flat_map(|run| self.unexpected(run)).collect();
            (state.status, state.detail, state.finished) = match (run, exit) {
                // A violation stands however the run ended, and no retry may replace it.
                (Some(run), _) if state.unexpected.iter().any(|name| !is_known(name, run)) => {
                    (Status::Failed, counts(run, &state.unexpected), true)
                }
                (Some(run), None | Some(Exit::Stopped | Exit::Code(..=exit::UNKNOWN)))
                    if run.complete =>
                {
                    state.trials += 1;
                    let (status, mut detail) = self.compare(run, &state.unexpected);
                    if state.trials > 1 {
                        detail += &format!(" (run {} of {})", state.trials, self.trials_max());
                    }
                    let searching = matches!(status, Status::Missed | Status::Unknown);
                    (status, detail, !searching || state.trials >= self.trials_max())
                }
                (_, None | Some(Exit::Stopped)) => {
                    cut_off += 1;
                    (Status::NotRun, "cut off before its end".into(), cut_off >= CUT_OFF_MAX)
                }
                (_, Some(Exit::Code(exit::UNKNOWN))) => (Status::Unknown, error.clone(), true),
                (_, Some(Exit::Code(code @ exit::NOTHING_SELECTED..exit::INTERRUPTED))) => {
                    (Status::Error, format!("exit code {code}: {error}"), true)
                }
                (_, Some(exit)) => {
                    state.failures += 1;
                    let detail = match exit {
                        Exit::TimedOut => "exceeded its timeout",
                        Exit::Killed => "killed by a signal",
                        _ => error,
                    };
                    (Status::Error, detail.into(), state.failures > retries)
                }
            };
            if state.finished {
                break;
            }
        }
        state
    }

    fn unexpected(&self, run: &RunSummary) -> Vec<String> {
        let found = self.finds.iter().any(|name| run.count(name) > 0);
        let allowed = |name| {
            self.finds.contains(name)
                || self.allow.as_ref().map_or(found, |names| names.contains(name))
        };
        let violations =
            run.violations.keys().filter(|name| !allowed(name) && !self.absent.contains(name));
        violations.chain(self.absent.iter().filter(|name| run.count(name) > 0)).cloned().collect()
    }

    /// Evaluates a complete run whose only unexpected anomalies are the `known` ones.
    fn compare(&self, run: &RunSummary, known: &[String]) -> (Status, String) {
        let found = counts(run, &self.finds);
        let longest = self.window.as_ref().and_then(|name| Some((name, *run.longest.get(name)?)));
        let window = longest
            .map(|(name, seconds)| format!("; {name} up to {seconds:.2} s"))
            .unwrap_or_default();
        let seconds = longest.map_or(0.0, |(_, seconds)| seconds);
        if let Some(max) = self.window_max.filter(|max| seconds > max.as_secs_f64()) {
            (Status::Failed, format!("the window exceeds {max:?}{window}"))
        } else if let Some(gap) = run.gap.as_ref().filter(|_| found.is_empty()) {
            (Status::Unknown, gap.clone())
        } else if found.is_empty() && !self.finds.is_empty() {
            (Status::Missed, format!("did not find {}", self.describe()))
        } else if longest.is_none() && self.window_max.is_some() {
            (Status::Unknown, "`expect.window` was not measured, so its bound is unchecked".into())
        } else if let Some(min) = self.window_min.filter(|min| seconds < min.as_secs_f64()) {
            (Status::Missed, format!("the window is below {min:?}{window}"))
        } else if !known.is_empty() {
            (Status::Known, counts(run, known))
        } else if !found.is_empty() {
            (Status::Passed, format!("broke as expected: {found}{window}"))
        } else if !self.absent.is_empty() {
            (Status::Passed, format!("held{window}"))
        } else {
            let permitted = counts(run, &Vec::from_iter(run.permitted.keys().cloned()));
            let separator = if permitted.is_empty() { "" } else { "; permitted: " };
            (Status::Passed, format!("valid{separator}{permitted}{window}"))
        }
    }
}

/// Lists those of the anomalies that occurred: `3 stale-read, 1 crash`.
fn counts(run: &RunSummary, anomalies: &[String]) -> String {
    let present = anomalies.iter().filter(|name| run.count(name) > 0);
    present.map(|name| format!("{} {name}", run.count(name))).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an attempt from properties joined by `+`. Other words are violations.
    fn attempt(words: &str) -> Attempt {
        let mut run = RunSummary {
            complete: true,
            longest: [("w".into(), 2.0)].into(),
            ..RunSummary::default()
        };
        let mut exit = Some(Exit::Code(0));
        for word in words.split('+') {
            match word {
                "valid" => {}
                "gap" => run.gap = Some(String::new()),
                "cut" => (run.complete, exit) = (false, None),
                "hung" => (run.complete, exit) = (false, Some(Exit::TimedOut)),
                "infra" => exit = Some(Exit::Code(exit::INFRASTRUCTURE)),
                "bug" => exit = Some(Exit::Code(exit::BUG)),
                "waived" => run.permitted.extend([(word.into(), 1)]),
                _ => run.violations.extend([(word.into(), 1)]),
            }
        }
        Attempt { exit, error: String::new(), run: Some(run) }
    }

    #[test]
    fn only_complete_runs_pass_and_only_infrastructure_failures_are_retried() {
        let canary = "finds = ['a', 'waived']\nwithin = 2";
        for (expect, attempts, status, finished) in [
            ("", "", Status::NotRun, false),
            ("", "waived", Status::Passed, true),
            ("", "gap", Status::Unknown, true),
            ("", "cut", Status::NotRun, false),
            ("", "cut cut infra valid", Status::Passed, true),
            ("", "hung", Status::Error, false),
            ("", "hung infra", Status::Error, true),
            ("", "bug", Status::Error, true),
            ("", "a+cut valid", Status::Failed, true),
            ("", "known", Status::Known, true),
            ("", "known+a", Status::Failed, true),
            ("", "known+gap", Status::Unknown, true),
            ("", "known+cut", Status::NotRun, false),
            ("absent = ['waived']", "waived", Status::Failed, true),
            (canary, "valid", Status::Missed, false),
            (canary, "valid valid", Status::Missed, true),
            (canary, "gap infra a+b", Status::Passed, true),
            (canary, "waived", Status::Passed, true),
            (canary, "b", Status::Failed, true),
            (canary, "a+cut", Status::NotRun, false),
            ("finds = ['a']\nallow = []", "a+b", Status::Failed, true),
            ("finds = ['a']\nwindow = 'w'\nwindow-min = '3s'", "a", Status::Missed, true),
            ("window = 'w'\nwindow-max = '1s'", "valid", Status::Failed, true),
            ("window = 'w'\nwindow-max = '3s'", "valid", Status::Passed, true),
            ("window = 'typo'\nwindow-max = '3s'", "valid", Status::Unknown, true),
        ] {
            let expectation: Expectation = toml::from_str(expect).unwrap();
            let parsed: Vec<_> = attempts.split_whitespace().map(attempt).collect();
            let state = expectation.evaluate(&parsed, 1, |name, _| name == "known");
            assert_eq!((state.status, state.finished), (status, finished), "{expect}: {attempts}");
        }
    }
}
