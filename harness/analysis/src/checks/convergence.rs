//! Checks that all replicas give the same answers to the final reads.
//!
//! Replicas have diverged only if they are at rest: no answer to any final read has changed for
//! the convergence time, during which both nodes repeated theirs. Any other disagreement may be lag,
//! and leaves the history undecided. Answers that all name one server compare nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Guarantees, Undecided, introduction,
};
use deposed_core::recovery::{Observation, STABLE_READS};
use deposed_history::fencing::final_phase;
use deposed_history::{Call, History, Outcome, Position, Server, Value};

use crate::route::{entrance_of, presumed_server};

/// At most this many keys are listed; all are counted.
const LISTED_MAX: usize = 16;

/// The checker for `replica-divergence` in the final reads. No read guarantee affects it.
pub(super) struct Convergence<'a> {
    /// The time for which replicas at rest may disagree.
    pub(super) limit: Duration,
    pub(super) guarantees: &'a Guarantees,
    /// The size of the cluster. Convergence does not concern a single node.
    pub(super) nodes: usize,
}

/// The final reads of one key through one node.
struct Replica {
    contents: Value,
    /// The invocations of the reads that succeeded.
    reads: Vec<Position>,
    /// Whether the node has refused to read the key since, as a deposed primary does.
    is_withdrawn: bool,
}

impl Checker for Convergence<'_> {
    fn name(&self) -> &str {
        "convergence"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let (keys, changed) = final_answers(history);
        let is_at_rest = |replica: &Replica| {
            let since = &replica.reads[replica.reads.partition_point(|&read| read < changed)..];
            since.len() >= STABLE_READS && elapsed(history, changed, replica.last()) >= self.limit
        };
        let mut anomalies = Vec::new();
        let mut undecided = None;
        let mut compared = 0;
        let mut count = 0;
        for (key, replicas) in &keys {
            let replicas = || replicas.values().filter(|replica| !replica.is_withdrawn);
            let source_of = |replica: &Replica| source(history, replica.last());
            compared += usize::from(BTreeSet::from_iter(replicas().map(source_of)).len() > 1);
            let lasting = disagreement(replicas().filter(|replica| is_at_rest(replica)));
            if let Some(pair) = lasting.filter(|[one, other]| source_of(one) != source_of(other)) {
                count += 1;
                if anomalies.len() < LISTED_MAX {
                    anomalies.push(explain(history, key, pair, changed));
                }
            } else if let Some([one, other]) = disagreement(replicas()) {
                let a = entrance_of(history, one.last());
                let b = entrance_of(history, other.last());
                let window = (one.last().min(other.last()), one.last().max(other.last()));
                let reason = format!(
                    "the reads through {a} and {b} still disagreed at the end; if a replica only \
                     needs longer to catch up, raise --recovery-time"
                );
                undecided
                    .get_or_insert(Undecided { key: label(key), ..Undecided::new(window, reason) });
            }
        }
        let summary = match compared {
            0 => "no key was read from more than one node".into(),
            1 => format!("1 key compared between nodes, {count} diverged"),
            _ => format!("{compared} keys compared between nodes, {count} diverged"),
        };
        let undecided = Vec::from_iter(undecided.filter(|_| self.guarantees.convergence));
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided);
        let analysis =
            Analysis { anomaly_count: count, ..analysis }
                .verified(history, budget, |anomaly| verify(history, anomaly, self.limit));
        if self.nodes > 1 { analysis.about(Guarantee::Convergence) } else { analysis }
    }
}

impl Replica {
    fn last(&self) -> Position {
        self.reads[self.reads.len() - 1]
    }
}

/// Returns the node that served a read, if the reply names it.
fn server(history: &History, read: Position) -> Option<&str> {
    let completion = history.call_at(read)?.completion()?;
    Some(Server::of(history.op(completion))?.node)
}

/// Returns the node that served a read, or else the one that was asked.
fn source(history: &History, read: Position) -> &str {
    server(history, read).unwrap_or_else(|| presumed_server(history, read))
}

/// Returns the nodes whose own copy of every key was compared with another node's, once for each key.
/// Only a reply that names its server counts, because a node may pass a read on.
pub(crate) fn compared_reads(history: &History) -> Vec<&str> {
    let servers = |replicas: &BTreeMap<&str, Replica>| -> BTreeSet<&str> {
        let standing = replicas.values().filter(|replica| !replica.is_withdrawn);
        standing.filter_map(|replica| server(history, replica.last())).collect()
    };
    let by_key: Vec<_> = final_answers(history).0.values().map(servers).collect();
    let mut of_every_key = by_key.first().cloned().unwrap_or_default();
    of_every_key.retain(|node| by_key.iter().all(|all| all.len() > 1 && all.contains(node)));
    by_key.iter().flat_map(|_| of_every_key.iter().copied()).collect()
}

fn final_calls(history: &History) -> &[Call] {
    let start = final_phase(history).unwrap_or(Position::NEVER);
    let calls = history.calls();
    &calls[calls.partition_point(|call| call.invocation() < start)..]
}

