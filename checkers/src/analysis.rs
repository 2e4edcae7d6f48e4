//! The result of a checker: a verdict and the evidence for it.

use deposed_history::{Call, History, Outcome, Position};
use serde::{Deserialize, Serialize};

use crate::{Anomaly, Budget, Figures, Guarantee};

/// A verdict. The variants are ordered so that the worst of several is their maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The history contains no violation.
    Valid,
    /// The history could not be decided, or did not test enough.
    Unknown,
    /// A violation, with a witness.
    Invalid,
}

impl Verdict {
    /// Returns `valid`, `unknown` or `invalid`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Unknown => "unknown",
            Self::Invalid => "invalid",
        }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Introduces the witness member with a 1-based number: `Let T2 = process 3 read 5 (ops 4 to 7).`
pub fn introduction(history: &History, number: usize, invocation: Position, did: &str) -> String {
    let op = history.op(invocation);
    let end = history.call_at(invocation).and_then(Call::completion);
    let ops = match end {
        Some(end) => format!("ops {} to {}", op.index(), history.op(end).index()),
        None => format!("op {}", op.index()),
    };
    format!("Let T{number} = process {} {did} ({ops}).", op.process())
}

/// The advice given when a verifier rejects an anomaly.
pub(crate) const CHECKER_BUG: &str =
    "this is a bug in the checker, please report it with the history";

/// A part of the history that was not decided.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Undecided {
    /// The key concerned, if the history has keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// First and last position of the window that was not decided.
    pub window: (Position, Position),
    /// The reason, such as an exhausted budget or `vacuous: no read ever succeeded`.
    pub reason: String,
    /// A partial result, such as the length of a prefix that is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<String>,
    /// Whether nothing is amiss but that the reads which would tell are missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_reads: bool,
}

/// The prefix of the reason when nothing was tested.
const VACUOUS: &str = "vacuous: ";

impl Undecided {
    /// Covers a window of a history, from its first position to its last.
    pub fn new(window: (Position, Position), reason: impl Into<String>) -> Self {
        Self { key: None, window, reason: reason.into(), known: None, lacks_reads: false }
    }

    /// Covers a history from position `from` to its end.
    pub(crate) fn since(history: &History, from: Position, reason: impl Into<String>) -> Self {
        Self::new((from, history.last_position()), reason)
    }

    /// Says that reads at the end of the history would have decided it.
    #[must_use]
    pub fn for_lack_of_reads(self) -> Self {
        Self { lacks_reads: true, ..self }
    }

    /// Covers a whole history.
    pub fn whole(history: &History, reason: impl Into<String>) -> Self {
        Self::since(history, Position::FIRST, reason)
    }

    /// Reports that nothing was tested, and what was `missing`.
    pub(crate) fn vacuous(history: &History, missing: &str) -> Self {
        Self::whole(history, format!("{VACUOUS}{missing}"))
    }

    /// Returns whether the reason is that nothing was tested.
    pub fn is_vacuous(&self) -> bool {
        self.missing().is_some()
    }

    /// Returns what was missing, if the reason is that nothing was tested.
    pub fn missing(&self) -> Option<&str> {
        self.reason.strip_prefix(VACUOUS)
    }

    /// Reports `missing` evidence. That is vacuous if no operation succeeded at all, or if the history is
    /// a prefix, whose rest may have it.
    pub fn untested(history: &History, missing: &str) -> Self {
        let succeeded = history.calls().iter().any(|call| call.outcome() == Outcome::Ok);
        match succeeded {
            true if history.header().is_prefix => Self::vacuous(history, missing),
            true => Self::whole(history, missing).for_lack_of_reads(),
            false => Self::vacuous(history, "no operation succeeded"),
        }
    }

    /// Reports that no write was read back. Without an acknowledged one nothing can be lost, so that is vacuous.
    pub fn unread(history: &History, missing: &str, has_writes: bool) -> Self {
        if has_writes { Self::untested(history, missing) } else { Self::vacuous(history, missing) }
    }
}

