//! Reports node log lines that match the system's crash patterns.

use deposed_history::History;
use regex::Regex;

use crate::{Analysis, Anomaly, AnomalyKind, Budget, Checker};

/// A line that matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogMatch {
    /// The node.
    pub node: String,
    /// The log file.
    pub file: String,
    /// The line's number, from 1.
    pub number: u64,
    /// The line.
    pub line: String,
    /// The pattern.
    pub pattern: String,
}

/// At most this many matches are listed; all are counted.
const LISTED_MAX: usize = 16;

/// Reports crashes found in node logs. It does not use the history.
#[derive(Debug, Clone, Default)]
pub struct LogPatterns {
    /// The regular expressions that were searched for.
    pub patterns: Vec<String>,
    /// The number of files searched.
    pub files: usize,
    /// The matching lines.
    pub matches: Vec<LogMatch>,
    /// The number of further matches that an injected fault excuses.
    pub excused: u64,
}

impl LogPatterns {
    /// Verifies that a reported line matches one of the patterns.
    fn verifies(&self, anomaly: &Anomaly) -> bool {
        let shown = |found: &&LogMatch| anomaly.sentences == [sentence(found)];
        self.matches.iter().filter(shown).any(|found| {
            let asked = self.patterns.contains(&found.pattern);
            asked && Regex::new(&found.pattern).is_ok_and(|regex| regex.is_match(&found.line))
        })
    }
}

fn sentence(found: &LogMatch) -> String {
    let LogMatch { node, file, number, pattern, .. } = found;
    format!("Line {number} of {file} on {node} matches {pattern:?}, which marks a crash.")
}

impl Checker for LogPatterns {
    fn name(&self) -> &str {
        "log-patterns"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let anomalies = self.matches.iter().take(LISTED_MAX).map(|found| Anomaly {
            kind: AnomalyKind::Crash,
            key: None,
            summary: format!("{} logged: {}", found.node, found.line.trim()),
            sentences: vec![sentence(found)],
            witness: Vec::new(),
            edges: Vec::new(),
        });
        let count = self.matches.len() as u64;
        let (patterns, files) = (self.patterns.len(), self.files);
        let mut summary = format!("{count} matches of {patterns} patterns in {files} files");
        if self.excused > 0 {
            summary += &format!("; {} more excused by faults", self.excused);
        }
        Analysis {
            anomaly_count: count,
            ..Analysis::from_findings(self.name(), summary, anomalies.collect(), Vec::new())
        }
        .verified(history, budget, |anomaly| self.verifies(anomaly))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Verdict;

    #[test]
    fn a_crash_in_a_log_is_a_violation_and_silence_is_not() {
        let quiet = LogPatterns { patterns: vec!["panic:".into()], files: 3, ..Default::default() };
        let history = History::default();
        assert_eq!(quiet.check(&history, &Budget::unlimited()).verdict, Verdict::Valid);
        let found = LogMatch {
            node: "n1".into(),
            file: "store.log".into(),
            number: 7,
            line: "panic: nil map".into(),
            pattern: "panic:".into(),
        };
        let loud = LogPatterns { matches: vec![found; 20], ..quiet };
        let analysis = loud.check(&history, &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Invalid);
        assert_eq!((analysis.anomalies.len(), analysis.anomaly_count), (16, 20));

        // A line that matches none of the patterns is not a violation, even if it is passed in as one.
        for (line, pattern) in [("all is well", "panic:"), ("fatal: x", "fatal")] {
            let wrong =
                LogMatch { line: line.into(), pattern: pattern.into(), ..loud.matches[0].clone() };
            let checker = LogPatterns { matches: vec![wrong], ..loud.clone() };
            assert_eq!(checker.check(&history, &Budget::unlimited()).verdict, Verdict::Unknown);
        }
    }
}
