//! The bounds on the offset that a group has committed in one partition.
//!
//! A commit overwrites the one before it, even with a lower offset. Say that a commit of 9 is acknowledged. The
//! group may still be at 4 if a commit of 4 overlapped it, came later, or had timed out and may land at any time.

use std::collections::BTreeMap;

use deposed_history::{Call, Outcome, Position};

/// The requests so far that may have taken effect.
#[derive(Default)]
pub(super) struct Commits {
    /// Those that were answered, each with its last offset, by that answer. One that failed may have landed in part.
    answered: BTreeMap<Position, (Call, i64)>,
    lowest_unanswered: Option<i64>,
    highest: Option<i64>,
}

impl Commits {
    /// Adds a request to mark everything up to `last` as consumed.
    pub(super) fn add(&mut self, call: Call, last: i64) {
        self.highest = self.highest.max(Some(last));
        if call.outcome() == Outcome::Info {
            self.lowest_unanswered = Some(self.lowest_unanswered.unwrap_or(last).min(last));
        } else {
            self.answered.insert(call.last_event(), (call, last));
        }
    }

    pub(super) const fn highest_asked(&self) -> Option<i64> {
        self.highest
    }

    /// Returns the invocation of a commit because of which an offset has counted as consumed ever `since` an event.
    pub(super) fn surely_covering(&self, offset: i64, since: Position) -> Option<Position> {
        // The commit that began last overwrites the most, and need not be the one that was answered last.
        let mut latest = None;
        for (&answer, (call, _)) in self.answered.range(..since).rev() {
            if Some(answer) < latest {
                break;
            }
            latest = latest.max(call.acknowledgement().map(|_| call.invocation()));
        }
        let commit = latest?;
        let not_overwritten = self.answered.range(commit..).map(|(_, &(_, last))| last);
        not_overwritten.chain(self.lowest_unanswered).all(|last| last >= offset).then_some(commit)
    }
}
