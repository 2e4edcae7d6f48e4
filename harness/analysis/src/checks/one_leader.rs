//! Proves from the servers that replies name that two nodes led at once, for any workload.
//!
//! If one node acknowledged a write in some epoch, and a write that began later was acknowledged by
//! another node in the same or an earlier epoch, then the second node led when it should not have.
//! Appends and fenced writes whose results name the server are left to the fencing checker, which also
//! considers their reads. A client in Rust may name it only beside the result.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, DualLeaderWindow, Guarantee, Occurrences,
};
use deposed_core::Function;
use deposed_history::fencing::Served;
use deposed_history::{History, Position, Server, groups, leadership};

use crate::leadership::{AcknowledgedWrite, acknowledged_writes};
use crate::{is_write, split};

const NAME: &str = "one-leader";
const EXAMPLES_MAX: usize = 3;

/// The checker.
pub(super) struct OneLeader;

/// A write that names its primary's epoch.
#[derive(Clone, Copy)]
struct Write<'h> {
    write: AcknowledgedWrite<'h>,
    epoch: u64,
}

impl OneLeader {
    /// Returns whether any reply gives this checker something to check.
    pub(super) fn applies_to(history: &History) -> bool {
        !comparable_writes(history).is_empty()
    }
}

impl Checker for OneLeader {
    fn name(&self) -> &str {
        NAME
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let objects = comparable_writes(history);
        let total: usize = objects.values().map(Vec::len).sum();
        let mut found: BTreeMap<AnomalyKind, Occurrences> = BTreeMap::new();
        let mut windows: BTreeMap<(&str, u64), DualLeaderWindow> = BTreeMap::new();
        let mut shared_epochs = BTreeSet::new();
        for (key, writes) in &objects {
            for (newer, older) in conflicts(writes) {
                // As in the fencing checker, an epoch with two leaders counts once, however many writes show it.
                let is_shared = newer.epoch == older.epoch;
                if is_shared && !shared_epochs.insert(older.epoch) {
                    continue;
                }
                let anomaly = explain(key.as_deref(), newer, older);
                assert!(is_witness(history, &anomaly.witness), "unconfirmed: {}", anomaly.summary);
                let kind = found.entry(anomaly.kind.clone()).or_default();
                kind.count += 1;
                kind.examples.extend((kind.examples.len() < EXAMPLES_MAX).then_some(anomaly));
                // They need not have led at the same time: a store may use an epoch again after it has lost it.
                if is_shared {
                    continue;
                }
                let from_ns = newer.write.time.to;
                let to_ns = older.write.time.from;
                let [old, new] = [older, newer].map(|w| (w.write.node.into(), w.epoch as i64));
                let first = DualLeaderWindow { from_ns, to_ns, old, new };
                let window = windows.entry((older.write.node, older.epoch)).or_insert(first);
                (window.from_ns, window.to_ns) =
                    (window.from_ns.min(from_ns), window.to_ns.max(to_ns));
            }
        }
        let summary = format!("{total} writes name their primary and epoch");
        let examples = found.values_mut().flat_map(|kind| kind.examples.drain(..)).collect();
        let mut analysis = Analysis::from_findings(NAME, summary, examples, Vec::new());
        analysis.anomaly_count = found.values().map(|kind| kind.count).sum();
        analysis.figures.violations = found;
        analysis.figures.dual_leader_windows = windows.into_values().collect();
        analysis.figures.dual_leader_windows.sort_unstable();
        analysis.about(Guarantee::OneLeader)
    }
}

/// Returns the writes whose epochs can be compared, by key and in order of invocation.
///
/// A set, a queue or a transaction may span shards that count their epochs separately, so writes
/// without keys are compared only if the polls show a store with one primary.
fn comparable_writes(history: &History) -> BTreeMap<Option<String>, Vec<Write<'_>>> {
    let polls = leadership(history);
    let first = polls.iter().find(|poll| !poll.leaders.is_empty());
    let is_unsharded = groups(&polls).len() == 1 && first.is_some_and(|p| p.leaders.len() == 1);
    let mut objects: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for write in acknowledged_writes(history) {
        let function = Function::of(history, &write.call);
        let result = history.op(write.call.last_event()).pair();
        let is_left_to_fencing = matches!(function, Some(Function::Append | Function::FencedWrite))
            && result.is_some_and(|(_, result)| Served::parse(result).is_some());
        if let Some(epoch) = write.primary.and_then(|primary| primary.epoch)
            && !is_left_to_fencing
            && (history.op(write.call.invocation()).is_keyed() || is_unsharded)
        {
            objects.entry(write.key(history)).or_default().push(Write { write, epoch });
        }
    }
    objects
}

/// Pairs each write with one of the greatest epoch that another node had completed before it
/// began, unless its own epoch is greater.
fn conflicts<'h>(writes: &[Write<'h>]) -> Vec<(Write<'h>, Write<'h>)> {
    let mut completed = Vec::from(writes);
    completed.sort_by_key(|w| w.write.call.completion());
    let mut completed = completed.into_iter().peekable();
    // The first completed write of each node's greatest epoch.
    let mut latest: BTreeMap<&str, Write<'h>> = BTreeMap::new();
    let mut conflicts = Vec::new();
    for &own in writes {
        let begin = Some(own.write.call.invocation());
        while let Some(done) = completed.next_if(|w| w.write.call.completion() < begin) {
            let known = latest.entry(done.write.node).or_insert(done);
            if done.epoch > known.epoch {
                *known = done;
            }
        }
        let rivals = latest.values().filter(|w| w.write.node != own.write.node);
        let rival = rivals.max_by_key(|w| w.epoch).filter(|w| w.epoch >= own.epoch);
        conflicts.extend(rival.map(|&rival| (rival, own)));
    }
    conflicts
}

