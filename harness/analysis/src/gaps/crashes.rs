//! Gaps of a run in which the store died or stayed down.

use std::collections::BTreeMap;

use deposed_history::{Episode, ServiceChange};

use super::Gap;
use crate::Assessment;

/// Reports the first time that the store died or stayed down on each node, unless an injected
/// fault accounts for it.
pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let (history, episodes) = (assessment.run.history, &assessment.faults);
    let on = |node: &str| {
        episodes.iter().filter(|e| e.nodes.iter().any(|n| n == node)).collect::<Vec<_>>()
    };
    let damaged =
        |node: &str, by: u64| on(node).iter().any(|e| e.excuses_crash() && e.begin.time <= by);
    let mut failures = BTreeMap::new();
    let mut report = |node: &str, time: u64, message: String| {
        if !damaged(node, time) {
            failures.entry(node.to_owned()).or_insert(message);
        }
    };
    for episode in episodes {
        for (node, reason) in episode.failed_restarts() {
            let time = episode.healed.unwrap_or(episode.begin).time;
            report(
                node,
                time,
                format!("the store failed to restart on {node} after {}: {reason}", episode.fault),
            );
        }
    }
    for op in history.ops() {
        let Some(ServiceChange { node, service, running: false, within_ns }) =
            ServiceChange::parse(op)
        else {
            continue;
        };
        let (earliest, latest) = (op.time().saturating_sub(within_ns), op.time());
        let overlaps = |e: &&Episode| {
            e.begin.time <= latest && e.healed.is_none_or(|end| earliest <= end.time)
        };
        if !on(&node).iter().any(overlaps) {
            let seconds = latest / 1_000_000_000;
            report(
                &node,
                latest,
                format!(
                    "{service} died on {node} about {seconds} s into the run, outside any injected fault; see nodes/{node}/"
                ),
            );
        }
    }
    for (node, reason) in &assessment.run.record.not_recovered {
        report(
            node,
            u64::MAX,
            format!("the store did not recover on {node} after all faults were healed: {reason}"),
        );
    }
    failures.into_values().map(Gap::new).collect()
}

#[cfg(test)]
mod tests {
    use crate::script::assert_gap;

    #[test]
    fn a_fault_excuses_only_later_failures_on_its_own_nodes() {
        for (script, expected) in [
            ("kill:n1 die:n1 heal:n1", ""),
            ("die:n1 kill:n1 heal:n1", "db died on n1"),
            ("kill:n1 heal:n1 die:n1", "db died on n1"),
            ("corrupt:n1 die:n2 heal:n1", "db died on n2"),
            ("corrupt:n1 heal:n1 die:n1", ""),
            ("die:n1 corrupt:n1 heal:n1", "db died on n1"),
            (
                "kill:n1 no-restart:n1 corrupt:n1 heal:n1",
                "failed to restart on n1 after kill: bad log",
            ),
            ("corrupt:n1 no-restart:n1", ""),
        ] {
            assert_gap(&format!("ok:n1 ok:n2 {script}"), expected);
        }
    }
}
