//! Crash points, the triggers that select them, and what a tracer records about them.
//!
//! A *crash point* is a place in a program, seen from outside: a file operation or a log line
//! without the parts that differ from run to run. A [`Trigger`] makes a fault wait for one.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

use super::monitor::decode;
use crate::{Evidence, Injection};

/// A class of system calls that a tracer can stop at.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, VariantArray,
)]
#[serde(rename_all = "lowercase")]
pub enum PointCall {
    /// Creating a file or a link.
    Create,
    /// Writing to a file.
    Write,
    /// `fsync` or `fdatasync` of a file or directory.
    Sync,
    /// Renaming. The subject is the new name.
    Rename,
    /// Removing a file or directory.
    Unlink,
    /// Changing the length of a file, or allocating space for it.
    Truncate,
    /// Creating a directory.
    Mkdir,
    /// Writing a line to the service's log.
    Log,
}

impl PointCall {
    /// All calls.
    pub const ALL: [Self; 8] = *Self::VARIANTS.as_array().expect("one for each variant");

    /// Returns the name used in triggers and histories.
    pub const fn as_str(self) -> &'static str {
        self.words().0
    }

    /// Returns the name, and the verb for a sentence.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Create => ("create", "creating"),
            Self::Write => ("write", "writing to"),
            Self::Sync => ("sync", "syncing"),
            Self::Rename => ("rename", "renaming"),
            Self::Unlink => ("unlink", "removing"),
            Self::Truncate => ("truncate", "resizing"),
            Self::Mkdir => ("mkdir", "creating the directory"),
            Self::Log => ("log", "logging"),
        }
    }
}

/// The side of a system call on which a trigger fires.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    EnumString,
    IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum When {
    /// The call has had no effect yet.
    Before,
    /// The call has succeeded, and its thread has done nothing since.
    After,
}

impl When {
    /// Returns the name used in triggers and histories.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A crash point, displayed as `rename version-#/currentEpoch` or `log saved snapshot`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CrashPoint {
    /// The operation.
    pub call: PointCall,
    /// A path with `#` for each number, random name and node name, or the first constant words of
    /// a log line. Paths in the data directory are relative to it. It contains no `*`, `?` or `,`.
    pub subject: String,
}

impl CrashPoint {
    /// Returns the trigger that fires at the `nth` occurrence of this point, counting from 1. An
    /// `nth` of 0 is taken as 1.
    pub fn trigger(&self, when: When, nth: u32) -> Trigger {
        let nth = NonZeroU32::new(nth).unwrap_or(NonZeroU32::MIN);
        Trigger { when, nth, call: self.call, pattern: self.subject.clone() }
    }
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.call.as_str(), self.subject)
    }
}

/// The moment at which a fault strikes, written `before|after [NTH] CALL PATTERN`, as in
/// `after rename */currentEpoch` or `before 2nd sync member/wal/#.wal`. It is serialized as that text.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Trigger {
    /// The side of the call.
    pub when: When,
    /// The number of the matching call, counted from when the trigger is armed.
    pub nth: NonZeroU32,
    /// The operation.
    pub call: PointCall,
    /// A pattern with the wildcards `*` and `?`. It must match all of a [`CrashPoint::subject`],
    /// of the actual path, relative or absolute, or of the actual log line.
    pub pattern: String,
}

/// The reason why a text is not a [`Trigger`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0}; a trigger is `before|after [NTH] CALL PATTERN`, such as `after 2nd rename */state`, and \
     CALL is one of {calls}",
    calls = PointCall::ALL.map(PointCall::as_str).join(", ")
)]
pub struct TriggerError(String);

impl FromStr for Trigger {
    type Err = TriggerError;

    fn from_str(text: &str) -> Result<Self, TriggerError> {
        fn first_word(text: &str) -> (&str, &str) {
            text.trim().split_once(' ').unwrap_or((text.trim(), ""))
        }
        let unexpected = |word: &str, expected: &str| match word {
            "" => TriggerError(format!("missing {expected}")),
            _ => TriggerError(format!("expected {expected}, found `{word}`")),
        };
        let (word, rest) = first_word(text);
        let when = word.parse().map_err(|_| unexpected(word, "`before` or `after`"))?;
        let (mut word, mut rest) = first_word(rest);
        let mut nth = NonZeroU32::MIN;
        if word.starts_with(|c: char| c.is_ascii_digit()) {
            let digits = ["st", "nd", "rd", "th"].iter().find_map(|end| word.strip_suffix(end));
            nth = digits.unwrap_or(word).parse().map_err(|_| unexpected(word, "1st, 2nd, ..."))?;
            (word, rest) = first_word(rest);
        }
        let call = PointCall::ALL.into_iter().find(|call| call.as_str() == word);
        let call = call.ok_or_else(|| unexpected(word, "a call"))?;
        match rest.trim() {
            "" => Err(unexpected("", "a pattern (`*` matches everything)")),
            // Commas separate the faults of a list.
            pattern if pattern.contains(',') => {
                Err(TriggerError("a pattern cannot contain a comma, but `?` matches one".into()))
            }
            pattern => Ok(Self { when, nth, call, pattern: pattern.to_owned() }),
        }
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.when.as_str())?;
        let nth = self.nth.get();
        let suffix = match (nth % 100, nth % 10) {
            (11..=13, _) | (_, 0 | 4..) => "th",
            (_, 1) => "st",
            (_, 2) => "nd",
            (_, 3) => "rd",
        };
        if nth > 1 {
            write!(f, "{nth}{suffix} ")?;
        }
        write!(f, "{} {}", self.call.as_str(), self.pattern)
    }
}

