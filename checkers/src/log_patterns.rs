//! Reports node log lines that match the system's crash patterns.

use std::collections::BTreeSet;

use deposed_history::History;
use regex::Regex;

use crate::{Analysis, Anomaly, Budget, Checker};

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
    pub forgiven: u64,
}

impl LogPatterns {
    /// Lets what was found on some nodes pass: whoever gives up because its disk fails does right.
    pub fn forgive(&mut self, nodes: &BTreeSet<String>) {
        let before = self.matches.len();
        self.matches.retain(|found| !nodes.contains(&found.node));
        self.forgiven += (before - self.matches.len()) as u64;
    }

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
            name: "crash".into(),
            key: None,
            summary: format!("{} logged: {}", found.node, found.line.trim()),
            sentences: vec![sentence(found)],
            witness: Vec::new(),
            edges: Vec::new(),
        });
        let count = self.matches.len() as u64;
        let (patterns, files) = (self.patterns.len(), self.files);
        let mut summary = format!("{count} matches of {patterns} patterns in {files} files");
        if self.forgiven > 0 {
            summary += &format!("; {} more excused by faults", self.forgiven);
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
        let mut forgiven = loud.clone();
        forgiven.forgive(&BTreeSet::from(["n2".into()]));
        assert_eq!(forgiven.matches.len(), 20);
        forgiven.forgive(&BTreeSet::from(["n1".into()]));
        let analysis = forgiven.check(&history, &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Valid);
        assert!(analysis.summary.contains("20 more excused"), "{}", analysis.summary);
    }

    /// What the checker and the definition do not agree on, given what was found on which node and who is
    /// let pass, one after the other.
    fn differs(found: &[usize], forgiven: [usize; 2]) -> Option<String> {
        let name = |node: usize| format!("n{node}");
        let matches = found.iter().map(|&node| LogMatch {
            node: name(node),
            file: "store.log".into(),
            number: 1,
            line: "panic:".into(),
            pattern: "^panic".into(),
        });
        let patterns = vec!["^panic".into()];
        let mut checker =
            LogPatterns { patterns, matches: matches.collect(), ..Default::default() };
        for node in forgiven {
            checker.forgive(&BTreeSet::from([name(node)]));
        }
        let left = found.iter().filter(|node| !forgiven.contains(node)).count();
        let passed = found.len() - left;
        let analysis = checker.check(&History::default(), &Budget::unlimited());
        let verdict = if left > 0 { Verdict::Invalid } else { Verdict::Valid };
        let reported =
            passed == 0 || analysis.summary.contains(&format!("; {passed} more excused"));
        let of_left = |anomaly: &Anomaly| {
            let on = |node: &usize| anomaly.summary.starts_with(&format!("n{node} "));
            found.iter().any(|node| on(node) && !forgiven.contains(node))
        };
        let agrees = analysis.verdict == verdict
            && analysis.anomaly_count == left as u64
            && analysis.anomalies.len() == left.min(LISTED_MAX)
            && analysis.anomalies.iter().all(of_left)
            && analysis.summary.starts_with(&format!("{left} matches"))
            && reported;
        (!agrees).then(|| format!("{found:?}, {forgiven:?}: {analysis:#?}"))
    }

    /// Every way in which a few matches can be on three nodes, and many on one, whoever is let pass.
    fn difference() -> Option<String> {
        let few = (0..=4u32).flat_map(|length| {
            (0..3usize.pow(length)).map(move |number| {
                (0..length).map(|at| number / 3usize.pow(at) % 3).collect::<Vec<usize>>()
            })
        });
        let all = few.chain([vec![0; LISTED_MAX + 1], vec![1; 3 * LISTED_MAX]]);
        let mut each = all.flat_map(|found| {
            (0..16).filter_map(move |number| differs(&found, [number / 4, number % 4]))
        });
        each.next().or_else(believed)
    }

    /// A line that matches no pattern is not a violation, even if it is passed in as a match.
    fn believed() -> Option<String> {
        let lies = [("no panic:", "^panic"), ("fatal: x", "fatal")];
        lies.into_iter().find_map(|(line, pattern)| {
            let (node, file) = ("n1".into(), "store.log".into());
            let (line, pattern) = (line.into(), pattern.into());
            let matches = vec![LogMatch { node, file, number: 1, line, pattern }];
            let checker =
                LogPatterns { patterns: vec!["^panic".into()], matches, ..Default::default() };
            let analysis = checker.check(&History::default(), &Budget::unlimited());
            (analysis.verdict != Verdict::Unknown).then(|| format!("{analysis:#?}"))
        })
    }

    #[test]
    fn matches_agree_with_their_definition() {
        assert_eq!(difference(), None);
    }
}
