//! Searches collected node logs for crashes, and extracts the lines around an anomaly.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use chrono::{DateTime, NaiveDateTime};
use deposed_analysis::{ExcerptReason, LogExcerpt, LogLine};
use deposed_checkers::{LogMatch, LogPatterns};
use deposed_core::plan::Plan;
use deposed_history::Episode;
use regex::{Regex, RegexSet};

use crate::run_dir::CollectedLog;

/// Length to which lines are truncated while reading.
const LINE_BYTES_MAX: u64 = 16 << 10;
/// Number of matches, or lines of an excerpt, that are kept per file.
const LINES_MAX: usize = 40;
/// Margin before and after an anomaly from which lines are extracted.
const AROUND_NS: i64 = 1_500_000_000;

/// Searches logs for crash patterns. A match is excused if it was logged after a fault that may
/// crash the store began on that node. Also returns a message for each incomplete search.
pub(super) fn find_crashes(
    dir: &Path,
    logs: &[CollectedLog],
    patterns: &[String],
    episodes: &[Episode],
) -> (LogPatterns, Vec<String>) {
    let mut found =
        LogPatterns { patterns: patterns.to_vec(), files: logs.len(), ..LogPatterns::default() };
    let set = match RegexSet::new(patterns) {
        Ok(set) => set,
        Err(error) => return (found, vec![format!("invalid crash pattern: {error}")]),
    };
    let mut gaps = Vec::new();
    for CollectedLog { node, file, bytes, lines_before } in logs {
        let fault =
            episodes.iter().find(|episode| episode.excuses_crash() && episode.nodes.contains(node));
        let excused_after =
            fault.map_or(Some(u64::MAX), |fault| lines_before.get(&fault.id).copied());
        let (path, limit, mut undated) = (dir.join(file), found.matches.len() + LINES_MAX, false);
        let read = lines(&path, |number, line| {
            let Some(index) = set.matches(line).iter().next() else { return };
            match excused_after {
                None => undated = true,
                Some(last) if number > last => found.excused += 1,
                Some(_) if found.matches.len() == limit => {}
                Some(_) => {
                    let (node, file, pattern) =
                        (node.clone(), file.clone(), patterns[index].clone());
                    found.matches.push(LogMatch { node, file, number, line: line.into(), pattern });
                }
            }
        });
        match read.and_then(|()| path.metadata()) {
            Err(error) => gaps.push(format!("{file} could not be searched for crashes: {error}")),
            Ok(metadata) if metadata.len() < *bytes => {
                gaps.push(format!("{file} was truncated after it was collected"))
            }
            Ok(_) if undated => gaps.push(format!(
                "{file} shows a crash that may precede the fault that would excuse it"
            )),
            Ok(_) => {}
        }
    }
    (found, gaps)
}

/// Groups crash matches into excerpts for the report.
pub(super) fn crash_excerpts(found: &LogPatterns) -> Vec<LogExcerpt> {
    let line =
        |hit: &LogMatch| LogLine { number: hit.number, wall_ns: None, text: hit.line.clone() };
    let groups = found.matches.chunk_by(|a, b| a.file == b.file && a.pattern == b.pattern);
    groups
        .map(|hits| {
            let LogMatch { node, file, pattern, .. } = hits[0].clone();
            LogExcerpt {
                node,
                file,
                interest: ExcerptReason::Crash { pattern },
                lines: hits.iter().map(line).collect(),
                omitted: 0,
            }
        })
        .collect()
}

/// Extracts the lines logged around a window, given in nanoseconds since the Unix epoch.
pub(super) fn excerpts_around(
    dir: &Path,
    logs: &[CollectedLog],
    plan: &Plan,
    (from, to): (i64, i64),
) -> Vec<LogExcerpt> {
    let (window, timestamp) = (from - AROUND_NS..=to + AROUND_NS, Timestamp::new());
    let excerpt = |CollectedLog { node, file, .. }: CollectedLog| {
        let host = plan.environment.as_ref().and_then(|environment| environment.nodes.get(&node));
        let zone_s = host.map_or(0, |host| host.utc_offset_s.into());
        let (mut kept, mut omitted) = (Vec::new(), 0);
        lines(&dir.join(&file), |number, text| {
            match timestamp.parse(text, zone_s).filter(|time| window.contains(time)) {
                None => {}
                Some(_) if kept.len() == LINES_MAX => omitted += 1,
                wall_ns => kept.push(LogLine { number, wall_ns, text: text.into() }),
            }
        })
        .ok()?;
        (!kept.is_empty()).then_some(LogExcerpt {
            node,
            file,
            interest: ExcerptReason::Near,
            lines: kept,
            omitted,
        })
    };
    logs.iter().cloned().filter_map(excerpt).collect()
}