fn observation(history: &History, call: &Call) -> Option<Observation> {
    let op = history.op(call.completion()?);
    let mut found = Observation::of(&op.to_op())?;
    // Objects without a name are told apart by their workloads.
    if let Some(workload) = op.workload().filter(|_| !op.is_keyed()) {
        let key = label(&found.key).map(|key| format!(" {key}")).unwrap_or_default();
        found.key = format!("{workload}{key}").into();
    }
    Some(found)
}

fn node(history: &History, position: Position) -> &str {
    history.op(position).node().unwrap_or("a node")
}

fn elapsed(history: &History, from: Position, to: Position) -> Duration {
    Duration::from_nanos(history.op(to).time().saturating_sub(history.op(from).time()))
}

fn label(key: &Value) -> Option<String> {
    (!key.is_nil()).then(|| key.as_str().map_or_else(|| key.to_string(), str::to_owned))
}

/// Returns the last answers by key and node, and the completion of the last answer that was new.
fn final_answers(history: &History) -> (BTreeMap<Value, BTreeMap<&str, Replica>>, Position) {
    let mut keys = BTreeMap::<_, BTreeMap<_, Replica>>::new();
    let mut changed = Position::FIRST;
    // Which key each request reads, which a failure does not show.
    let mut key_of = BTreeMap::new();
    for call in final_calls(history) {
        let op = history.op(call.invocation());
        let node = node(history, call.invocation());
        let request = (op.workload(), op.f(), op.value().to_value());
        if call.outcome() != Outcome::Ok {
            let replica = key_of.get(&request).and_then(|key| keys.get_mut(key)?.get_mut(node));
            replica.into_iter().for_each(|replica| replica.is_withdrawn = true);
        } else if let Some(Observation { key, contents }) = observation(history, call) {
            key_of.insert(request, key.clone());
            let replicas = keys.entry(key).or_default();
            let before = replicas.remove(node);
            if before.as_ref().is_none_or(|before| before.contents != contents) {
                changed = changed.max(call.last_event());
            }
            let mut reads = before.map(|before| before.reads).unwrap_or_default();
            reads.push(call.invocation());
            replicas.insert(node, Replica { contents, reads, is_withdrawn: false });
        }
    }
    (keys, changed)
}

/// Returns two replicas that differ, the one whose contents are the rarest first.
fn disagreement<'r>(replicas: impl Iterator<Item = &'r Replica>) -> Option<[&'r Replica; 2]> {
    let replicas: Vec<_> = replicas.collect();
    let share = |one: &&&Replica| replicas.iter().filter(|r| r.contents == one.contents).count();
    let rare = replicas.iter().min_by_key(share)?;
    let common = replicas.iter().max_by_key(share)?;
    let other = [common].into_iter().chain(&replicas).find(|r| r.contents != rare.contents)?;
    Some([rare, other])
}

/// Describes contents by how they differ from others.
fn describe(contents: &Value, other: &Value) -> String {
    let elements = |value: &'_ Value| value.as_list().map(<[Value]>::to_vec).unwrap_or_default();
    let own = elements(contents);
    let others = elements(other);
    if own.len().max(others.len()) <= 8 {
        return contents.to_string();
    }
    let present: BTreeSet<_> = own.iter().collect();
    let lacking: Vec<_> = others.iter().filter(|element| !present.contains(element)).collect();
    match lacking[..] {
        [] => format!("{} elements", own.len()),
        [one] => format!("{} elements, without {one}", own.len()),
        [one, ..] => {
            format!("{} elements, without {one} and {} more", own.len(), lacking.len() - 1)
        }
    }
}

fn explain(
    history: &History,
    key: &Value,
    [one, other]: [&Replica; 2],
    changed: Position,
) -> Anomaly {
    let found = |of: &Replica, than: &Replica| {
        format!("{} through {}", describe(&of.contents, &than.contents), source(history, of.last()))
    };
    let a = source(history, one.last());
    let b = source(history, other.last());
    let object = label(key).map_or(String::new(), |key| format!(" on key {key}"));
    let seconds = elapsed(history, changed, one.last().min(other.last())).as_secs();
    Anomaly {
        kind: AnomalyKind::ReplicaDivergence,
        key: label(key),
        summary: format!("{a} and {b} still disagree{object} {seconds} s after the last change"),
        sentences: vec![
            introduction(history, 1, one.last(), &format!("read {}", found(one, other))),
            introduction(history, 2, other.last(), &format!("read {}", found(other, one))),
            format!(
                "All faults were healed, and no answer to any final read had changed for {seconds} \
                 s: the replicas do not converge."
            ),
        ],
        witness: vec![one.last(), other.last()],
        edges: Vec::new(),
    }
}

