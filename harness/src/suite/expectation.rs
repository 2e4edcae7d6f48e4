//! Decides a cell's status from its expectation and its trials.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use deposed_analysis::FindingSummary;
use deposed_analysis::nightly::{CellStatus, Figure, TrialResult};
use deposed_report::measure;
use serde::{Deserialize, Serialize};

use crate::campaign::trial::{Exit, Outcome};
use crate::exit;
use deposed_analysis::OUTAGE_WINDOWS;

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
    /// The other violations that may accompany `finds`.
    allow: Vec<String>,
    /// Anomalies that must not occur, even if they are permitted.
    absent: Vec<String>,
    /// The measure or anomaly whose longest duration is reported, and bounded by the next two.
    window: Option<String>,
    #[serde(with = "humantime_serde")]
    window_min: Option<Duration>,
    #[serde(with = "humantime_serde")]
    window_max: Option<Duration>,
    /// The bounds of each [`Figure`].
    #[serde(with = "humantime_serde")]
    failover_max: Option<Duration>,
    availability_min: Option<f64>,
    lost_writes_max: Option<u32>,
    #[serde(with = "humantime_serde")]
    two_leaders_max: Option<Duration>,
}

/// The state of a cell after some trials.
#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    pub(crate) status: CellStatus,
    pub(crate) detail: String,
    /// The anomalies that the trials should not have found. A retry erases none, however mild.
    pub(crate) unexpected: Vec<FindingSummary>,
    /// By the id of each of those, the number of the last trial that showed it, from 1.
    pub(crate) last_shown_by: BTreeMap<String, usize>,
    /// The outcomes of the trials that had to be repeated.
    pub(crate) retries: Vec<String>,
    /// Whether no further trial is due.
    pub(crate) finished: bool,
    /// The number of trials that ran to their end.
    pub(crate) completed: u32,
    /// The number of trials that the infrastructure ended.
    pub(crate) failures: u32,
}

impl Evaluation {
    fn set(&mut self, status: CellStatus, detail: impl Into<String>) {
        self.status = status;
        self.detail = detail.into();
    }
}

