//! Finds two nodes that reported leading in the same epoch, in a store whose epochs have one leader each.
//!
//! This is Raft's Election Safety (Ongaro and Ousterhout, 2014, figure 3). Unlike two reports at the same
//! time, which are normal while an old leader is cut off, it does not depend on when the polls were made. It
//! also shows a vote that was given twice when the clients happened to lose nothing by it.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee};
use deposed_history::{History, Leader, Leadership, Position};

const NAME: &str = "epoch-claims";
const EXAMPLES_MAX: usize = 3;

/// The checker.
pub(super) struct EpochLeaders;

impl Checker for EpochLeaders {
    fn name(&self) -> &str {
        NAME
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let mut first_reports = BTreeMap::<(Option<String>, u64), (String, Position)>::new();
        let mut contested = BTreeSet::new();
        let mut anomalies = Vec::new();
        for op in history.ops() {
            for report in Leadership::parse(op).into_iter().flat_map(|poll| poll.leaders) {
                let Some(epoch) = report.epoch else { continue };
                let key = (report.group.clone(), epoch);
                let (first, first_poll) = first_reports
                    .entry(key.clone())
                    .or_insert((report.node.clone(), op.position()));
                if *first != report.node && contested.insert(key) {
                    let polls = [*first_poll, op.position()];
                    assert!(
                        is_witness(history, polls),
                        "unconfirmed: two leaders of epoch {epoch}"
                    );
                    anomalies.push(explain(first, &report, epoch, polls));
                }
            }
        }
        anomalies.truncate(EXAMPLES_MAX);
        let summary = format!("the polls show {} epochs", first_reports.len());
        let mut analysis = Analysis::from_findings(NAME, summary, anomalies, Vec::new());
        analysis.anomaly_count = contested.len() as u64;
        analysis.about(Guarantee::OneLeader)
    }
}

fn explain(first: &str, second: &Leader, epoch: u64, polls: [Position; 2]) -> Anomaly {
    let group = second.group.as_ref().map_or(String::new(), |group| format!(" of {group}"));
    let second = &second.node;
    let mut witness = Vec::from(polls);
    witness.dedup();
    let summary = format!("{first} and {second} both reported leading in epoch {epoch}{group}");
    let sentences = vec![
        format!("A poll found {first} to lead in epoch {epoch}{group}."),
        format!("The same poll or a later one found {second} to lead in that epoch."),
        "The description declares that an epoch has one leader.".into(),
    ];
    Anomaly::new(AnomalyKind::DualLeader, summary, sentences, witness)
}

/// Verifies against the raw history that two polls name different leaders of one epoch.
fn is_witness(history: &History, polls: [Position; 2]) -> bool {
    let [first, second] = polls.map(|at| Leadership::parse(history.op(at)).unwrap_or_default());
    let conflict = |a: &Leader, b: &Leader| {
        a.node != b.node && a.group == b.group && a.epoch.is_some() && a.epoch == b.epoch
    };
    first.leaders.iter().any(|a| second.leaders.iter().any(|b| conflict(a, b)))
}

#[cfg(test)]
mod tests {
    use deposed_checkers::Verdict;
    use deposed_history::Header;

    use super::*;

    /// Tries all series of three polls, in which each of two nodes may report an epoch or a group.
    #[test]
    fn the_sweep_agrees_with_trying_all_pairs() {
        let reports = [None, Some((None, None)), Some((Some(1), None)), Some((Some(2), None))];
        let reports = [&reports[..], &[Some((Some(1), Some("shard")))]].concat();
        let mut invalid = 0;
        for code in 0..reports.len().pow(6) {
            let poll = |number: u32| {
                let report_of = |(index, node): (u32, &str)| {
                    let digit = code / reports.len().pow(2 * number + index) % reports.len();
                    let (epoch, group) = reports[digit]?;
                    Some(Leader { node: node.into(), epoch, group: group.map(Into::into) })
                };
                let leaders = (0..).zip(["a", "b"]).filter_map(report_of).collect();
                Leadership { leaders, ..Leadership::default() }.to_op()
            };
            let history = History::from_ops(Header::default(), &[0, 1, 2].map(poll));
            let polls = || history.ops().map(|op| op.position());
            let expected = polls().any(|a| polls().any(|b| is_witness(&history, [a, b])));
            let verdict = EpochLeaders.check(&history, &Budget::unlimited()).verdict;
            assert_eq!(verdict == Verdict::Invalid, expected, "{code}");
            invalid += usize::from(expected);
        }
        assert!(invalid > 0);
    }
}
