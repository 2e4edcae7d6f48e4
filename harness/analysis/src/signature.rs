//! The identity of a finding, which lets runs, nights and validations refer to the same defect.

use std::cmp::Ordering;
use std::fmt;

use deposed_checkers::{AnomalyKind, Guarantee};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The length to which a normalized message is cut, in characters.
const MESSAGE_MAX: usize = 200;
/// The words after which a number tells crashes apart instead of varying between them.
const BEFORE_CODE: [&str; 4] = ["signal", "status", "code", "errno"];
const CALENDAR: [&str; 19] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Mon",
    "Tue", "Wed", "Thu", "Fri", "Sat", "Sun",
];

/// The properties that two occurrences of one defect have in common.
///
/// Workloads, options, seeds and versions are left out, because one defect shows under many of them.
/// So are the faults, until it is known which of them it needs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Signature {
    /// The system's name.
    pub system: String,
    /// The anomaly's name.
    pub anomaly: String,
    /// The message of a crash, with `N` in place of times, numbers, addresses and node names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The functions at the top of a crash's stack trace, innermost first. If there are any, they identify the
    /// crash, and the message only describes it: every use of a nil pointer has the same one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub frames: Vec<String>,
    /// The crash point at which the last fault before the anomaly was injected. `None` if there is
    /// a message, because several points can lead to the same crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_point: Option<String>,
    /// The families of faults that the finding needs, once the trials of a validation have shown them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<Vec<String>>,
}

impl Signature {
    /// Creates the signature of an anomaly that has no message and no crash point.
    pub fn new(system: &str, anomaly: &str) -> Self {
        Self { system: system.into(), anomaly: anomaly.into(), ..Self::default() }
    }

    /// Adds the line that identifies a crash, as it was logged by one of the named `nodes`.
    #[must_use]
    pub fn with_message(self, line: &str, nodes: &[&str]) -> Self {
        Self { message: Some(normalize(line, nodes)), crash_point: None, ..self }
    }

    /// Removes the crash point, for a finding that turns out not to depend on it.
    #[must_use]
    pub fn without_crash_point(self) -> Self {
        Self { crash_point: None, ..self }
    }

    /// Returns the guarantee that the anomaly breaks in the first place.
    pub fn guarantee(&self) -> Guarantee {
        AnomalyKind::from(&*self.anomaly).main_guarantee()
    }

    /// Returns whether two are the same crash, or else break the same guarantee. Each workload has its own
    /// names for that.
    pub fn has_symptom_of(&self, other: &Self) -> bool {
        self.crash() == other.crash()
            && (self.message.is_some() || self.guarantee() == other.guarantee())
    }

    /// Returns what identifies a crash: its frames and the class of its exception, or else its message. Empty
    /// for any other anomaly.
    pub fn crash(&self) -> Vec<&str> {
        let message = self.message.as_deref();
        if self.frames.is_empty() {
            return Vec::from_iter(message);
        }
        let first_word = message.and_then(|message| message.split([':', ' ']).next());
        let class =
            first_word.filter(|word| word.ends_with("Error") || word.ends_with("Exception"));
        self.frames.iter().map(String::as_str).chain(class).collect()
    }

    /// Returns whether a word that the user gave is the anomaly's name or the id.
    pub fn matches(&self, name_or_id: &str) -> bool {
        self.anomaly == name_or_id || self.id() == name_or_id
    }

    /// Returns eight hexadecimal digits that are the same on every machine and in every release.
    pub fn id(&self) -> String {
        if let Some(needs) = &self.needs {
            // Which workload showed it first is chance, and so is the anomaly's name.
            return short_digest(&[&self.system, &self.guarantee().name(), &needs.join(", ")]);
        }
        let point = self.crash_point.as_deref().unwrap_or_default();
        short_digest(&[&self.system, &self.anomaly, &self.crash().join(" "), point])
    }
}

impl Ord for Signature {
    fn cmp(&self, other: &Self) -> Ordering {
        let own = (&self.system, &self.anomaly, self.crash(), &self.crash_point, &self.needs);
        own.cmp(&(&other.system, &other.anomaly, other.crash(), &other.crash_point, &other.needs))
    }
}

impl PartialOrd for Signature {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Signature {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Signature {}

/// Returns the first eight hexadecimal digits of the SHA-256 of some lines.
pub(crate) fn short_digest(lines: &[&str]) -> String {
    Sha256::digest(lines.join("\n"))[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Prints the anomaly with its message or crash point, but not the system.
impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.message, &self.crash_point) {
            (Some(message), _) => {
                write!(f, "{} “{message}”", self.anomaly)?;
                self.frames.first().map_or(Ok(()), |top| write!(f, " in {top}"))
            }
            (None, Some(point)) => write!(f, "{} (crash point: {point})", self.anomaly),
            (None, None) => f.write_str(&self.anomaly),
        }
    }
}

/// Reduces a log line to the text that every occurrence of the same crash has.
fn normalize(line: &str, nodes: &[&str]) -> String {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    let line = nodes.iter().filter(|node| !node.is_empty()).fold(line.to_owned(), |line, node| {
        let mut parts = line.split(node);
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |before, after| {
            let is_whole = !before.ends_with(is_in_name) && !after.starts_with(is_in_name);
            before + if is_whole { "0" } else { node } + after
        })
    });

