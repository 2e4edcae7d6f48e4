//! Evidence that a run lacks.

use std::fmt;
use std::mem::discriminant;

use deposed_checkers::Guarantee;
use deposed_core::scenario::Duty;
use serde::{Deserialize, Serialize};

use crate::Impact;

/// A reason why a run did not test enough.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The missing evidence, as one line with no full stop: `n2 never received an operation`.
    pub reason: String,
    /// The remedy, in the same form: `raise --concurrency or --time`.
    pub advice: Option<String>,
    /// The one guarantee that is left untested. `None` means all of them.
    pub guarantee: Option<Guarantee>,
    /// The origin, which decides whether other runs can make up for it.
    #[serde(default)]
    pub cause: GapCause,
    /// The worst harm that it may hide.
    #[serde(default)]
    pub impact: Impact,
    /// The error with which `reason` ends, if it quotes one. Summaries leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The time at which it arose, in milliseconds since the start of the run, unless it concerns the whole run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<u64>,
    /// The duty that the store did not meet, if that is the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duty: Option<Box<Duty>>,
    /// Whether the store mostly waited for a processor from then to the end of its experiment. Unlike
    /// [`GapCause::Starved`], that settles nothing: the machine's load is only one possible reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_busy_machine: bool,
}

/// The origin of a [`Gap`]. Every variant but the first three is a failure of deposed's own, which other runs
/// can make up for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapCause {
    /// Evidence is missing, and that is not known to be deposed's doing. It may hide a defect of the
    /// store, unless a [`Harness`](Self::Harness) gap of the same run explains it.
    #[default]
    Store,
    /// The store did something suspicious, which no failure of deposed's explains.
    Suspicious,
    /// The store was late, but it or its clients had to wait for a processor for much of that time.
    Starved,
    /// The run was stopped, or its lab, a client, the healing of a fault or the controller's
    /// link failed before the final reads. Whatever else the run lacks may follow from that.
    Harness,
    /// A log or another record was not collected.
    Records,
    /// The faults or the load did not bring about what the run was meant to test.
    #[serde(rename = "test")]
    TooLittleTested,
}

impl Gap {
    /// Creates a gap. A reason of several lines is shortened to one.
    pub fn new(reason: impl AsRef<str>) -> Self {
        Self { reason: one_line(reason.as_ref()), ..Self::default() }
    }

    /// Ends the reason with an error of the store or its client.
    #[must_use]
    pub fn quoting(self, error: &str) -> Self {
        let error = one_line(error);
        Self { reason: format!("{}: {error}", self.reason), error: Some(error), ..self }
    }

    /// Returns the reason without the error that it quotes.
    pub fn brief(&self) -> &str {
        let length = self.error.as_ref().map_or(0, |error| ": ".len() + error.len());
        self.reason.get(..self.reason.len().saturating_sub(length)).unwrap_or(&self.reason)
    }

    /// Declares the time at which it arose, in nanoseconds since the start of the run.
    #[must_use]
    pub fn at(self, time_ns: u64) -> Self {
        Self { at_ms: Some(time_ns / 1_000_000), ..self }
    }

    /// Declares the duty that the store did not meet.
    #[must_use]
    pub fn failing(self, duty: Duty) -> Self {
        Self { duty: Some(Box::new(duty)), ..self }
    }

    /// Returns whether two gaps have the same symptom, on whichever nodes and keys.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let symptom =
            |gap: &Self| (gap.guarantee, gap.cause, gap.duty.as_deref().map(discriminant));
        symptom(self) == symptom(other)
    }

    /// Declares the cause.
    #[must_use]
    pub fn caused_by(self, cause: GapCause) -> Self {
        Self { cause, ..self }
    }

    /// Declares that the gap leaves only this guarantee untested.
    #[must_use]
    pub fn of(self, guarantee: Guarantee) -> Self {
        Self { guarantee: Some(guarantee), ..self }
    }

    /// Adds what the user should change.
    #[must_use]
    pub fn advice(self, advice: impl Into<String>) -> Self {
        Self { advice: Some(advice.into()), ..self }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        self.advice.iter().try_for_each(|advice| write!(f, "; {advice}"))
    }
}

/// Shortens a message that quotes a log or a traceback to its first line and the start of its last.
fn one_line(message: &str) -> String {
    let mut lines = message.trim().lines();
    let first = lines.next().unwrap_or_default();
    lines.last().map_or(first.into(), |last| format!("{first} … {:.200}", last.trim()))
}
