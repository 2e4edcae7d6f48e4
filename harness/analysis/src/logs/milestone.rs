//! Recognizes the lines in which a store tells of its own part in a failover.
//!
//! The words are those that replicated stores commonly use. A match only selects a line that a report quotes,
//! and no verdict depends on it.

use std::sync::LazyLock;

use regex::RegexSet;

/// A step of a failover that stores usually log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Milestone {
    /// A node becomes the leader.
    Promotion,
    /// A leader steps down.
    Demotion,
    /// A node throws away data that its new leader does not have.
    Discard,
}

/// The patterns, in the order in which they are tried. The first is for a step that did not take place.
const PATTERNS: [(Option<Milestone>, &str); 4] = [
    (
        None,
        r"(not|n't|no|failed to|unable to) (be |need to )?(promot|demot|step|rewind|discard|truncat)",
    ),
    (
        Some(Milestone::Discard),
        r"rewind|rewound|diverged|flushing old data|(rolling|rolled) back|starting rollback|truncating|conflict at index",
    ),
    (
        Some(Milestone::Demotion),
        r"demot(ed|ing)|step(s|ped|ping) down|bec[ao]mes? (a )?follower|(into|as) a replica|(replica|slave)of [!-~]+ enabled|entering backup|transition to secondary",
    ),
    (
        Some(Milestone::Promotion),
        r"promot(ed|ing) |promote request|bec[ao]mes? (the )?leader|master mode enabled|election (won|succeeded)|entering master|transition to primary",
    ),
];

static MATCHER: LazyLock<RegexSet> = LazyLock::new(|| {
    let patterns = PATTERNS.map(|(_, pattern)| format!("(?i-u){pattern}"));
    RegexSet::new(patterns).expect("the patterns are valid")
});

impl Milestone {
    /// Returns the step of which a log line seems to tell.
    pub fn of(line: &str) -> Option<Self> {
        let first_match = MATCHER.matches(line).into_iter().next()?;
        PATTERNS[first_match].0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_recognized_by_its_words_unless_they_are_negated() {
        for (line, expected) in [
            ("8e9e05c52164694d became leader at term 3", Some(Milestone::Promotion)),
            ("demoting self because DCS is not accessible", Some(Milestone::Demotion)),
            ("REPLICAOF 10.0.0.2:6379 enabled", Some(Milestone::Demotion)),
            ("running pg_rewind from n2", Some(Milestone::Discard)),
            ("no rewind required", None),
            ("Not promoting a standby that lags", None),
            ("ready to accept connections", None),
        ] {
            assert_eq!(Milestone::of(line), expected, "{line}");
        }
    }
}
