//! Formatting of numbers, times, operations and faults, and sanitizing of untrusted text.

pub(crate) mod fault;
pub(crate) mod operation;
pub(crate) mod orchestrator;

use chrono::{DateTime, Utc};
use deposed_analysis::Impact;
use deposed_analysis::round;
use deposed_checkers::{Guarantee, Verdict};

/// Formats a verdict for a terminal, on which a violation must stand out.
pub(crate) const fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Invalid => "INVALID",
        other => other.as_str(),
    }
}

/// Formats `21877` as `21,877`.
pub(crate) fn count(n: u64) -> String {
    if n < 1000 { n.to_string() } else { format!("{},{:03}", count(n / 1000), n % 1000) }
}

/// Formats a count with a regular noun: `1 run`, `3 runs`.
pub fn counted(n: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(n), if n == 1 { "" } else { "s" })
}

/// Formats nanoseconds to three digits: `870 µs`, `84.3 ms`, `1.84 s`, `2 min 5 s`.
pub(crate) fn duration(ns: u64) -> String {
    let (value, unit) = match ns {
        0 => (0.0, "s"),
        1..1_000 => (ns as f64, "ns"),
        1_000..1_000_000 => (ns as f64 / 1e3, "µs"),
        1_000_000..1_000_000_000 => (ns as f64 / 1e6, "ms"),
        1_000_000_000..120_000_000_000 => (ns as f64 / 1e9, "s"),
        _ => {
            let seconds = (ns as f64 / 1e9).round() as u64;
            return match seconds % 60 {
                0 => format!("{} min", seconds / 60),
                rest => format!("{} min {rest} s", seconds / 60),
            };
        }
    };
    let decimals = if value < 10.0 { 2 } else { i32::from(value < 100.0) };
    format!("{} {unit}", round(value, decimals))
}

/// Formats a duration in milliseconds.
pub(crate) fn duration_ms(ms: u64) -> String {
    if ms == 0 { "< 1 ms".into() } else { duration(ms.saturating_mul(1_000_000)) }
}

/// Formats a duration that may be negative, such as a margin that was missed.
pub(crate) fn signed_duration(ns: i64) -> String {
    format!("{}{}", if ns < 0 { "−" } else { "" }, duration(ns.unsigned_abs()))
}

/// Formats nanoseconds since the start of the run: `12.345 s`.
pub(crate) fn timestamp(ns: u64) -> String {
    format!("{:.3} s", ns as f64 / 1e9)
}

/// Formats a fraction as a percentage. Only exactly 0 and 1 print as `0%` and `100%`.
pub(crate) fn percent(fraction: f64) -> String {
    match round(fraction * 100.0, 1) {
        0.0 if fraction > 0.0 => "< 0.1%".into(),
        100.0 if fraction < 1.0 => "> 99.9%".into(),
        rounded => format!("{rounded}%"),
    }
}

