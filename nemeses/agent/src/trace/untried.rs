//! Deciding, as a service reaches a crash point, whether it is a new one that is worth a fault.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::Point;
use super::listing::{Listing, is_log};

/// The number of tried points of one class of calls from which a further one must have recurred.
const CROWD: usize = 20;

/// Selects the crash points that have not been tried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Untried {
    /// The points to pass over.
    pub tried: HashSet<Point>,
    /// The points that earlier traces of the same store have listed.
    pub known: HashSet<Point>,
}

impl Untried {
    /// Returns whether to act at `point`, which is the last that was added to `listing`.
    pub(super) fn selects(&self, point: &Point, listing: &Listing) -> bool {
        if self.tried.contains(point) {
            return false;
        }
        // This includes a log line that precedes a file operation, which shows only afterwards.
        if self.known.contains(point) {
            return true;
        }
        // Random names and variable words that pass for constant make new points without end. They
        // do not recur, whereas a real point that is passed over now is known to the next trace.
        if self.tried.iter().filter(|tried| tried.call == point.call).count() >= CROWD {
            return false;
        }
        // One trace cannot tell a store that uses `mmap` from one that is still printing its banner.
        let shows_no_files =
            || !self.known.is_empty() && self.known.iter().all(is_log) && listing.has_only_logs();
        !is_log(point) || listing.borders_change(point) || shows_no_files()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::trace::Call;

    /// Traces `runs` starts of a store, each until the trigger fires, and returns the hits. In what
    /// `start` returns, words with a capital letter are writes and the others are log lines.
    fn chain(runs: usize, start: impl Fn(usize) -> String) -> Vec<String> {
        let (mut untried, mut hits) = (Untried::default(), Vec::new());
        for run in 0..runs {
            let mut listing = Listing::default();
            for word in start(run).split(' ') {
                let call = if word.contains(char::is_uppercase) { Call::Write } else { Call::Log };
                let point = Point { call, subject: word.into() };
                listing.add(point.clone(), Duration::ZERO);
                if untried.selects(&point, &listing) {
                    hits.push(word.to_owned());
                    untried.tried.insert(point);
                    break;
                }
            }
            // As in the controller, a trace that ends in the banner adds nothing.
            if !listing.has_only_logs() || untried.known.iter().all(is_log) {
                untried.known.extend(listing.points().into_iter().map(|seen| seen.point));
            }
        }
        hits
    }

    #[test]
    fn a_chain_tries_each_listed_point_once() {
        assert_eq!(chain(9, |_| "a b c X d e f Y X g h".into()), ["X", "c", "d", "Y", "f", "g"]);
        assert_eq!(chain(9, |_| "a b c".into()), ["a", "b", "c"]);
    }

    #[test]
    fn endless_points_do_not_starve_the_others() {
        let hits = chain(3 * CROWD, |run| format!("Random{run} word{run} X y"));
        assert_eq!(hits[2 * CROWD..], ["X", "y"]);
    }
}