impl Expectation {
    /// Describes a contradiction between the fields, if there is one.
    pub(super) fn error(&self) -> Option<&'static str> {
        if self.finds.is_empty()
            && (self.within.is_some() || !self.allow.is_empty() || self.window_min.is_some())
        {
            Some("expect: `within`, `allow` and `window-min` need `finds`")
        } else if self.window.is_none() && self.window_min.or(self.window_max).is_some() {
            Some("expect: `window-min` and `window-max` need `window`")
        } else if self.availability_min.is_some_and(|min| !(0.0..=1.0).contains(&min)) {
            Some("expect: `availability-min` is a fraction, such as 0.95")
        } else if self.finds.iter().any(|name| self.absent.contains(name)) {
            Some("expect: an anomaly is in both `finds` and `absent`")
        } else {
            None
        }
    }

    /// Rejects a misspelled anomaly, which could never be found or fail the cell.
    pub(super) fn check_names(&self) -> Result<(), String> {
        let fields = [("finds", &self.finds), ("allow", &self.allow), ("absent", &self.absent)];
        for (field, names) in fields {
            (names.iter().try_for_each(|name| deposed_core::check_anomaly_name(name)))
                .map_err(|error| format!("expect.{field}: {error}"))?;
        }
        let is_measure =
            |name: &&String| OUTAGE_WINDOWS.contains(&name.as_str()) || !measure(name).is_empty();
        match self.window.as_ref().filter(|name| !is_measure(name)) {
            Some(name) => deposed_core::check_anomaly_name(name).map_err(|error| {
                format!(
                    "expect.window takes `failover`, `outage`, a measure or an anomaly: {error}"
                )
            }),
            None => Ok(()),
        }
    }

    /// Returns each figure that has a bound, with the worst value that is allowed.
    fn bounds(&self) -> impl Iterator<Item = (Figure, f64)> {
        let bounds = [
            (Figure::Failover, self.failover_max.map(|max| max.as_secs_f64())),
            (Figure::Availability, self.availability_min),
            (Figure::LostWrites, self.lost_writes_max.map(f64::from)),
            (Figure::TwoLeaders, self.two_leaders_max.map(|max| max.as_secs_f64())),
        ];
        bounds.into_iter().filter_map(|(figure, bound)| Some((figure, bound?)))
    }

    /// Describes the first bound that a run has broken.
    fn broken_bound(&self, run: &TrialResult) -> Option<String> {
        if let Some(max) = self.window_max
            && self.longest_window(run) > Some(max.as_secs_f64())
        {
            return Some(format!("the window exceeds {max:?}{}", self.describe_window(run)));
        }
        for (figure, bound) in self.bounds() {
            let Some(&value) = run.figures.get(&figure) else { continue };
            // The rest of a run could have made up for its availability, but for no other figure.
            let is_final = run.complete || figure != Figure::Availability;
            if is_final && figure.harm(value) > figure.harm(bound) {
                let title = figure.title();
                return Some(format!(
                    "{title}: {}, against a bound of {}",
                    figure.format(value),
                    figure.format(bound)
                ));
            }
        }
        None
    }

    /// Returns the longest duration of the measure or anomaly in `window`, in seconds.
    fn longest_window(&self, run: &TrialResult) -> Option<f64> {
        run.longest.get(self.window.as_ref()?).copied()
    }

    /// Returns a remark such as `; outage up to 2.50 s`, or nothing.
    fn describe_window(&self, run: &TrialResult) -> String {
        match (&self.window, self.longest_window(run)) {
            (Some(name), Some(seconds)) => format!("; {name} up to {seconds:.2} s"),
            _ => String::new(),
        }
    }

    /// A failover that never happens has no duration, and shows only as an outage. Returns its seconds.
    fn outage_beyond_failover_bound(&self, run: &TrialResult) -> Option<f64> {
        let [_, outage] = OUTAGE_WINDOWS;
        let bound = self.failover_max?.as_secs_f64();
        run.longest.get(outage).copied().filter(|&seconds| seconds > bound)
    }

    /// Describes the first bound of which a run cannot tell whether it was kept.
    fn unchecked_bound(&self, run: &TrialResult) -> Option<String> {
        if self.window_max.is_some() && self.longest_window(run).is_none() {
            return Some("`expect.window` was not measured, so its bound is unchecked".into());
        }
        for (figure, _) in self.bounds() {
            if !run.figures.contains_key(&figure) {
                let title = figure.title();
                return Some(format!(
                    "the run did not measure the {title}, so that bound is unchecked"
                ));
            }
        }
        let outage = Figure::Failover.format(self.outage_beyond_failover_bound(run)?);
        Some(format!(
            "writes stopped for {outage} without a failover, which may have failed to happen"
        ))
    }

    pub(crate) fn trials_max(&self) -> u32 {
        self.within.map_or(1, NonZeroU32::get)
    }

    pub(crate) fn describe(&self) -> String {
        if self.finds.is_empty() { "valid".into() } else { self.finds.join(" or ") }
    }

    /// Evaluates trials in order. `status_of` says whether an unexpected anomaly of a run is `Known`,
    /// `Tolerated` or `Failed`.
    pub(super) fn evaluate(
        &self,
        trials: &[&Outcome],
        retries: u32,
        status_of: impl Fn(&FindingSummary, &TrialResult) -> CellStatus,
    ) -> Evaluation {
        let mut state = Evaluation { detail: "never started".into(), ..Evaluation::default() };
        let mut cut_off = 0;
        let mut worst = CellStatus::Passed;
        for (index, trial) in trials.iter().enumerate() {
            // Trying another seed after a miss is no retry.
            if index > 0 && state.status != CellStatus::Missed {
                state.retries.push(state.detail.clone());
            }

            // A violation or a broken bound stands however the run ended, and no retry may replace it.
            if let Some(run) = &trial.result {
                let found = self.unexpected(run);
                state
                    .unexpected
                    .retain(|earlier| found.iter().all(|now| now.signature != earlier.signature));
                for finding in found {
                    worst = worst.max(status_of(&finding, run));
                    state.last_shown_by.insert(finding.signature.id(), index + 1);
                    state.unexpected.push(finding);
                }
                let failure = match worst {
                    CellStatus::Failed => Some(counts(&state.unexpected)),
                    _ => self.broken_bound(run),
                };
                if let Some(detail) = failure {
                    return Evaluation {
                        status: CellStatus::Failed,
                        detail,
                        finished: true,
                        ..state
                    };
                }
            }

            match (&trial.exit, &trial.result) {
                (Exit::Done | Exit::Stopped, Some(run)) if run.complete => {
                    state.completed += 1;
                    let (status, detail) = self.compare(run, &state.unexpected);
                    state.set(if status == CellStatus::Known { worst } else { status }, detail);
                    if state.completed > 1 {
                        state.detail +=
                            &format!(" (run {} of {})", state.completed, self.trials_max());
                    }
                    let is_searching =
                        matches!(state.status, CellStatus::Missed | CellStatus::Unknown);
                    state.finished = !is_searching || state.completed >= self.trials_max();
                }
                (Exit::Stopped, _) => {
                    cut_off += 1;
                    state.set(CellStatus::NotRun, "cut off before its end");
                    state.finished = cut_off >= CUT_OFF_MAX;
                }
                (Exit::Done, Some(TrialResult { reason, .. }))
                | (Exit::Failed { code: exit::UNKNOWN, reason }, _) => {
                    state.set(CellStatus::Unknown, brief(reason));
                    state.finished = true;
                }
                // The cell is wrong, or deposed has a bug. A retry would end the same way.
                (
                    Exit::Failed { code: code @ exit::NOTHING_SELECTED..exit::INTERRUPTED, reason },
                    _,
                ) => {
                    state.set(CellStatus::Error, format!("exit code {code}: {}", brief(reason)));
                    state.finished = true;
                }
                (exit, _) => {
                    let reason = match exit {
                        Exit::Failed { reason, .. } | Exit::Unsupported { reason } => reason,
                        _ => "it has left no results",
                    };
                    state.failures += 1;
                    state.set(CellStatus::Error, brief(reason));
                    state.finished = state.failures > retries;
                }
            }
            if state.finished {
                break;
            }
        }
        if state.status == CellStatus::Missed && !state.finished {
            state.status = CellStatus::NotRun;
        }
        state
    }

    fn unexpected(&self, run: &TrialResult) -> Vec<FindingSummary> {
        let is_unexpected = |found: &&FindingSummary| {
            let name = &found.signature.anomaly;
            let is_allowed = self.finds.contains(name) || self.allow.contains(name);
            self.absent.contains(name) || (found.is_violation() && !is_allowed)
        };
        run.findings.iter().filter(is_unexpected).cloned().collect()
    }

    /// Evaluates a complete run within its bounds, whose unexpected anomalies are `known`, or at least no failure.
    fn compare(&self, run: &TrialResult, known: &[FindingSummary]) -> (CellStatus, String) {
        let found =
            counts(run.findings.iter().filter(|one| self.finds.contains(&one.signature.anomaly)));
        let window = self.describe_window(run);
        let seconds = self.longest_window(run).unwrap_or_default();
        if let Some(gap) = run.gap.as_ref().filter(|_| found.is_empty()) {
            (CellStatus::Unknown, gap.clone())
        } else if found.is_empty() && !self.finds.is_empty() {
            (CellStatus::Missed, format!("did not find {}", self.describe()))
        } else if let Some(reason) = self.unchecked_bound(run) {
            (CellStatus::Unknown, reason)
        } else if let Some(min) = self.window_min.filter(|min| seconds < min.as_secs_f64()) {
            (CellStatus::Missed, format!("the window is below {min:?}{window}"))
        } else if !known.is_empty() {
            (CellStatus::Known, counts(known))
        } else if !found.is_empty() {
            (CellStatus::Passed, format!("broke as expected: {found}{window}"))
        } else if !self.absent.is_empty() {
            (CellStatus::Passed, format!("held{window}"))
        } else {
            let permitted = counts(&run.findings);
            let separator = if permitted.is_empty() { "" } else { "; permitted: " };
            (CellStatus::Passed, format!("valid{separator}{permitted}{window}"))
        }
    }
}