/// The result of one checker on one history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Analysis {
    /// The name of the checker.
    pub checker: String,
    /// The one guarantee that the checker decides. `None` means those of the workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guarantee: Option<Guarantee>,
    /// The workload whose operations it checked, if the history has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// The verdict.
    pub verdict: Verdict,
    /// One line for the terminal and reports, such as `36,412 operations on 40 keys`.
    pub summary: String,
    /// Violations, worst first. Not empty if and only if the verdict is `invalid`.
    #[serde(default)]
    pub anomalies: Vec<Anomaly>,
    /// The total number of violations, which may exceed the number listed.
    #[serde(default)]
    pub anomaly_count: u64,
    /// The undecided parts. Never empty if the verdict is `unknown`.
    #[serde(default)]
    pub undecided: Vec<Undecided>,
    /// Counts and measurements in a form that reports understand.
    #[serde(default, skip_serializing_if = "Figures::is_empty")]
    pub figures: Figures,
    /// Checker-specific diagnostics for `results.json`: an object, or null.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub details: serde_json::Value,
}

impl Analysis {
    /// Creates a `valid` analysis.
    pub fn valid(checker: &str, summary: impl Into<String>) -> Self {
        Self {
            checker: checker.into(),
            guarantee: None,
            workload: None,
            verdict: Verdict::Valid,
            summary: summary.into(),
            anomalies: Vec::new(),
            anomaly_count: 0,
            undecided: Vec::new(),
            figures: Figures::default(),
            details: serde_json::Value::Null,
        }
    }

    /// Creates an analysis that is `invalid` if there are anomalies, else `unknown` if anything is
    /// undecided, else `valid`.
    pub fn from_findings(
        checker: &str,
        summary: impl Into<String>,
        anomalies: Vec<Anomaly>,
        undecided: Vec<Undecided>,
    ) -> Self {
        Self { anomalies, undecided, ..Self::valid(checker, summary) }.settled()
    }

    /// Creates an analysis that is `unknown` for one reason.
    pub(crate) fn unknown(checker: &str, summary: &str, why: Undecided) -> Self {
        Self::from_findings(checker, summary, Vec::new(), vec![why])
    }

    /// Sets the number of anomalies, of which only some may be listed.
    pub(crate) fn counting(self, anomaly_count: u64) -> Self {
        Self { anomaly_count, ..self }
    }

    /// Derives the verdict from the anomalies and the undecided parts, after those have changed.
    #[must_use]
    pub fn settled(self) -> Self {
        if !self.anomalies.is_empty() {
            let anomaly_count = self.anomaly_count.max(self.anomalies.len() as u64);
            return Self { verdict: Verdict::Invalid, anomaly_count, ..self };
        }
        let verdict = if self.undecided.is_empty() { Verdict::Valid } else { Verdict::Unknown };
        Self { verdict, anomaly_count: 0, ..self }
    }

    /// Declares that the checker decides this guarantee, and no other.
    #[must_use]
    pub fn about(self, guarantee: Guarantee) -> Self {
        Self { guarantee: Some(guarantee), ..self }
    }

    /// Keeps only the anomalies that an independent verifier confirms within the budget. A kind of
    /// which none was verified in time stays undecided, since the other kinds may yet be waived.
    #[must_use]
    pub fn verified(
        mut self,
        history: &History,
        budget: &Budget,
        verifies: impl Fn(&Anomaly) -> bool,
    ) -> Self {
        let mut confirmed: Vec<Anomaly> = Vec::new();
        let mut refused = 0u64;
        let mut reasons = Vec::new();
        for anomaly in std::mem::take(&mut self.anomalies) {
            if let Err(exhausted) = budget.check() {
                let kind = anomaly.kind;
                if confirmed.iter().any(|known| known.kind == kind) {
                    continue;
                }
                reasons.push(format!("{exhausted} before a possible {kind} was verified"));
                break;
            }
            match verifies(&anomaly) {
                true => confirmed.push(anomaly),
                false => refused += 1,
            }
        }
        if refused > 0 {
            reasons.push(format!(
                "{refused} of the anomalies that were found failed verification: {CHECKER_BUG}"
            ));
        }
        self.anomalies = confirmed;
        if reasons.is_empty() {
            return self;
        }
        self.undecided.extend(reasons.into_iter().map(|why| Undecided::whole(history, why)));
        Self { workload: None, anomaly_count: 0, ..self }.settled()
    }
}

/// Formats a count with its noun: `1 key`, `2 keys`.
pub(crate) fn counted(count: usize, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}
