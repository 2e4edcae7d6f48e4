//! Splits a log into lines, and gives each line a time in the run.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};

use deposed_core::{CollectedLog, Span, WrongTime, wrong_times};
use deposed_history::{History, injections};
use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;

/// The length to which lines are cut.
const LINE_BYTES_MAX: u64 = 16 << 10;
/// The most lines that are held in memory.
const BUFFER_LINES: usize = 4096;
/// The time for which a store may buffer a line. An older timestamp comes from another clock.
const BUFFERING_NS: i64 = 5_000_000_000;
/// The error of the measured offset of a node's clock that is tolerated.
const CLOCK_ERROR_NS: i64 = 500_000_000;

/// A line of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// The line number in the run directory's copy, from 1.
    pub number: u64,
    /// Nanoseconds since the start of the run, negative during setup. `None` if the run directory
    /// does not say when the line was seen.
    pub time_ns: Option<i64>,
    /// Whether the time comes from the line's own timestamp. Otherwise it is the time at which the
    /// line was seen, which is up to one poll late.
    pub stamped: bool,
    /// The content.
    pub text: String,
    /// The number of later lines that differ only in their numbers and were folded into this one.
    #[serde(default)]
    pub repeats: u64,
}

impl LogLine {
    /// Whether the text has a timestamp, and so does not continue the previous line.
    pub(crate) fn begins_entry(&self) -> bool {
        Timestamp::find(&self.text).is_some()
    }
}

/// The reader of the logs of one run.
#[derive(Debug)]
pub struct LogReader {
    start_wall_ns: Option<i64>,
    wrong_clocks: BTreeMap<String, Vec<WrongTime>>,
}

impl LogReader {
    /// Creates a reader. The history says when the run began and when clocks were wrong.
    pub fn new(history: &History) -> Self {
        let end_ns = history.ops().next_back().map_or(0, |op| op.time());
        Self {
            start_wall_ns: history.header().start_wall_ns,
            wrong_clocks: wrong_times(&injections(history), end_ns),
        }
    }

    /// Calls `each` with every line of `input`, the contents of `log`, however long or badly encoded.
    ///
    /// # Errors
    /// If `input` cannot be read.
    pub fn read(
        &self,
        log: &CollectedLog,
        mut input: impl BufRead,
        mut each: impl FnMut(LogLine),
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        let mut lines = Vec::<LogLine>::new();
        for number in 1.. {
            bytes.clear();
            let ended = (&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)? == 0;
            if ended || lines.len() == BUFFER_LINES {
                keep_order(&mut lines);
                lines.drain(..).for_each(&mut each);
            }
            if ended {
                break;
            }
            if bytes.pop_if(|byte| *byte == b'\n').is_none() {
                input.skip_until(b'\n')?;
            }
            let text = String::from_utf8_lossy(&bytes).into_owned();
            let written = log.written(number);
            let own = written.and_then(|written| self.own_time(log, written, &text));
            let time_ns = own.or(written.map(|written| written.to_ns));
            lines.push(LogLine { number, time_ns, stamped: own.is_some(), text, repeats: 0 });
        }
        Ok(())
    }

    /// Converts a line's timestamp, unless it contradicts the interval in which it was `written`.
    fn own_time(&self, log: &CollectedLog, written: Span, text: &str) -> Option<i64> {
        let stamp = Timestamp::find(text)?;
        let mut wrong = self.wrong_clocks.get(&log.node).into_iter().flatten();
        if wrong
            .any(|w| written.overlaps(Span { from_ns: w.from_ns as i64, to_ns: w.to_ns as i64 }))
        {
            return None;
        }
        let seen_wall_ns =
            self.start_wall_ns?.checked_add(written.to_ns)?.checked_add(log.clock_offset_ns)?;
        let time = written.to_ns.saturating_sub(stamp.age_at(seen_wall_ns));
        let plausible = written.from_ns.saturating_sub(BUFFERING_NS)
            ..=written.to_ns.saturating_add(CLOCK_ERROR_NS);
        // A timestamp of whole seconds is rounded down.
        let earliest = written.from_ns.min(time.saturating_add(stamp.resolution_ns - 1));
        plausible.contains(&time).then(|| time.max(earliest).min(written.to_ns))
    }
}

/// Moves each line without a timestamp back, so that it is no later than the line after it.
fn keep_order(lines: &mut [LogLine]) {
    let mut next = i64::MAX;
    for line in lines.iter_mut().rev() {
        if !line.stamped {
            line.time_ns = line.time_ns.map(|time| time.min(next));
        }
        next = line.time_ns.unwrap_or(next);
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::Batch;
    use deposed_history::Header;

    use super::*;

    fn read(log: &CollectedLog, text: &[u8]) -> Vec<LogLine> {
        let header = Header { start_wall_ns: Some(0), ..Header::default() };
        let mut lines = Vec::new();
        let reader = LogReader::new(&History::from_ops(header, &[]));
        reader.read(log, text, |line| lines.push(line)).unwrap();
        lines
    }

    #[test]
    fn a_line_without_a_usable_timestamp_gets_the_time_at_which_it_was_seen() {
        let written = Span { from_ns: 10_000_000_000, to_ns: 11_000_000_000 };
        let log = CollectedLog {
            batches: vec![Batch { last_line: 5, written }],
            clock_offset_ns: 60_000_000_000,
            ..CollectedLog::default()
        };
        let text = b"0:01:10.2 a\ntrace\n0:01:10.7 b\n0:04:00.0 another clock\npanic\nunseen";
        let times =
            read(&log, text).into_iter().map(|l| (l.time_ns.map(|t| t / 100_000_000), l.stamped));
        let seen = (Some(110), false);
        assert_eq!(
            Vec::from_iter(times),
            [(Some(102), true), (Some(107), false), (Some(107), true), seen, seen, (None, false)]
        );
    }

    #[test]
    fn long_lines_and_broken_text_are_read_to_the_end() {
        let bytes = [&[b'x'; 100_000][..], b"\n\xff\xfe second\nthird"].concat();
        let lines = read(&CollectedLog::default(), &bytes);
        assert_eq!(lines[0].text.len(), LINE_BYTES_MAX as usize);
        assert_eq!((lines.len(), lines[2].number, &*lines[2].text), (3, 3, "third"));
    }
}