/// Cuts a reason down to what fits into a night's message.
fn brief(reason: &str) -> String {
    reason.chars().take(300).collect()
}

/// Lists findings with their counts: `3 stale-read, 1 crash “out of memory”`.
fn counts<'a>(findings: impl IntoIterator<Item = &'a FindingSummary>) -> String {
    let counted = findings.into_iter().map(|found| format!("{} {}", found.count, found.signature));
    Vec::from_iter(counted).join(", ")
}

#[cfg(test)]
mod tests {
    use deposed_analysis::{Severity, Signature};

    use super::*;

    /// Builds a trial from properties joined by `+`. Other words are violations.
    fn trial(words: &str) -> Outcome {
        let mut run = TrialResult {
            complete: true,
            longest: [("w".into(), 2.0), ("outage".into(), 2.5)].into(),
            figures: [(Figure::Failover, 2.0), (Figure::Availability, 0.9)].into(),
            ..TrialResult::default()
        };
        let found = |name, severity| FindingSummary::new(Signature::new("", name), severity);
        let mut exit = Exit::Done;
        let failed = |code| Exit::Failed { code, reason: "exceeded its timeout".into() };
        for word in words.split('+') {
            match word {
                "valid" => {}
                "gap" => run.gap = Some(String::new()),
                "cut" => (run.complete, exit) = (false, Exit::Stopped),
                "hung" => (run.complete, exit) = (false, failed(exit::INFRASTRUCTURE)),
                "infra" => exit = failed(exit::INFRASTRUCTURE),
                "bug" => exit = failed(exit::BUG),
                "waived" => run.findings.push(found(word, Severity::Permitted)),
                _ => run.findings.push(found(word, Severity::Violation)),
            }
        }
        Outcome { exit, result: Some(run), ..Outcome::default() }
    }

