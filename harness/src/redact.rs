//! Removes secrets from everything that is written to a run directory.

use std::borrow::Cow;
use std::cmp::Reverse;

use deposed_core::TRUNCATED;
use deposed_core::plan::Plan;
use deposed_history::{Op, Process, Value};
use regex::bytes::{Regex, RegexSet};

/// The text that replaces a secret.
pub const REDACTED: &str = "[redacted]";

/// The text that is added to a report of a crash which redaction has made unrecognizable.
const CRASH_MARK: &str = " [reported a crash before it was redacted]";

/// Shorter secrets are only replaced as whole words. Otherwise the password `a` would garble
/// `panic:` in a log and hide a crash.
const SUBSTRING_LEN_MIN: usize = 6;

/// A matcher for a set of secret values. The default has no secrets.
#[derive(Clone, Default)]
pub struct Redactor {
    secrets: Option<Regex>,
    /// The patterns of the log lines that report a crash.
    crashes: RegexSet,
}

impl std::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Redactor")
    }
}

impl Redactor {
    /// Creates a matcher for the secrets, also in their JSON-, shell-, URL- and HTML-escaped forms.
    pub fn new(secrets: &[String]) -> Self {
        // Logs are redacted line by line, so each line of a multi-line secret is matched alone.
        let mut lines: Vec<&str> = secrets.iter().flat_map(|secret| secret.lines()).collect();
        lines.retain(|line| !line.trim().is_empty());
        lines.sort_by_key(|line| Reverse(line.len()));
        // Escaping makes a secret up to three times as long, and no excerpt is longer than 500.
        let partial = lines.first().map(|longest| {
            format!("(?-u:.){{1,{}}}{}", (3 * longest.len()).min(500), regex::escape(TRUNCATED))
        });
        let patterns: Vec<String> =
            partial.into_iter().chain(lines.into_iter().map(pattern)).collect();
        let regex = || Regex::new(&patterns.join("|")).expect("the secrets were escaped");
        Self { secrets: (!patterns.is_empty()).then(regex), crashes: RegexSet::empty() }
    }

    /// Makes sure that redaction hides no log line that matches one of these patterns.
    #[must_use]
    pub fn keeping_crashes(self, patterns: &[String]) -> Self {
        Self { crashes: RegexSet::new(patterns).unwrap_or_default(), ..self }
    }

    /// Redacts a line of a log. With the secret `2`, `panic: code 2` would no longer match `code [0-9]+`, so it
    /// gets a mark that the [plan](Self::plan) has a pattern for.
    pub fn log_line<'a>(&self, line: &'a [u8]) -> Cow<'a, [u8]> {
        let redacted = self.bytes(line);
        let is_crash = |line: &[u8]| self.crashes.is_match(line.trim_ascii_end());
        if *redacted == *line || !is_crash(line) || is_crash(&redacted) {
            return redacted;
        }
        let (text, ending) = redacted.split_at(redacted.trim_ascii_end().len());
        [text, CRASH_MARK.as_bytes(), ending].concat().into()
    }

    /// Whether there is nothing to redact.
    pub const fn is_empty(&self) -> bool {
        self.secrets.is_none()
    }

    /// Redacts bytes in any encoding.
    pub fn bytes<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        self.secrets
            .as_ref()
            .map_or(bytes.into(), |regex| regex.replace_all(bytes, REDACTED.as_bytes()))
    }

    /// Redacts text.
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.as_bytes())).into_owned()
    }

    /// Returns a plan with its command line, options and system description redacted.
    pub fn plan(&self, plan: &Plan) -> Plan {
        let mut plan = Plan { secrets: Vec::new(), ..plan.clone() };
        let system = &mut plan.system;
        // Reports name a build by these. Where it lies must stay readable, for the run itself.
        let upgrade = system.upgrade.iter_mut().flat_map(|upgrade| &mut upgrade.build);
        for build in system.build.iter_mut().chain(upgrade) {
            build.origin = self.text(&build.origin);
            build.version = build.version.as_ref().map(|version| self.text(version));
        }
        let options = system.set.values_mut().chain(system.options.values_mut());
        let description = system.source.as_mut().map(|source| &mut source.text);
        for text in plan.argv.iter_mut().chain(options).chain(description) {
            *text = self.text(text);
        }
        // The patterns are matched against logs that have been redacted.
        for pattern in
            plan.system.crash_patterns.iter_mut().chain(&mut plan.system.shutdown_patterns)
        {
            *pattern = self.text(pattern).replace(REDACTED, &regex::escape(REDACTED));
        }
        if !self.is_empty() && !self.crashes.is_empty() {
            plan.system.crash_patterns.push(regex::escape(CRASH_MARK));
        }
        plan
    }

    /// Redacts the free text of an event: its error and the evidence of a fault. Operation values
    /// come from the workload and must reach the checkers unchanged.
    pub(crate) fn op(&self, op: &mut Op) {
        if self.is_empty() {
            return;
        }
        self.value(&mut op.error);
        if let (Process::Nemesis, Value::Map(fields)) = (op.process, &mut op.value) {
            let evidence = ["summary".into(), "figures".into()];
            for (_, value) in fields.iter_mut().filter(|(key, _)| evidence.contains(key)) {
                self.value(value);
            }
        }
    }

    fn value(&self, value: &mut Value) {
        match value {
            Value::Str(text) => *value = self.text(text).into(),
            Value::List(items) => items.iter_mut().for_each(|item| self.value(item)),
            Value::Map(fields) => fields.iter_mut().for_each(|(_, item)| self.value(item)),
            _ => {}
        }
    }
}

