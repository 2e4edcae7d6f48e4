//! Evidence that a run lacks.

use std::fmt;

use deposed_checkers::Guarantee;
use serde::{Deserialize, Serialize};

/// A reason why a run did not test enough.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The missing evidence, as one line with no full stop: `n2 never received an operation`.
    pub reason: String,
    /// The remedy, in the same form: `raise --concurrency or --time`.
    pub advice: Option<String>,
    /// The one guarantee that is left untested. `None` means all of them.
    pub guarantee: Option<Guarantee>,
    /// Whether the test fell short, or the store did something suspicious.
    #[serde(default)]
    pub cause: GapCause,
}

/// The origin of a [`Gap`]. It decides whether other runs can make up for the gap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapCause {
    /// The run did not do or see enough. Another run can supply the evidence.
    #[default]
    Test,
    /// The store did something that may be a defect, which no other run can take back.
    Store,
}

impl Gap {
    /// Creates a gap. A reason of several lines is shortened to one.
    pub fn new(reason: impl AsRef<str>) -> Self {
        let reason = one_line(reason.as_ref());
        Self { reason, advice: None, guarantee: None, cause: GapCause::Test }
    }

    /// Declares that the store's behaviour is the cause.
    #[must_use]
    pub fn by_store(self) -> Self {
        Self { cause: GapCause::Store, ..self }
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