    let mut text = String::new();
    let mut rest = &*line;
    let mut previous = "";
    let mut after_number = true;
    while let Some(start) = rest.find(char::is_alphanumeric) {
        let (gap, tail) = rest.split_at(start);
        let word = first_word(tail);
        rest = &tail[word.len()..];
        let is_code = word.len() <= 3 && BEFORE_CODE.contains(&&*previous.to_lowercase());
        // A letter among the numbers of the prefix is a role or a level, as in `41:M 04 Jan`.
        let is_in_prefix = text.is_empty() && word.len() == 1 && is_variable(first_word(rest));
        let is_number = !is_code && (is_variable(word) || is_in_prefix);
        // A run of numbers, such as a time or an address, becomes one `N`. At the start of the line
        // it is the log's own prefix, and is dropped.
        if !(is_number && after_number) {
            text += if text.is_empty() { gap.rsplit(' ').next().unwrap_or_default() } else { gap };
            match (is_number, is_code) {
                (true, _) => text.push('N'),
                (_, true) => text += word,
                _ => text += &blank_digits(word),
            }
        }
        (previous, after_number) = (word, is_number);
    }
    let words: Vec<_> = text.split_whitespace().collect();
    (words.join(" ") + rest.trim_end()).chars().take(MESSAGE_MAX).collect()
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric()).find(|word| !word.is_empty()).unwrap_or_default()
}

/// Returns whether a word is a number with or without a unit, a hexadecimal id, or part of a date.
fn is_variable(word: &str) -> bool {
    let is_hexadecimal = word.chars().all(|c| c.is_ascii_hexdigit())
        && (word.len() >= 8 || word.contains(|c: char| c.is_ascii_digit()));
    word.starts_with(|c: char| c.is_ascii_digit()) || is_hexadecimal || CALENDAR.contains(&word)
}

/// Replaces each run of digits within a word, such as `worker12`, with `N`.
fn blank_digits(word: &str) -> String {
    let runs = word.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| String::from_utf8_lossy(if run[0].is_ascii_digit() { b"N" } else { run }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(line: &str) -> String {
        normalize(line, &["db-east", "db-west", "a"])
    }

    #[test]
    fn occurrences_of_one_crash_have_one_message() {
        for (first, second, expected) in [
            (
                "2026-01-05 10:00:01,123 [myid:1] - ERROR [SyncThread:1] - Severe error",
                "2026-11-30 23:59:59,007 [myid:12] - ERROR [SyncThread:12] - Severe error",
                "[myid:N] - ERROR [SyncThread:N] - Severe error",
            ),
            (
                "panic: tocommit(12) is out of range [lastIndex(0)] at 0xc000123abc",
                "panic: tocommit(90210) is out of range [lastIndex(7)] at 0x7f",
                "panic: tocommit(N) is out of range [lastIndex(N)] at N",
            ),
            (
                "Mon Jan  5 10:00:01 fatal: db-east lost worker3 at 10.0.0.1:7000 after 1.5s",
                "Tue Feb 17 09:12:44 fatal: db-west lost worker14 at 10.0.0.22:80 after 20ms",
                "fatal: N lost workerN at N after N",
            ),
            (
                "41:M 04 Jan 2027 01:14:54.783 # A file is bad",
                "1660:S 17 Feb 2027 09:12:44.001 # A file is bad",
                "A file is bad",
            ),
        ] {
            assert_eq!([message(first), message(second)], [expected; 2]);
        }
    }

    #[test]
    fn different_crashes_keep_their_difference() {
        for (first, second) in [
            ("KeyError: 'metrics'", "KeyError: 'data'"),
            ("process 41 was terminated by signal 6", "process 41 was terminated by signal 11"),
            ("exited with status 1", "exited with status 2"),
        ] {
            assert_ne!(message(first), message(second));
        }
    }

    #[test]
    fn a_crash_with_a_trace_is_identified_by_its_frames_and_its_class() {
        let id = |message, frame: &str| {
            Signature {
                frames: vec![frame.into()],
                ..Signature::default().with_message(message, &[])
            }
            .id()
        };
        assert_eq!(id("KeyError: 'a'", "get"), id("KeyError: 'b'", "get"));
        assert_ne!(id("KeyError: 'a'", "get"), id("OSError: 'a'", "get"));
        assert_ne!(id("panic: nil", "get"), id("panic: nil", "put"));
    }

    /// Known-issue files and chat archives refer to findings by their ids.
    #[test]
    fn ids_never_change_and_depend_on_every_part() {
        let plain = Signature::new("etcd", "crash");
        assert_eq!(plain.id(), "e310ef88");
        let at_point = Signature { crash_point: Some("x".into()), ..plain.clone() };
        let with_message = at_point.clone().with_message("x", &[]);
        assert_eq!(with_message.crash_point, None);
        let others = [Signature::new("nats", "crash"), Signature::new("etcd", "stale-read")];
        let all = others.into_iter().chain([plain, at_point, with_message]);
        assert_eq!(all.map(|one| one.id()).collect::<std::collections::BTreeSet<_>>().len(), 5);
    }
}