impl From<Trigger> for String {
    fn from(trigger: Trigger) -> Self {
        trigger.to_string()
    }
}

impl TryFrom<String> for Trigger {
    type Error = TriggerError;

    fn try_from(text: String) -> Result<Self, TriggerError> {
        text.parse()
    }
}

/// The call at which a trigger fired, displayed as `after renaming state.tmp to state`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hit {
    /// The side of the call.
    pub when: When,
    /// The call's crash point.
    pub point: CrashPoint,
    /// The actual path, relative to the data directory if it lies there. `None` for a log line.
    pub path: Option<String>,
    /// The old name of a renamed file, in the same form.
    pub renamed_from: Option<String>,
}

impl Hit {
    /// Returns the trigger for the first call like this one, which is the same in every run.
    pub fn trigger(&self) -> Trigger {
        self.point.trigger(self.when, 1)
    }
}

impl fmt::Display for Hit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.when.as_str(), self.point.call.words().1)?;
        if let Some(from) = &self.renamed_from {
            write!(f, "{from} to ")?;
        }
        match self.path.as_deref() {
            Some(".") => f.write_str("the data directory"),
            Some(path) => f.write_str(path),
            None => write!(f, "\"{}\"", self.point.subject),
        }
    }
}

/// A crash point that a traced service passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenPoint {
    /// The point.
    pub point: CrashPoint,
    /// The number of times that it was passed.
    pub count: u64,
    /// The time of the first, in milliseconds since tracing began.
    pub first_ms: u64,
}

/// The figures of one node in the [`Evidence`] of a fault that traces a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TraceFigures {
    /// The call at which the trigger fired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hit: Option<Hit>,
    /// The points that were seen, in order of first appearance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crash_points: Option<Vec<SeenPoint>>,
}

impl Injection {
    /// Returns, for each node on which the fault's trigger fired, the call at which it did.
    pub fn hits(&self) -> Vec<(&str, Hit)> {
        let figures = self.trace_figures(self.evidence.as_ref());
        figures.filter_map(|(node, figures)| Some((node, figures.hit?))).collect()
    }

    /// Returns, for each node, the crash points that its service passed while it was traced, in
    /// order of first appearance: until a `trace` was healed, or a trigger fired or was disarmed.
    pub fn crash_points(&self) -> Vec<(&str, Vec<SeenPoint>)> {
        let figures = [&self.evidence, &self.healing].into_iter();
        let figures = figures.flat_map(|evidence| self.trace_figures(evidence.as_ref()));
        figures.filter_map(|(node, figures)| Some((node, figures.crash_points?))).collect()
    }

    fn trace_figures<'a>(
        &'a self,
        evidence: Option<&'a Evidence>,
    ) -> impl Iterator<Item = (&'a str, TraceFigures)> {
        self.nodes
            .iter()
            .filter_map(move |node| Some((node.as_str(), decode(evidence?.figures.get(node)?)?)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Effect, FaultAction, FaultEvent, Header, History, Value, injections};

    #[test]
    fn triggers_are_displayed_as_they_are_written() {
        for text in [
            "after rename */currentEpoch",
            "before 2nd sync member/wal/#.wal",
            "after 11th log saved a snapshot",
            "after 23rd write 1st",
        ] {
            let trigger: Trigger = text.parse().unwrap();
            assert_eq!(json!(trigger), text);
            assert_eq!(serde_json::from_value::<Trigger>(json!(text)).unwrap(), trigger);
        }
        let loose: Trigger = " after  3 unlink  a b ".parse().unwrap();
        assert_eq!(loose.to_string(), "after 3rd unlink a b");
    }

    #[test]
    fn errors_name_the_wrong_word() {
        for (text, error) in [
            ("rename x", "expected `before` or `after`, found `rename`"),
            ("after 0th write x", "found `0th`"),
            ("after fsync x", "expected a call, found `fsync`"),
            ("after sync", "missing a pattern"),
            ("after log a, b", "comma"),
        ] {
            let message = text.parse::<Trigger>().unwrap_err().to_string();
            assert!(message.contains(error), "{message}");
        }
    }

    #[test]
    fn hits_and_points_survive_a_history() {
        let point = CrashPoint { call: PointCall::Rename, subject: "snap.#".into() };
        let hit = Hit {
            when: When::After,
            point: point.clone(),
            path: Some("snap.7".into()),
            renamed_from: Some("tmp".into()),
        };
        assert_eq!(hit.to_string(), "after renaming tmp to snap.7");
        let seen = vec![SeenPoint { point, count: 2, first_ms: 5 }];
        let event = |action, figures: Option<TraceFigures>| FaultEvent {
            fault: "kill".into(),
            id: 1,
            spec: "kill".into(),
            disturbances: Default::default(),
            action,
            choice: Value::Nil,
            nodes: vec!["n1".into(), "n2".into()],
            evidence: figures.map(|figures| Evidence {
                effect: Effect::Proven,
                summary: String::new(),
                figures: json!({ "n1": { "pids": [7] }, "n2": figures }).into(),
            }),
        };
        let ops = [
            event(FaultAction::Inject, None),
            event(
                FaultAction::Inject,
                Some(TraceFigures { hit: Some(hit.clone()), crash_points: None }),
            ),
            event(
                FaultAction::Heal,
                Some(TraceFigures { hit: None, crash_points: Some(seen.clone()) }),
            ),
        ];
        let history = History::from_ops(Header::default(), &ops.map(|event| event.to_op()));
        let injection = &injections(&history)[0];
        assert_eq!(injection.hits(), [("n2", hit)]);
        assert_eq!(injection.crash_points(), [("n2", seen)]);
    }
}
