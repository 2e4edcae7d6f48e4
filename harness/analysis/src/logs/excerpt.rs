//! Shortens a log by folding the lines that repeat.

use std::collections::HashMap;

use deposed_core::CollectedLog;
use serde::{Deserialize, Serialize};

use super::reader::LogLine;

/// The longest pause between two similar lines that are folded. After it, the line is news again.
const REPEAT_PAUSE_NS: i64 = 3_000_000_000;

/// The lines of a node's log from some interval of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExcerpt {
    /// The node's name.
    pub node: String,
    /// The file, relative to the run directory.
    pub file: String,
    /// The lines, in order.
    pub lines: Vec<LogLine>,
    /// The number of lines that were left out of the middle.
    pub omitted: u64,
}

impl LogExcerpt {
    /// Creates an excerpt of at most `limit` lines. If there are more, the first and the last stay.
    pub fn new(log: &CollectedLog, mut lines: Vec<LogLine>, limit: usize) -> Self {
        let excess = lines.len().saturating_sub(limit);
        let start = limit.div_ceil(2).min(lines.len());
        let omitted = lines.drain(start..start + excess).map(|line| 1 + line.repeats).sum();
        Self { node: log.node.clone(), file: log.file.clone(), lines, omitted }
    }
}

/// Collects lines, and folds each into a recent one that differs only in its numbers.
#[derive(Debug, Default)]
pub struct Folder {
    lines: Vec<LogLine>,
    /// For each shape of line, the index of the line that stands for it and when it last occurred.
    recent: HashMap<String, (usize, i64)>,
}

impl Folder {
    /// Adds the next line.
    pub fn push(&mut self, line: LogLine) {
        let time = line.time_ns.unwrap_or_default();
        let shape = shape(&line.text);
        match self.recent.get_mut(&shape) {
            Some((index, last)) if time.saturating_sub(*last) <= REPEAT_PAUSE_NS => {
                self.lines[*index].repeats += 1;
                *last = time;
            }
            _ => {
                self.recent.insert(shape, (self.lines.len(), time));
                self.lines.push(line);
            }
        }
    }

    /// Returns the lines that were not folded into another.
    pub fn into_lines(self) -> Vec<LogLine> {
        self.lines
    }
}

/// The words of a line that contain no digit.
fn shape(text: &str) -> String {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_folded_until_they_pause_and_both_ends_of_an_excerpt_stay() {
        let mut folder = Folder::default();
        let texts =
            [(0, "retry 1"), (1, "lost a3f"), (2, "retry 2"), (4, "retry 3"), (9, "retry 4")];
        for (second, text) in texts {
            let time_ns = Some(second * 1_000_000_000);
            folder.push(LogLine { time_ns, text: text.into(), ..LogLine::default() });
        }
        let excerpt = LogExcerpt::new(&CollectedLog::default(), folder.into_lines(), 2);
        let kept: Vec<_> = excerpt.lines.iter().map(|line| (&*line.text, line.repeats)).collect();
        assert_eq!((kept, excerpt.omitted), (vec![("retry 1", 2), ("retry 4", 0)], 1));
    }
}