/// Formats a date and time in UTC, to the second.
pub(crate) fn date(at: &DateTime<Utc>) -> String {
    at.format("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Puts untrusted text on one line, and replaces control and bidirectional characters, which could
/// hide or reorder the text around them.
pub(crate) fn clean(text: &str) -> String {
    let printable = |c: char| match c {
        '\t' | '\n' => ' ',
        '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '\u{fffd}',
        '\u{feff}' | '\u{fffe}' | '\u{ffff}' => '\u{fffd}',
        c if c.is_control() => '\u{fffd}',
        c => c,
    };
    text.chars().map(printable).collect()
}

/// Cleans text and truncates it to `chars` characters, the last of which is then an ellipsis.
pub(crate) fn cut(text: &str, chars: usize) -> String {
    match text.chars().nth(chars) {
        None => clean(text),
        Some(_) => clean(&text.chars().take(chars.saturating_sub(1)).collect::<String>()) + "…",
    }
}

/// Returns a message up to its first detail or explanation.
pub(crate) fn first_clause(text: &str) -> &str {
    let separators = [": ", "; ", ", so ", ", because ", ", although ", ", which ", ", and ", " ("];
    let end = separators.iter().filter_map(|separator| text.find(separator)).min();
    &text[..end.unwrap_or(text.len())]
}

/// The width of output for a terminal.
pub(crate) const COLUMNS: usize = 80;
/// The width of the column of labels.
pub(crate) const LABEL: usize = 10;
/// The most sentences of a verdict. Whatever else there is to say follows under another label.
pub(crate) const VERDICT_SENTENCES_MAX: usize = 3;

/// Breaks text at spaces so that it fits a terminal of 80 columns. The first line starts with
/// `prefix`, and the others are indented as far. A longer word, such as a path, stays whole.
pub fn wrap(prefix: &str, text: &str) -> String {
    let indent = prefix.chars().count();
    let width = COLUMNS.saturating_sub(indent);
    let mut lines = Vec::new();
    for mut rest in text.trim_end().lines() {
        while let Some((limit, _)) = rest.char_indices().nth(width) {
            let spaces = || rest.match_indices(' ').map(|(at, _)| at).filter(|&at| at > 0);
            let fitting = spaces().take_while(|&at| at <= limit).last();
            let Some(at) = fitting.or_else(|| spaces().next()) else { break };
            lines.push(rest[..at].trim_end());
            rest = rest[at..].trim_start();
        }
        lines.push(rest);
    }
    format!("{prefix}{}", lines.join(&format!("\n{:indent$}", "")))
}

/// Wraps text to the right of a label. A word that is longer than a line is cut.
pub(crate) fn paragraph(label: &str, text: &str) -> String {
    let label = format!(" {label:0$} ", LABEL - 1);
    let words = text.split_whitespace().map(|word| cut(word, COLUMNS - label.len()));
    wrap(&label, &Vec::from_iter(words).join(" ")) + "\n"
}

/// Joins items as `a`, `a and b` or `a, b and c`.
pub(crate) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    match &items[..] {
        [init @ .., last] if !init.is_empty() => format!("{} and {last}", init.join(", ")),
        _ => items.concat(),
    }
}

/// Lists the titles of guarantees, each in quotes.
pub(crate) fn titles(guarantees: impl IntoIterator<Item = Guarantee>) -> String {
    list(guarantees.into_iter().map(|guarantee| format!("\"{}\"", guarantee.title())))
}

/// Formats options as `a=1 and b=2`.
pub(crate) fn settings(options: &std::collections::BTreeMap<String, String>) -> String {
    list(options.iter().map(|(name, value)| format!("{name}={value}")))
}

/// Adds a full stop and capitalizes the first word, unless that is a name such as `n1`.
pub(crate) fn sentence(text: &str) -> String {
    let mut text = with_full_stop(text);
    let word = text.split([' ', ':']).next().unwrap_or("");
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    text
}

/// Cleans text and adds a full stop if it has none.
pub(crate) fn with_full_stop(text: &str) -> String {
    let text = clean(text.trim());
    if text.ends_with(['.', '!', '?', '…']) { text } else { text + "." }
}

/// Names an impact and says what it means.
pub(crate) const fn impact(impact: Impact) -> &'static str {
    match impact {
        Impact::Safety => "safety: a wrong answer, lost data or two holders",
        Impact::Availability => "availability: the store stopped serving",
        Impact::Operations => "operations: a node crashed or needs an operator",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_readable() {
        assert_eq!(
            [870_000, 84_300_000, 1_000_000_000, 1_839_600_000, 125_000_000_000].map(duration),
            ["870 µs", "84.3 ms", "1 s", "1.84 s", "2 min 5 s"]
        );
        assert_eq!([999, 1_000, 1_234_067].map(count), ["999", "1,000", "1,234,067"]);
    }

    #[test]
    fn wrapping_fills_80_columns_and_keeps_long_words_whole() {
        let words = "äbcd ".repeat(15) + "xyz";
        let path = "/".repeat(90);
        assert_eq!(wrap("> ", &words), format!("> {words}"));
        let wrapped = wrap("> ", &format!("{words} a  b {path} c\nd"));
        assert_eq!(wrapped, format!("> {words}\n  a  b\n  {path}\n  c\n  d"));
    }

    #[test]
    fn rounding_does_not_hide_a_rare_event() {
        assert_eq!([0.0, 1e-6, 0.99999, 1.0].map(percent), ["0%", "< 0.1%", "> 99.9%", "100%"]);
    }

    #[test]
    fn untrusted_text_is_cleaned_and_cut_by_character() {
        assert_eq!([cut("äöü", 3), cut("äöüß", 3)], ["äöü", "äö…"]);
        assert_eq!(clean("a\u{202e}b\nc\u{1b}[31m"), "a\u{fffd}b c\u{fffd}[31m");
    }
}