fn explain(key: Option<&str>, first: Write<'_>, second: Write<'_>) -> Anomaly {
    let ([a, b], [newer, older]) =
        ([first.write.node, second.write.node], [first.epoch, second.epoch]);
    let (kind, summary, rule) = if newer == older {
        let summary = format!("{a} and {b} both led in epoch {newer}");
        (AnomalyKind::DualLeader, summary, "An epoch has one leader.".into())
    } else {
        let summary = format!(
            "{b} acknowledged a write in epoch {older} after {a} had served in epoch {newer}"
        );
        let rule = format!("Epoch {older} is over once epoch {newer} has begun.");
        (AnomalyKind::DualLeaderEffect, summary, rule)
    };
    let sentences = vec![
        format!("{a} acknowledged the write T1 in epoch {newer}."),
        format!("T2 began after T1 had completed, and {b} acknowledged it in epoch {older}."),
        rule,
    ];
    let witness = vec![first.write.call.invocation(), second.write.call.invocation()];
    Anomaly { kind, key: key.map(Into::into), summary, sentences, witness, edges: Vec::new() }
}

/// Verifies a witness against the raw history.
fn is_witness(history: &History, witness: &[Position]) -> bool {
    let write = |&invoke: &Position| {
        let call = history.call_at(invoke)?;
        let complete = call.acknowledgement()?;
        let server = Server::of(history.op(complete)).filter(|server| server.leader)?;
        let key = split(history, invoke).0.map(|key| key.to_value());
        is_write(history, &call).then_some((complete, key, server.node, server.epoch?))
    };
    match Vec::from_iter(witness.iter().map(write)).as_slice() {
        [Some((done, key, node, epoch)), Some((_, other_key, other, other_epoch))] => {
            *done < witness[1] && key == other_key && node != other && epoch >= other_epoch
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::Verdict;
    use deposed_history::{Header, Op, OpType, Process, Value};

    use super::*;
    use crate::leadership::script::history;

    #[test]
    fn a_write_by_a_deposed_leader_is_a_violation() {
        for (script, expected) in [
            ("w:a1 w:b2 w:a3", Verdict::Valid),
            ("w:a1 w:b2 w:a1@other", Verdict::Valid),
            ("w:a w:b w:a", Verdict::Valid),
            ("w:a1 w:b2 w:a1", Verdict::Invalid),
            ("w:a1 w:b1", Verdict::Invalid),
        ] {
            assert_eq!(
                OneLeader.check(&history(script), &Budget::unlimited()).verdict,
                expected,
                "{script}"
            );
        }
    }

    #[test]
    fn an_epoch_with_two_leaders_counts_once_and_is_not_a_period_in_which_both_led() {
        let script = "w:a1 w:b1 w:b1 w:b1 w:a2 w:b2 w:b2";
        let found = OneLeader.check(&history(script), &Budget::unlimited());
        assert_eq!(found.figures.violations[&AnomalyKind::DualLeader].count, 2);
        assert_eq!(found.figures.dual_leader_windows, []);
    }

    /// Tries every interleaving of three writes, each by one of two nodes in one of two epochs.
    #[test]
    fn the_sweep_agrees_with_trying_all_pairs() {
        let orders =
            (0..3_u32.pow(6)).map(|code| [0, 1, 2, 3, 4, 5].map(|i| code / 3_u32.pow(i) % 3));
        let is_order =
            |order: &[u32; 6]| (0..3).all(|p| order.iter().filter(|q| **q == p).count() == 2);
        for (order, servers) in orders.filter(is_order).flat_map(|o| (0..64).map(move |s| (o, s))) {
            let event = |(at, &process): (usize, &u32)| {
                let bits: usize = servers >> (2 * process);
                let node = ["a", "b"][bits & 1];
                let epoch = Some(bits as u64 >> 1 & 1);
                let kind = if order[..at].contains(&process) { OpType::Ok } else { OpType::Invoke };
                let server = Server { node, epoch, leader: true }.to_value();
                Op {
                    server,
                    ..Op::new(kind, Process::Client(process), "write", Value::pair("k", 1))
                }
            };
            let ops: Vec<Op> = order.iter().enumerate().map(event).collect();
            let history = History::from_ops(Header { keyed: true, ..Header::default() }, &ops);
            let invokes = || history.calls().iter().map(|call| call.invocation());
            let is_late = |&b: &Position| invokes().any(|a| is_witness(&history, &[a, b]));
            let expected = invokes().filter(is_late).count();
            let objects = comparable_writes(&history);
            let found = objects.values().flat_map(|writes| conflicts(writes)).count();
            assert_eq!(found, expected, "{order:?} {servers}");
            let verdict = OneLeader.check(&history, &Budget::unlimited()).verdict;
            assert_eq!(verdict == Verdict::Invalid, expected > 0, "{order:?} {servers}");
        }
    }
}