    #[test]
    fn only_complete_runs_pass_and_only_infrastructure_failures_are_retried() {
        let canary = "finds = ['a', 'waived']\nwithin = 2";
        for (expect, trials, status, finished) in [
            ("", "", CellStatus::NotRun, false),
            ("", "waived", CellStatus::Passed, true),
            ("", "gap", CellStatus::Unknown, true),
            ("", "cut", CellStatus::NotRun, false),
            ("", "cut cut infra valid", CellStatus::Passed, true),
            ("", "hung", CellStatus::Error, false),
            ("", "hung infra", CellStatus::Error, true),
            ("", "bug", CellStatus::Error, true),
            ("", "a+cut valid", CellStatus::Failed, true),
            ("", "known", CellStatus::Known, true),
            ("", "known+mild", CellStatus::Tolerated, true),
            ("", "mild+gap", CellStatus::Unknown, true),
            ("", "mild+a", CellStatus::Failed, true),
            ("", "known+a", CellStatus::Failed, true),
            ("", "known+gap", CellStatus::Unknown, true),
            ("", "known+cut", CellStatus::NotRun, false),
            ("", "mild+hung valid", CellStatus::Tolerated, true),
            ("absent = ['waived']", "waived", CellStatus::Failed, true),
            (canary, "valid", CellStatus::NotRun, false),
            (canary, "valid valid", CellStatus::Missed, true),
            (canary, "gap infra a", CellStatus::Passed, true),
            (canary, "a+b", CellStatus::Failed, true),
            (canary, "a+known", CellStatus::Known, true),
            (canary, "waived", CellStatus::Passed, true),
            (canary, "b", CellStatus::Failed, true),
            (canary, "a+cut", CellStatus::NotRun, false),
            ("finds = ['a']\nallow = ['b']", "a+b", CellStatus::Passed, true),
            ("finds = ['a']\nwindow = 'w'\nwindow-min = '3s'", "a", CellStatus::Missed, true),
            ("window = 'w'\nwindow-max = '1s'", "valid", CellStatus::Failed, true),
            ("window = 'w'\nwindow-max = '3s'", "valid", CellStatus::Passed, true),
            ("window = 'other'\nwindow-max = '3s'", "valid", CellStatus::Unknown, true),
            ("failover-max = '3s'\navailability-min = 0.8", "valid", CellStatus::Passed, true),
            ("failover-max = '2200ms'", "valid", CellStatus::Unknown, true),
            ("failover-max = '1s'", "gap", CellStatus::Failed, true),
            ("availability-min = 0.95", "valid", CellStatus::Failed, true),
            ("failover-max = '1s'", "infra", CellStatus::Failed, true),
            ("window = 'w'\nwindow-max = '1s'", "hung", CellStatus::Failed, true),
            ("availability-min = 0.95", "cut", CellStatus::NotRun, false),
            ("lost-writes-max = 0", "valid", CellStatus::Unknown, true),
        ] {
            let expectation: Expectation = toml::from_str(expect).unwrap();
            let parsed: Vec<_> = trials.split_whitespace().map(trial).collect();
            let state = expectation.evaluate(&Vec::from_iter(&parsed), 1, |found, _| match &*found
                .signature
                .anomaly
            {
                "known" => CellStatus::Known,
                "mild" => CellStatus::Tolerated,
                _ => CellStatus::Failed,
            });
            assert_eq!((state.status, state.finished), (status, finished), "{expect}: {trials}");
        }
    }

    #[test]
    fn every_retry_keeps_its_reason() {
        let canary: Expectation = toml::from_str("finds = ['a']\nwithin = 2").unwrap();
        let state =
            canary.evaluate(&["hung", "cut", "valid", "a"].map(trial).each_ref(), 1, |_, _| {
                CellStatus::Failed
            });
        assert_eq!(state.status, CellStatus::Passed);
        assert_eq!(state.retries, ["exceeded its timeout", "cut off before its end"]);
    }
}