/// Verifies that two nodes differ on a key, and that each gave only that answer for `limit`.
fn verify(history: &History, anomaly: &Anomaly, limit: Duration) -> bool {
    let steady = |&last: &Position| {
        let found = observation(history, &history.call_at(last)?)?;
        let on_node = |call: &&Call| node(history, call.invocation()) == node(history, last);
        let calls = final_calls(history).iter().rev().filter(on_node);
        let reads =
            calls.filter_map(|call| Some((call.completion()?, observation(history, call)?)));
        let of_key = reads.filter(|(_, other)| other.key == found.key);
        let same: Vec<_> = of_key.take_while(|(_, other)| *other == found).collect();
        let lasted = elapsed(history, same.last()?.0, last);
        (same.len() > STABLE_READS && lasted >= limit).then_some((source(history, last), found))
    };
    match &anomaly.witness.iter().map(steady).collect::<Vec<_>>()[..] {
        [Some((a, one)), Some((b, other))] => {
            a != b && one.key == other.key && one.contents != other.contents
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use deposed_checkers::Verdict::{self, Invalid, Unknown, Valid};
    use deposed_history::{Header, LogEvent, Op, OpType, Process};

    use super::*;

    /// Checks rounds of final reads, 4 s apart, with a limit of 10 s. Each word has the answers of
    /// one node; `x` is a refusal.
    fn check(nodes: &[&str], guarantees: &Guarantees) -> Analysis {
        let mut ops = vec![LogEvent::FinalPhase.to_op()];
        for round in 0..nodes[0].len() {
            for (node, answers) in (0..).zip(nodes) {
                let answer = answers[round..=round].parse::<i64>().ok();
                let event = |kind, value: Option<i64>| Op {
                    time: round as u64 * 4 * crate::SECOND,
                    node: Some(format!("n{node}").into()),
                    ..Op::new(
                        kind,
                        Process::Client(node),
                        "read",
                        value.map_or(Value::Nil, Into::into),
                    )
                };
                let end = if answer.is_some() { OpType::Ok } else { OpType::Fail };
                ops.extend([event(OpType::Invoke, None), event(end, answer)]);
            }
        }
        let history = History::from_ops(Header::default(), &ops);
        let checker =
            Convergence { limit: Duration::from_secs(10), guarantees, nodes: nodes.len() };
        checker.check_without(&guarantees.waived_always(), &history, &Budget::unlimited())
    }

    fn verdict(nodes: &[&str]) -> Verdict {
        check(nodes, &Guarantees::default()).verdict
    }

    #[test]
    fn only_waiving_convergence_permits_divergence() {
        let nodes = ["9999", "1111"];
        assert_eq!(
            check(&nodes, &Guarantees { convergence: true, ..Guarantees::NONE }).verdict,
            Invalid
        );
        let waived = check(&nodes, &Guarantees::NONE);
        assert_eq!(waived.verdict, Valid);
        assert_eq!(
            waived.figures.waived(),
            ["1 replica-divergence anomaly; convergence is waived"]
        );
    }

    #[test]
    fn reads_that_one_server_answered_compare_nothing() {
        for (servers, expected) in [(["n1", "n1"], vec![]), (["n0", "n1"], vec!["n0", "n1"])] {
            let mut ops = vec![LogEvent::FinalPhase.to_op()];
            for (client, node) in (0..).zip(servers) {
                let event = |kind| Op {
                    node: Some(format!("n{client}").into()),
                    ..Op::new(kind, Process::Client(client), "read", Value::Nil)
                };
                let server = Server { node, epoch: None, leader: true }.to_value();
                ops.extend([event(OpType::Invoke), Op { server, ..event(OpType::Ok) }]);
            }
            let history = History::from_ops(Header::default(), &ops);
            assert_eq!(compared_reads(&history), expected);
            let checker =
                Convergence { limit: Duration::ZERO, guarantees: &Guarantees::default(), nodes: 2 };
            let summary = checker.check(&history, &Budget::unlimited()).summary;
            assert_eq!(summary.contains("compared"), !expected.is_empty(), "{summary}");
        }
    }

    #[test]
    fn only_replicas_at_rest_have_diverged() {
        for (nodes, expected) in [
            ("9 9 9", Valid),
            ("99999 11119 99999", Valid),
            ("99999 1111x 99999", Valid),
            ("999 111 999", Unknown),
            ("99999 12345 99999", Unknown),
            ("99999 11111 88889", Unknown),
            ("99999 1xxx1 99999", Unknown),
            ("9999 1111 9999", Invalid),
            ("9999 xxxx 1111", Invalid),
        ] {
            assert_eq!(verdict(&Vec::from_iter(nodes.split(' '))), expected, "{nodes}");
        }
    }

    #[test]
    fn every_small_history_agrees_with_the_definition() {
        let word =
            |n: usize| String::from_iter((0..4).map(|i| ['1', '2', 'x'][n / 3_usize.pow(i) % 3]));
        for (a, b) in (0..81 * 81).map(|n| (word(n / 81), word(n % 81))) {
            let expected = match (&a[3..], &b[3..]) {
                ("1", "1") | ("2", "2") | ("x", _) | (_, "x") => Valid,
                (x, y) if a == x.repeat(4) && b == y.repeat(4) => Invalid,
                _ => Unknown,
            };
            assert_eq!(verdict(&[&a, &b]), expected, "{a} {b}");
        }
    }
}