/// Builds a pattern in which quotes and backslashes may surround each special character, which
/// covers any nesting of JSON and shell quoting.
fn pattern(secret: &str) -> String {
    let character = |c: char| {
        let literal = regex::escape(&c.to_string());
        let percent: String = c.to_string().bytes().map(|byte| format!("%{byte:02x}")).collect();
        let json: String =
            c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!(r"\\+u{unit:04x}")).collect();
        let other = match c {
            ' ' => r"|\+",
            '&' | '<' | '>' | '"' | '\'' => "|&#?[0-9a-z]{2,4};",
            _ => "",
        };
        if c.is_ascii_alphanumeric() {
            literal
        } else {
            format!("(?:{literal}|(?i:{percent}|{json}){other})")
        }
    };
    let separator = if secret.chars().all(char::is_alphanumeric) { "" } else { r#"[\\'"]*"# };
    let escape = if secret.starts_with(['"', '\\']) { r"\\*" } else { "" };
    let body = secret.chars().map(character).collect::<Vec<_>>().join(separator);
    if secret.len() < SUBSTRING_LEN_MIN {
        format!(r"(?-u:\b{{start-half}}){escape}{body}(?-u:\b{{end-half}})")
    } else {
        format!("{escape}{body}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_in_the_report_of_a_crash_does_not_hide_it() {
        let redactor = Redactor::new(&["2".into()]).keeping_crashes(&["code [0-9]+$".into()]);
        let redact =
            |line: &str| String::from_utf8(redactor.log_line(line.as_bytes()).into()).unwrap();
        assert_eq!(redact("code 2\n"), format!("code [redacted]{CRASH_MARK}\n"));
        assert_eq!(redact("2: code 3\n"), "[redacted]: code 3\n");
        assert_eq!(redact("term 2\n"), "term [redacted]\n");
    }

    #[test]
    fn escaped_secrets_are_found() {
        let secret = "it's \"$ecret";
        let redactor = Redactor::new(&[secret.into(), String::new()]);
        let quoted = deposed_core::quote(secret);
        for form in [
            secret,
            &quoted,
            &format!("{quoted:?}"),
            "it%27s%20%22%24ecret",
            "it%27s+%22%24ecret",
            "it&#39;s &quot;$ecret",
            r"it\u0027s \u0022$ecret",
        ] {
            let redacted = redactor.text(form);
            assert_eq!(redacted.trim_matches(['\\', '"', '\'']), REDACTED, "{form}");
        }
    }

    #[test]
    fn no_part_of_a_truncated_secret_survives() {
        let redactor = Redactor::new(&["XY'ZXYZ".into()]);
        let line = "a=XY'ZXYZ b=XY%27ZXYZ and more";
        for chars in 0..line.len() {
            let redacted = redactor.text(&deposed_core::excerpt(line, chars));
            assert!(!redacted.contains('X'), "{redacted}");
        }
    }

    #[test]
    fn a_crash_pattern_that_contains_a_secret_still_matches() {
        let redactor = Redactor::new(&["postgres".into()]);
        let mut plan = Plan::default();
        plan.system.crash_patterns = vec!["^postgres: PANIC".into()];
        let pattern = Regex::new(&redactor.plan(&plan).system.crash_patterns[0]).unwrap();
        assert!(pattern.is_match(&redactor.bytes(b"postgres: PANIC")));
    }

    #[test]
    fn a_short_secret_does_not_garble_other_words() {
        assert_eq!(Redactor::new(&["a".into()]).text("panic: pw=a"), "panic: pw=[redacted]");
    }
}
