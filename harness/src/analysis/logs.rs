//! Opens the nodes' logs in a run directory, and extracts the lines of an interval.

use std::fs::File;
use std::io::{self, BufReader};

use deposed_analysis::{Folder, LogExcerpt, LogLine, LogReader};
use deposed_core::{CollectedLog, Span};

use crate::run_dir::RunDir;

/// Opens the copy of a log, unless it lies outside the run directory or has lost its end.
pub(super) fn open(dir: &RunDir, log: &CollectedLog) -> io::Result<BufReader<File>> {
    let file = File::open(dir.resolve(&log.file)?)?;
    if file.metadata()?.len() < log.bytes {
        return Err(io::Error::other("it was truncated after it was collected"));
    }
    Ok(BufReader::new(file))
}

/// The choice of lines from a log.
pub struct Selection<'a> {
    /// The interval in which the lines were written.
    pub window: Span,
    /// A further condition on their text.
    pub filter: &'a dyn Fn(&str) -> bool,
    /// Whether lines that repeat are folded into one.
    pub fold: bool,
    /// The most lines.
    pub limit: usize,
}

/// Extracts lines from a log. A line whose time is unknown belongs to every interval.
pub(super) fn excerpt(
    dir: &RunDir,
    reader: &LogReader,
    log: &CollectedLog,
    Selection { window, filter, fold, limit }: &Selection<'_>,
) -> io::Result<LogExcerpt> {
    let mut folder = Folder::default();
    let mut lines = Vec::new();
    reader.read(log, open(dir, log)?, |line: LogLine| {
        let within =
            line.time_ns.is_none_or(|time| (window.from_ns..=window.to_ns).contains(&time));
        // A line without a timestamp is dated by the poll that saw it, which may have come late.
        let may_be_within = |written: Span| !line.stamped && written.overlaps(*window);
        let within = within || log.written(line.number).is_some_and(may_be_within);
        match fold {
            _ if !within || !filter(&line.text) => {}
            true => folder.push(line),
            false => lines.push(line),
        }
    })?;
    Ok(LogExcerpt::new(log, if *fold { folder.into_lines() } else { lines }, *limit))
}
