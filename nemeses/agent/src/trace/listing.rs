//! The list of the crash points that a service has passed.

use std::collections::HashMap;
use std::time::Duration;

use super::{Call, Point, SeenPoint};

/// The number of distinct points that are listed, of files and of log lines each. A service that
/// puts variable words into its log cannot crowd out its file operations.
const LIMIT: usize = 500;

/// Crash points with their counts, in order of first appearance.
#[derive(Default)]
pub(super) struct Listing {
    entries: Vec<Entry>,
    positions: HashMap<Point, usize>,
    /// The position of the point that was passed last.
    previous: Option<usize>,
    /// The number of calls that were not counted because there were too many distinct points.
    pub(super) uncounted: u64,
}

struct Entry {
    seen: SeenPoint,
    /// Whether the point is a log line that came directly before or after a file operation.
    borders_change: bool,
}

fn is_log(point: &Point) -> bool {
    point.call == Call::Log
}

impl Listing {
    /// Counts a call at `time` since tracing began.
    pub(super) fn add(&mut self, point: Point, time: Duration) {
        let logs = is_log(&point);
        let position = match self.positions.get(&point) {
            Some(&position) => position,
            None if self.positions.keys().filter(|known| is_log(known) == logs).count() < LIMIT => {
                self.positions.insert(point.clone(), self.entries.len());
                let seen = SeenPoint { point, count: 0, first_ms: time.as_millis() as u64 };
                self.entries.push(Entry { seen, borders_change: false });
                self.entries.len() - 1
            }
            None => return self.uncounted += 1,
        };
        self.entries[position].seen.count += 1;
        if let Some(previous) = self.previous.replace(position)
            && is_log(&self.entries[previous].seen.point) != logs
        {
            self.entries[if logs { position } else { previous }].borders_change = true;
        }
    }

    /// Returns the points. Of a series of log lines between two file operations only the first and
    /// the last are included: a crash at any of them leaves the same files, and a start-up banner
    /// alone can have a hundred. Without any file operation the service may be using `mmap`, and
    /// all lines are included.
    pub(super) fn points(&self) -> Vec<SeenPoint> {
        let only_logs = self.positions.keys().all(is_log);
        let is_listed =
            |entry: &&Entry| only_logs || entry.borders_change || !is_log(&entry.seen.point);
        self.entries.iter().filter(is_listed).map(|entry| entry.seen.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists a sequence in which capital letters are writes and the others are log lines.
    fn listed(sequence: &str) -> String {
        let mut listing = Listing::default();
        for letter in sequence.chars() {
            let call = if letter.is_uppercase() { Call::Write } else { Call::Log };
            listing.add(Point { call, subject: letter.into() }, Duration::ZERO);
        }
        let points = listing.points();
        points.iter().map(|seen| seen.point.subject.repeat(seen.count as usize)).collect()
    }

    #[test]
    fn log_lines_are_listed_where_they_border_a_file_operation() {
        assert_eq!(listed("abcXdefYgh"), "cXdfYg");
        assert_eq!(listed("abcXbX"), "bbcXX");
        assert_eq!(listed("abc"), "abc");
    }
}