/// Calls `each` with the number and text of every line, however long or badly encoded.
fn lines(path: &Path, mut each: impl FnMut(u64, &str)) -> io::Result<()> {
    let mut reader = BufReader::new(File::open(path)?);
    let mut line = Vec::new();
    for number in 1.. {
        line.clear();
        if io::Read::take(&mut reader, LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        if line.last() == Some(&b'\n') {
            line.pop();
        } else {
            reader.skip_until(b'\n')?;
        }
        each(number, &String::from_utf8_lossy(&line));
    }
    Ok(())
}

/// A parser for the timestamp near the start of a log line.
struct Timestamp(Regex);

impl Timestamp {
    fn new() -> Self {
        let date_and_time = r"(\d{4})[-/](\d\d)[-/](\d\d)[T ](\d\d:\d\d:\d\d)([.,]\d{1,9})?";
        let zone = r"(?: ?(Z|[+-]\d\d:?\d\d))?";
        Self(
            Regex::new(&format!("^.{{0,40}}?{date_and_time}{zone}")).expect("the pattern is valid"),
        )
    }

    /// Nanoseconds since the Unix epoch. A line that names no zone is `zone_s` ahead of UTC.
    fn parse(&self, line: &str, zone_s: i64) -> Option<i64> {
        let found = self.0.captures(line)?;
        let fraction =
            found.get(5).map_or_else(|| ".0".to_owned(), |f| f.as_str().replace(',', "."));
        let local = format!("{}-{}-{} {}{fraction}", &found[1], &found[2], &found[3], &found[4]);
        if let Some(zone) = found.get(6) {
            let zone = if zone.as_str() == "Z" { "+00:00" } else { zone.as_str() };
            let whole = format!("{local} {zone}");
            let time = DateTime::parse_from_str(&whole, "%Y-%m-%d %H:%M:%S%.f %z").ok()?;
            return time.timestamp_nanos_opt();
        }
        let time = NaiveDateTime::parse_from_str(&local, "%Y-%m-%d %H:%M:%S%.f").ok()?;
        Some(time.and_utc().timestamp_nanos_opt()? - zone_s * 1_000_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_timestamp_formats_are_parsed() {
        let stamp = Timestamp::new();
        let expected = Some(1_764_434_124_123_456_000);
        for line in [
            "2025-11-29 16:35:24.123456 I | raft: became leader",
            "2025/11/29 16:35:24.123456 [INF] started",
            "[2025-11-29 16:35:24,123456] INFO started",
            "{\"level\":\"info\",\"ts\":\"2025-11-29T16:35:24.123456Z\",\"msg\":\"started\"}",
            "time=2025-11-29T18:35:24.123456+02:00 level=info",
        ] {
            assert_eq!(stamp.parse(line, 0), expected, "{line}");
        }
        let local = "2025-11-29 18:35:24.123456 in a zone of its own";
        assert_eq!(stamp.parse(local, 7200), expected);
        assert_eq!(stamp.parse("no time here", 0), None);
    }

    #[test]
    fn long_lines_and_broken_text_are_read_to_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut bytes = vec![b'x'; 100_000];
        bytes.extend_from_slice(b"\n\xff\xfe second\nthird");
        std::fs::write(&path, bytes).unwrap();
        let mut seen = Vec::new();
        lines(&path, |number, line| seen.push((number, line.len().min(20_000)))).unwrap();
        assert_eq!(seen.len(), 3);
        assert_eq!(seen[0], (1, LINE_BYTES_MAX as usize));
        assert_eq!(seen[2], (3, 5));
    }

    /// Returns one injection for each word, such as `kill:n1`.
    fn injections(script: &str) -> Vec<Episode> {
        use deposed_history::{FaultAction, FaultEvent, Header, History};
        let ops = (1..).zip(script.split_whitespace()).map(|(id, word)| {
            let (fault, node) = word.split_once(':').unwrap();
            let event = FaultEvent {
                fault: fault.into(),
                id,
                lane: fault.into(),
                action: FaultAction::Inject,
                choice: serde_json::json!({ "excuses_crash": fault == "corrupt" }).into(),
                nodes: vec![node.into()],
                evidence: None,
            };
            event.to_op()
        });
        deposed_history::episodes(&History::from_ops(Header::default(), &Vec::from_iter(ops)))
    }

    #[test]
    fn a_crash_is_excused_only_if_it_was_logged_after_the_fault() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("log"), "panic: early\nok\npanic: late\n").unwrap();
        let log = CollectedLog {
            node: "n1".into(),
            file: "log".into(),
            bytes: 28,
            lines_before: [(1, 1)].into(),
        };
        let search = |script, log: &CollectedLog| {
            let episodes = injections(script);
            let (found, gaps) =
                find_crashes(dir.path(), std::slice::from_ref(log), &["^panic".into()], &episodes);
            (found.matches.iter().map(|found| found.number).collect::<Vec<_>>(), gaps.len())
        };
        assert_eq!(search("corrupt:n1", &log), (vec![1], 0));
        assert_eq!(search("corrupt:n2", &log), (vec![1, 3], 0));
        assert_eq!(search("kill:n1", &log), (vec![1, 3], 0));
        assert_eq!(search("kill:n1 corrupt:n1", &log), (vec![], 1), "the position is unknown");
        assert_eq!(search("", &CollectedLog { bytes: 99, ..log.clone() }), (vec![1, 3], 1));
        assert_eq!(search("", &CollectedLog { file: "gone".into(), ..log }), (vec![], 1));
    }
}
