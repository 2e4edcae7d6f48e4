//! Takes from one log what is needed to judge the crashes on its node.

use std::collections::VecDeque;

use deposed_core::{CollectedLog, Span};
use regex::RegexSet;

use super::message::is_banner;
use crate::LogLine;
use crate::excuses::{Excuses, Symptom};

/// The most lines of one crash report that are kept.
const REPORT_LINES_MAX: usize = 200;
/// The time that a handler of crashes may take to write the report that its banner announces, in nanoseconds.
const HANDLER_NS: i64 = 5_000_000_000;
/// The most crash reports of one log that are kept, with an excuse and without. All are counted.
const REPORTS_MAX: usize = 1000;
/// The number of lines that are kept from before a death.
const LAST_LINES: usize = 60;
/// Stands for the time of a line if the run directory has none. No fault excuses such a line.
const UNDATED: Span = Span { from_ns: i64::MIN / 2, to_ns: i64::MIN / 2 };

/// A line that matches a crash pattern, and the lines that continue it.
pub(super) struct CrashReport {
    pub(super) pattern: String,
    pub(super) written: Span,
    pub(super) lines: Vec<LogLine>,
    /// The position of the first of them that matches a crash pattern and is no banner.
    pub(super) cause: Option<usize>,
    /// Whether a fault excuses it for certain.
    pub(super) is_excused: bool,
    /// Whether its first entry goes on to announce a stop on purpose, as the message of an exception may.
    pub(super) announces_shutdown: bool,
}

/// The state of the search of one log.
pub(super) struct Scan<'a> {
    pub(super) log: &'a CollectedLog,
    /// The reports, in order.
    pub(super) reports: Vec<CrashReport>,
    /// The number of further reports that no fault excuses for certain.
    pub(super) unlisted: u64,
    /// The number of further reports that a fault excuses.
    pub(super) excused: u64,
    /// The times of the lines that announce a stop on purpose, for which the store had a reason.
    pub(super) shutdowns: Vec<Span>,
    /// The times of the polls that found a process dead, ascending, and the last lines until then.
    before_deaths: Vec<(i64, Option<Vec<LogLine>>)>,
    last: VecDeque<LogLine>,
    in_report: bool,
}

/// The regular expressions of a system's `[logs]`.
pub(super) struct Patterns {
    pub(super) crash: RegexSet,
    pub(super) shutdown: RegexSet,
}

impl<'a> Scan<'a> {
    pub(super) fn new(log: &'a CollectedLog, deaths_seen_ns: impl Iterator<Item = i64>) -> Self {
        let mut before_deaths: Vec<_> = deaths_seen_ns.map(|time| (time, None)).collect();
        before_deaths.sort_by_key(|(time, _)| *time);
        let (reports, shutdowns, last) = Default::default();
        Self {
            log,
            reports,
            unlisted: 0,
            excused: 0,
            shutdowns,
            before_deaths,
            last,
            in_report: false,
        }
    }

    pub(super) fn push(&mut self, line: LogLine, patterns: &Patterns, excuses: &Excuses) {
        let written = self.log.written(line.number).unwrap_or(UNDATED);
        let due = self.before_deaths.iter_mut().take_while(|(time, _)| *time < written.to_ns);
        for (_, lines) in due {
            lines.get_or_insert_with(|| self.last.clone().into());
        }
        let is_shutdown =
            patterns.shutdown.is_match(&line.text) && excuses.explain_shutdown(written);
        if is_shutdown {
            self.shutdowns.push(written);
        }
        let pattern = (!is_shutdown && patterns.crash.is_match(&line.text))
            .then(|| patterns.crash.matches(&line.text).into_iter().next())
            .flatten()
            .map(|index| &patterns.crash.patterns()[index]);
        let is_cause = pattern.is_some() && !is_banner(&line.text);
        let open = self.reports.last_mut().filter(|_| self.in_report);
        // An excused report must not swallow a crash that has no excuse.
        let open = open.filter(|report| {
            !report.is_excused
                || pattern.is_none()
                || excuses.explain(Symptom::Abort, &self.log.node, written)
        });
        if let Some(report) = open.filter(|report| report.continues_with(&line, written, pattern)) {
            report.cause = report.cause.or(is_cause.then_some(report.lines.len()));
            report.lines.push(line.clone());
            report.announces_shutdown |= is_shutdown && report.is_one_entry();
        } else {
            self.in_report = false;
            if let Some(pattern) = pattern {
                let is_excused = excuses.explain(Symptom::Abort, &self.log.node, written);
                let alike = self.reports.iter().filter(|report| report.is_excused == is_excused);
                if alike.count() < REPORTS_MAX {
                    let pattern = pattern.clone();
                    let lines = vec![line.clone()];
                    let cause = is_cause.then_some(0);
                    self.reports.push(CrashReport {
                        pattern,
                        written,
                        lines,
                        cause,
                        is_excused,
                        announces_shutdown: false,
                    });
                    self.in_report = true;
                } else if is_excused {
                    self.excused += 1;
                } else {
                    self.unlisted += 1;
                }
            }
        }
        if self.last.len() == LAST_LINES {
            self.last.pop_front();
        }
        self.last.push_back(line);
    }

    /// The last lines that were written in an interval that ends with a death or with the run.
    pub(super) fn last_lines(&self, during: Span) -> Vec<LogLine> {
        let kept = self.before_deaths.iter().find(|(time, _)| *time == during.to_ns);
        let mut lines =
            kept.and_then(|(_, lines)| lines.clone()).unwrap_or_else(|| self.last.clone().into());
        lines.retain(|line| line.time_ns.is_none_or(|time| time >= during.from_ns));
        lines
    }
}

impl CrashReport {
    /// Whether a line, which may match a crash `pattern` itself, belongs to this report.
    fn continues_with(&self, line: &LogLine, written: Span, pattern: Option<&String>) -> bool {
        let has_banner = is_banner(&self.lines[0].text);
        let slack_ns = if has_banner && pattern.is_none() { HANDLER_NS } else { 0 };
        // The intervals of consecutive polls overlap.
        written.overlaps(Span { to_ns: self.written.to_ns + slack_ns, ..self.written })
            && self.lines.len() < REPORT_LINES_MAX
            && (pattern != Some(&self.pattern) || self.is_chained())
            && (!line.begins_entry() || has_banner)
    }

    /// Whether its lines are one entry for certain, which only a log with timestamps shows.
    fn is_one_entry(&self) -> bool {
        self.lines[0].begins_entry() && !self.lines[1..].iter().any(LogLine::begins_entry)
    }

    /// Whether Python has announced the traceback of a further exception.
    fn is_chained(&self) -> bool {
        let previous = self.lines.iter().rfind(|line| !line.text.is_empty());
        previous.is_some_and(|line| line.text.contains("the above exception"))
    }
}
