//! Notices, while a run goes on, that a service has exited on purpose.

use deposed_analysis::SHUTDOWN_NS;
use deposed_core::{Death, ExitStatus};
use deposed_nemeses::AnnouncedExits;
use regex::bytes::RegexSet;

/// Pairs the deaths on one node with the log lines that announce them.
pub(super) struct Announcements {
    patterns: RegexSet,
    exits: AnnouncedExits,
    /// The time at which the last announcement was read, until a death uses it up.
    announced_ns: Option<i64>,
    /// The number of the node's deaths that have been judged.
    judged: usize,
}

impl Announcements {
    pub(super) fn new(patterns: RegexSet, exits: AnnouncedExits) -> Self {
        Self { patterns, exits, announced_ns: None, judged: 0 }
    }

    /// Searches whole lines of a log, which were read at `now_ns`.
    pub(super) fn read(&mut self, text: &[u8], now_ns: i64) {
        let mut lines = text.split(|&byte| byte == b'\n');
        if !self.patterns.is_empty()
            && lines.any(|line| self.patterns.is_match(line.trim_ascii_end()))
        {
            self.announced_ns = Some(now_ns);
        }
    }

    /// Reports the new ones among the node's `deaths` that were announced. The logs must have been read to
    /// their end.
    pub(super) fn judge(&mut self, deaths: &[Death]) {
        for death in &deaths[self.judged..] {
            let is_announced =
                self.announced_ns.take().is_some_and(|at| death.at.from_ns - at <= SHUTDOWN_NS);
            if is_announced && !death.status.is_some_and(ExitStatus::is_program_error) {
                self.exits.add(&death.node);
            }
        }
        self.judged = deaths.len();
    }
}
