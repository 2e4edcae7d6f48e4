//! Picks the one line of a crash report that says what went wrong.

use std::sync::LazyLock;

use regex::Regex;

use crate::LogLine;

pub(super) fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// The line that names an exception in a trace of Python or the JVM.
static EXCEPTION: LazyLock<Regex> = LazyLock::new(|| {
    regex(r#"^(?:Caused by: |Exception in thread ".*?" )?([\w.$]*(?:Exception|Error)(?::.*)?)$"#)
});
static ERROR: LazyLock<Regex> = LazyLock::new(|| {
    regex(
        r"(?i)error|fatal|fail|panic|exception|assert|abort|corrupt|cannot|can't|could not|unable|refus|invalid|\bbad\b",
    )
});
/// A log level below that of errors. A store may print the same warning at every start.
static MINOR_LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    regex(
        r#"\b(?:WARN|WARNING|NOTICE|INFO|DEBUG)\b|\[(?i:warn|warning|note|notice|info|debug)\]|level"?[:=] ?"?(?:warn|info|debug)"#,
    )
});
/// The fields of a JSON log line that are the same in every occurrence.
static JSON_FIELD: LazyLock<Regex> =
    LazyLock::new(|| regex(r#""(?:msg|message|error)":\s*"((?:[^"\\]|\\.)*)""#));

/// Whether a line only announces or divides a report. A rule may follow the log's own prefix.
pub(super) fn is_banner(text: &str) -> bool {
    let text = text.trim();
    text.starts_with(['=', '*', '#', '-']) && text.ends_with(['=', '*', '#', '-'])
        || ["===", "***", "###", "---"].iter().any(|rule| text.ends_with(rule))
}

/// Returns the message of a report whose first line matched a crash pattern.
pub(super) fn of_report(lines: &[LogLine]) -> String {
    let mut texts = lines.iter().map(|line| line.text.trim_end()).filter(|text| !text.is_empty());
    let first = texts.next().unwrap_or_default();
    if let Some(exception) = root_exception(lines) {
        return exception;
    }
    match texts.clone().find(|text| !text.starts_with(char::is_whitespace) && !is_banner(text)) {
        Some(next) if is_banner(first) || first.starts_with("Traceback") => plain(next),
        Some(next) if first.ends_with(':') => format!("{} {}", plain(first), plain(next)),
        _ => plain(first),
    }
}

/// Returns the error among the last lines of a process, if there is one.
pub(super) fn of_last_lines(lines: &[LogLine]) -> Option<String> {
    let texts = lines.iter().rev().map(|line| &line.text);
    let errors = texts.filter(|text| ERROR.is_match(text) && !MINOR_LEVEL.is_match(text));
    // An indented line is mostly part of a stack trace, but some stores indent their whole log.
    let last = errors.min_by_key(|text| text.starts_with(char::is_whitespace));
    root_exception(lines).or_else(|| Some(plain(last?)))
}

/// The JVM prints the root cause last, and Python the exception that ended the program.
fn root_exception(lines: &[LogLine]) -> Option<String> {
    lines.iter().rev().find_map(|line| Some(EXCEPTION.captures(line.text.trim_end())?[1].into()))
}

fn plain(text: &str) -> String {
    let fields: Vec<_> = JSON_FIELD.captures_iter(text).map(|field| field[1].to_owned()).collect();
    if fields.is_empty() { text.trim().into() } else { fields.join(": ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<LogLine> {
        text.lines().map(|text| LogLine { text: text.into(), ..LogLine::default() }).collect()
    }

    #[test]
    fn the_message_names_the_cause_in_each_runtime() {
        for (report, message) in [
            ("panic: nil map\n\ngoroutine 1 [running]:\nmain.f()\n\t/a.go:3", "panic: nil map"),
            ("Traceback (most recent call last):\n  File \"a\"\nKeyError: 42", "KeyError: 42"),
            ("Traceback (most recent call last):\n  File \"a\"\ndb.Broken: 1", "db.Broken: 1"),
            (
                "ERROR exiting\njava.lang.RuntimeException: no\n\tat a\nCaused by: java.io.EOFException\n\tat b",
                "java.io.EOFException",
            ),
            (
                "thread 'a' panicked at a.rs:1:2:\nboom\nnote: x",
                "thread 'a' panicked at a.rs:1:2: boom",
            ),
            (
                "=== BUG REPORT ===\n=== ASSERTION ===\n==> a.c:7 is not true",
                "==> a.c:7 is not true",
            ),
            (r#"{"level":"fatal","ts":1,"msg":"no WAL","id":"3f","error":"EOF"}"#, "no WAL: EOF"),
        ] {
            assert_eq!(of_report(&lines(report)), message);
        }
        let last = |text: &str| of_last_lines(&lines(text));
        assert_eq!(last("starting\ncannot replay my log\nbye").unwrap(), "cannot replay my log");
        assert_eq!(last("starting\nbye"), None);
        assert_eq!(last("starting\n  [ERROR] no id\n  [INFO] bye").unwrap(), "[ERROR] no id");
        assert_eq!(last("cannot open\n  at fail.c:3").unwrap(), "cannot open");
        for warning in ["# WARNING a save may fail", r#"{"level":"warn","msg":"cannot lock"}"#] {
            assert_eq!(last(&format!("{warning}\nbye")), None);
            assert_eq!(
                last(&format!("# Bad file format\n{warning}")).unwrap(),
                "# Bad file format"
            );
        }
    }
}
