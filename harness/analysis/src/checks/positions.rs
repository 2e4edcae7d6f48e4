//! Checks the samples of the replicas' committed positions and digests.
//!
//! A restarted node may report an older position while it replays its log or catches up, so one
//! low sample proves nothing. A position has gone back only if
//!
//! - the query is linearizable, and a later query got a lower answer; or
//! - the store acknowledged a later write, and then every replica was below the position, with no
//!   fault in between. The replica that committed the write must have had everything before it; or
//! - after recovery, every node stays below a position that one had, for the convergence time.
//!
//! Positions are not compared across a run of `[recover]`, since a cluster that is founded anew may count from zero.
//! The workloads still show what it has lost.
//!
//! A node that stays below another's position for that time is stuck, even if it once was further.
//! Two nodes that end with different digests at one position have diverged. So have two that keep giving
//! such answers during the run, even if a restart repairs that later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Guarantees, Undecided, introduction,
};
use deposed_core::recovery::STABLE_READS;
use deposed_core::scenario::Repair;
use deposed_history::fencing::final_phase;
use deposed_history::{
    Call, Effect, History, Injection, Outcome, Position, ReplicaState, StateQuery, StateSample,
    injections, state_samples,
};

use crate::{Ending, RunRecord, is_write};

/// The checker for the samples of a system's `[state]` query.
pub(super) struct Positions<'a> {
    /// The time for which a replica at rest may stay behind.
    pub(super) limit: Duration,
    pub(super) guarantees: &'a Guarantees,
    pub(super) record: &'a RunRecord,
}

impl Checker for Positions<'_> {
    fn name(&self) -> &str {
        "positions"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let samples = state_samples(history).unwrap_or_default();
        let nodes = samples.iter().map(|sample| &*sample.state.node).collect();
        let samples = Samples { history, all: &samples, nodes };
        let parts = samples.split_at_procedures();
        let regression =
            parts.iter().find_map(|part| part.stale_answer().or_else(|| part.all_went_back()));
        let mut anomalies = Vec::from_iter(regression);
        let mut undecided = Vec::new();
        // After a regression, lag is only its consequence.
        let is_explained =
            !anomalies.is_empty() && !self.guarantees.exceptions().contains_key("durability");
        let has_end = !history.header().is_prefix;
        for node in samples.nodes.iter().filter(|_| has_end && !is_explained) {
            match parts.last().and_then(|part| part.lag(node, self.limit)) {
                Some(Lag::Lasting(anomaly)) => anomalies.push(anomaly),
                Some(Lag::Brief(doubt)) if self.guarantees.convergence => undecided.push(doubt),
                _ => {}
            }
        }
        anomalies.extend(samples.lasting_mismatch().or_else(|| samples.digest_mismatch()));
        if has_end && self.record.ending == Ending::Normal {
            undecided.extend(samples.missing(self.record));
        }
        let digests = compared_digests(samples.all).len();
        let summary = format!(
            "{} samples of {} replicas, {digests} digests compared",
            samples.all.len(),
            samples.nodes.len()
        );
        let analysis = Analysis::from_findings(self.name(), summary, anomalies, undecided)
            .verified(history, budget, |anomaly| verify(history, anomaly));
        // Missing samples leave the workload's own guarantees decided.
        if analysis.undecided.is_empty() {
            analysis
        } else {
            analysis.about(Guarantee::Convergence)
        }
    }
}

/// A node that is behind another at the end.
enum Lag {
    /// It stayed at one position for the convergence time.
    Lasting(Anomaly),
    /// It may only be slow.
    Brief(Undecided),
}

struct Samples<'a> {
    history: &'a History,
    /// In the order of their answers.
    all: &'a [StateSample],
    /// The nodes that ever answered.
    nodes: BTreeSet<&'a str>,
}

impl<'a> Samples<'a> {
    /// Splits the samples wherever the store's `[recover]` began or ended.
    fn split_at_procedures(&self) -> Vec<Self> {
        let procedures = injections(self.history).into_iter().filter(Repair::is_procedure);
        let bounds = procedures.flat_map(|procedure| [Some(procedure.begin), procedure.applied]);
        let bounds = Vec::from_iter(bounds.flatten().map(|bound| bound.position));
        let part_of = |sample: &StateSample| bounds.partition_point(|&at| at < sample.answered);
        let parts = self.all.chunk_by(|one, next| part_of(one) == part_of(next));
        parts.map(|all| Self { history: self.history, all, nodes: self.nodes.clone() }).collect()
    }

    /// Returns each sample that set a new record, in order.
    fn records(&self) -> Vec<&'a StateSample> {
        let mut records: Vec<&StateSample> = Vec::new();
        for sample in self.all {
            if records.last().is_none_or(|record| sample.state.position > record.state.position) {
                records.push(sample);
            }
        }
        records
    }

    /// Returns the answers to each query, by the position of the query.
    fn by_query(&self) -> BTreeMap<Position, Vec<&'a StateSample>> {
        let mut queries = BTreeMap::<_, Vec<_>>::new();
        for sample in self.all {
            queries.entry(sample.asked).or_default().push(sample);
        }
        queries
    }

    fn of_node(&self, node: &str) -> Vec<&'a StateSample> {
        self.all.iter().filter(|sample| sample.state.node == node).collect()
    }

    fn time(&self, event: Position) -> u64 {
        self.history.op(event).time()
    }

    /// Finds the first linearizable answer that is lower than one given before its query.
    fn stale_answer(&self) -> Option<Anomaly> {
        let records = self.records();
        for low in self.all.iter().filter(|sample| sample.linearizable) {
            if let Some(high) = highest_before(&records, low.asked)
                && low.state.position < high.state.position
            {
                let why = "T2 was requested after T1 was received, and the query is linearizable.";
                return Some(self.went_back(high, low, why));
            }
        }
        None
    }

    /// Finds the first query to which every replica gave an answer that predates a committed write.
    fn all_went_back(&self) -> Option<Anomaly> {
        let history = self.history;
        let records = self.records();
        let mut faults = injections(history);
        faults.retain(|fault| fault.effect() != Effect::Skipped);
        let mut writes = Vec::from_iter(history.calls());
        writes.retain(|call| call.outcome() == Outcome::Ok && is_write(history, call));

        for (asked, answers) in self.by_query() {
            let Some(write) = last_completed_before(&writes, asked) else { continue };
            let Some(high) = highest_before(&records, write) else { continue };
            let low = answers.iter().max_by_key(|sample| sample.state.position)?;
            let all_answered = answers.len() >= self.nodes.len();
            if !all_answered || low.state.position >= high.state.position {
                continue;
            }
            let from = self.time(write);
            let to = self.time(answers.last()?.answered);
            let is_active = |fault: &Injection| {
                fault.begin.time <= to && fault.healed.is_none_or(|healed| from <= healed.time)
            };
            if faults.iter().any(is_active) {
                continue;
            }
            let why = "T3 began after T1 and was acknowledged before T2 was requested, yet no \
                       replica was ahead of T2, and no fault was active.";
            let mut anomaly = self.went_back(high, low, why);
            anomaly.sentences.insert(2, introduction(history, 3, write, "wrote"));
            anomaly.witness.push(write);
            return Some(anomaly);
        }
        None
    }

    /// Judges a node that is behind at the end. Returns `None` if it is not, or was asked too rarely to tell.
    fn lag(&self, node: &str, limit: Duration) -> Option<Lag> {
        let start = final_phase(self.history)?;
        // Without a leader, nobody tells a restarted node what is committed. That is an outage.
        if self.all_writes_fail_after(start) {
            return None;
        }
        let own = self.of_node(node);
        let last = *own.last()?;
        let position = last.state.position;
        let ahead = self
            .all
            .iter()
            .find(|sample| sample.asked > start && sample.state.position > position)?;
        let since = Vec::from_iter(own.iter().filter(|sample| sample.asked > ahead.answered));
        if since.len() < STABLE_READS {
            return None;
        }

        let other = &ahead.state.node;
        let unchanged = Vec::from_iter(
            since.iter().rev().take_while(|sample| sample.state.position == position),
        );
        let arrived = unchanged.last()?.answered;
        let lasted = Duration::from_nanos(self.time(last.asked).saturating_sub(self.time(arrived)));
        if lasted < limit || unchanged.len() < STABLE_READS {
            let reason = format!(
                "{node} was still behind {other} at the end; if it only needs longer to catch up, raise \
                 --recovery-time"
            );
            let window = (ahead.answered, last.answered);
            return Some(Lag::Brief(Undecided::new(window, reason)));
        }

        let why =
            format!("All faults were healed, and {node} stayed there for {} s.", lasted.as_secs());
        if let Some(before) = own.iter().rfind(|sample| sample.state.position > position)
            && self.all_end_below(before)
        {
            return Some(Lag::Lasting(self.went_back(before, last, &why)));
        }
        let summary = format!("{node} stays at position {position}, behind {other}");
        Some(Lag::Lasting(self.anomaly(AnomalyKind::StuckReplica, summary, [ahead, last], &why)))
    }

    /// Returns whether writes were invoked after a position, and none of them succeeded.
    fn all_writes_fail_after(&self, start: Position) -> bool {
        let mut writes = Vec::from_iter(self.history.calls());
        writes.retain(|call| call.invocation() > start && is_write(self.history, call));
        !writes.is_empty() && writes.iter().all(|write| write.outcome() != Outcome::Ok)
    }

    fn all_end_below(&self, high: &StateSample) -> bool {
        last_answers(self.all).iter().all(|last| last.state.position < high.state.position)
    }

    /// Reports a query that never worked, or a running replica that did not answer it at the end.
    fn missing(&self, record: &RunRecord) -> Option<Undecided> {
        let end = self.history.calls().last().map_or(Position::FIRST, |call| call.invocation());
        let reason = self.why_missing(record, end)?;
        let window = (end, self.history.last_position());
        Some(Undecided::new(window, reason).for_lack_of_reads())
    }

    /// `end` is the invocation of the last operation.
    fn why_missing(&self, record: &RunRecord, end: Position) -> Option<String> {
        if self.nodes.is_empty() {
            let reason = "no node ever answered the [state] query; its commands must succeed, and print \
                          POSITION and POSITION DIGEST";
            return Some(reason.into());
        }
        // Only the closing queries ask for the digest, and they are repeated if a node is silent.
        // An answer to a query just before them does not show that the digest command works.
        let has_digests = self.all.iter().any(|sample| sample.state.digest.is_some());
        let closing = self.first_closing_query();
        let is_closing = |sample: &&StateSample| {
            sample.asked >= end
                && if has_digests { sample.state.digest.is_some() } else { sample.asked >= closing }
        };
        let mut running =
            self.nodes.iter().filter(|node| !record.not_recovered.contains_key(**node));
        let silent = running.find(|node| !self.of_node(node).iter().any(is_closing))?;
        if has_digests {
            return Some(format!("{silent} gave the [state] query no digest after recovery"));
        }
        Some(format!("{silent} did not answer the [state] query after recovery"))
    }

    /// Returns the position of the first of the [`STABLE_READS`] queries with which a run ends.
    fn first_closing_query(&self) -> Position {
        let name = StateQuery { id: 0, linearizable: false }.to_op().f;
        let queries = self.history.ops().filter(|op| op.f() == &*name).map(|op| op.position());
        Vec::from_iter(queries).into_iter().nth_back(STABLE_READS - 1).unwrap_or_default()
    }

    /// Finds two nodes that ended at one position with different digests.
    fn digest_mismatch(&self) -> Option<Anomaly> {
        let mut first_at = BTreeMap::new();
        for other in last_digests(self.all) {
            let one: &StateSample = first_at.entry(other.state.position).or_insert(other);
            if one.state.digest != other.state.digest {
                return Some(self.mismatch(one, other));
            }
        }
        None
    }

    /// Finds the first two nodes that differed at a position in [`STABLE_READS`] queries, and never
    /// agreed there afterwards.
    fn lasting_mismatch(&self) -> Option<Anomaly> {
        let mut differences = BTreeMap::<_, Vec<[&StateSample; 2]>>::new();
        for answers in self.by_query().into_values() {
            for [one, other] in comparable_pairs(&answers) {
                let place = (one.state.position, &one.state.node, &other.state.node);
                if one.state.digest == other.state.digest {
                    differences.remove(&place);
                } else {
                    differences.entry(place).or_default().push([one, other]);
                }
            }
        }
        let lasting = differences.values().filter_map(|pairs| pairs.get(STABLE_READS - 1));
        let [one, other] = lasting.min_by_key(|[one, _]| one.asked)?;
        Some(self.mismatch(one, other))
    }

    fn mismatch(&self, one: &StateSample, other: &StateSample) -> Anomaly {
        let ReplicaState { node, position, .. } = &other.state;
        let summary =
            format!("{} and {node} have different data at position {position}", one.state.node);
        let why = "Replicas that have applied the same changes must hold the same data.";
        self.anomaly(AnomalyKind::DigestMismatch, summary, [one, other], why)
    }

    fn went_back(&self, high: &StateSample, low: &StateSample, why: &str) -> Anomaly {
        let [from, to] = [high, low].map(|s| format!("{} on {}", s.state.position, s.state.node));
        let summary = format!("the committed position went back from {from} to {to}");
        self.anomaly(AnomalyKind::PositionRegression, summary, [high, low], why)
    }

    fn anomaly(
        &self,
        kind: AnomalyKind,
        summary: String,
        pair: [&StateSample; 2],
        why: &str,
    ) -> Anomaly {
        let introduce = |(number, sample): (usize, &StateSample)| {
            let ReplicaState { node, position, digest, .. } = &sample.state;
            let digest = digest.as_ref().map_or(String::new(), |d| format!(" and digest {d}"));
            let index = self.history.op(sample.answered).index();
            format!("Let T{number} = {node} reported position {position}{digest} (op {index}).")
        };
        let sentences = (1..).zip(pair).map(introduce).chain([why.to_owned()]).collect();
        let witness = pair.map(|sample| sample.answered).into();
        Anomaly { kind, key: None, summary, sentences, witness, edges: Vec::new() }
    }
}

/// Returns each node's last answer, in order of name.
fn last_answers(samples: &[StateSample]) -> Vec<&StateSample> {
    let mut last = BTreeMap::new();
    for sample in samples {
        last.insert(&sample.state.node, sample);
    }
    last.into_values().collect()
}

/// Returns the last answers that have a digest. Earlier ones may have caught a node in the middle of a change.
fn last_digests(samples: &[StateSample]) -> Vec<&StateSample> {
    last_answers(samples).into_iter().filter(|sample| sample.state.digest.is_some()).collect()
}

/// Returns the pairs of answers to one query that have digests at the same position.
fn comparable_pairs<'s>(answers: &[&'s StateSample]) -> Vec<[&'s StateSample; 2]> {
    let mut pairs = Vec::new();
    for &one in answers {
        for &other in answers {
            let have_digests = one.state.digest.is_some() && other.state.digest.is_some();
            if have_digests
                && one.state.position == other.state.position
                && one.state.node < other.state.node
            {
                pairs.push([one, other]);
            }
        }
    }
    pairs
}

/// Returns the invocation of the last of some calls, given in order, that completed before an event.
fn last_completed_before(calls: &[&Call], event: Position) -> Option<Position> {
    let begun = &calls[..calls.partition_point(|call| call.invocation() < event)];
    begun.iter().rfind(|call| call.completion() < Some(event)).map(|call| call.invocation())
}

/// Returns the nodes whose last digest is at a position at which another node gave its own.
pub(crate) fn compared_digests(samples: &[StateSample]) -> Vec<&str> {
    let last = last_digests(samples);
    let sharing = |position| last.iter().filter(|s| s.state.position == position).count();
    let compared = last.iter().filter(|sample| sharing(sample.state.position) > 1);
    compared.map(|sample| &*sample.state.node).collect()
}

/// Returns the highest sample that was answered before an event, given the records.
fn highest_before<'s>(records: &[&'s StateSample], event: Position) -> Option<&'s StateSample> {
    records[..records.partition_point(|record| record.answered < event)].last().copied()
}

/// Verifies the order and the values of a witness.
fn verify(history: &History, anomaly: &Anomaly) -> bool {
    let samples = state_samples(history).unwrap_or_default();
    let sample = |index: usize| {
        samples.iter().find(|sample| anomaly.witness.get(index) == Some(&sample.answered))
    };
    let Some(one) = sample(0) else { return false };
    let Some(other) = sample(1) else { return false };
    if anomaly.kind == AnomalyKind::DigestMismatch {
        let have_digests = one.state.digest.is_some() && other.state.digest.is_some();
        return have_digests
            && one.state.position == other.state.position
            && one.state.digest != other.state.digest;
    }

    let is_lower = |sample: &StateSample| sample.state.position < one.state.position;
    if other.asked <= one.answered || !is_lower(other) {
        return false;
    }
    if let Some(write) = anomaly.witness.get(2).and_then(|&at| history.call_at(at)) {
        let is_between =
            one.answered < write.invocation() && write.completion() < Some(other.asked);
        let answers = Vec::from_iter(samples.iter().filter(|sample| sample.asked == other.asked));
        let has_answered = |node| answers.iter().any(|answer| answer.state.node == node);
        let all_answered = samples.iter().all(|sample| has_answered(sample.state.node.as_str()));
        return write.outcome() == Outcome::Ok
            && is_between
            && all_answered
            && answers.iter().copied().all(is_lower);
    }
    let mut later = samples.iter().filter(|sample| sample.answered > other.answered);
    let is_last = later.all(|sample| sample.state.node != other.state.node);
    let is_after_recovery = final_phase(history).is_some_and(|start| start < other.asked);
    other.linearizable || is_last && is_after_recovery
}

#[cfg(test)]
mod tests {
    use deposed_checkers::Verdict;
    use deposed_history::{Header, Op, StateQuery};

    use super::*;
    use crate::script::history;

    /// Returns the name of the first anomaly, or else the verdict, with a limit of 10 s. A word such
    /// as `5,7a,` is a query: n1 is at 5, n2 at 7 with digest `a`, and n3 is silent. Other words are
    /// those of [`history`]. Each word takes 3 s.
    fn outcome(script: &str, linearizable: bool) -> String {
        let mut ops = Vec::new();
        for (id, word) in (0..).zip(script.split(' ')) {
            let mut events = vec![StateQuery { id, linearizable }.to_op()];
            for (n, answer) in (1..).zip(word.split(',')).filter(|(_, answer)| !answer.is_empty()) {
                let Ok(position) = answer[..1].parse() else { break };
                let digest = Some(answer[1..].to_owned()).filter(|digest| !digest.is_empty());
                events.push(
                    ReplicaState { query: id, node: format!("n{n}"), position, digest }.to_op(),
                );
            }
            if word.contains(':') {
                events = history(&word.replace('+', " ")).ops().map(|op| op.to_op()).collect();
            }
            ops.extend(events.into_iter().map(|op| Op { time: id * 3 * crate::SECOND, ..op }));
        }
        let checker = Positions {
            limit: Duration::from_secs(10),
            guarantees: &Guarantees::default(),
            record: &RunRecord::default(),
        };
        let analysis =
            checker.check(&History::from_ops(Header::default(), &ops), &Budget::unlimited());
        match analysis.verdict {
            Verdict::Invalid => analysis.anomalies[0].kind.to_string(),
            verdict => verdict.to_string(),
        }
    }

    #[test]
    fn replaying_a_log_and_catching_up_are_not_regressions() {
        for (script, expected) in [
            ("5,5 5,2 6,6", "valid"),
            ("5,5 2,2 5,5", "valid"),
            ("5,5 ok-write:n1 6,2", "valid"),
            ("5,5 ok-write:n1 ,2 6,6", "valid"),
            ("5,5 ok-write:n1 6,", "unknown"),
            (",", "unknown"),
            ("5,5 refuse-write:n1 2,2", "valid"),
            ("5,5 ok-write:n1 kill:n1+heal:n1 2,2", "valid"),
            ("5,5 kill:n1+heal:n1 ok-write:n1 2,2", "position-regression"),
            ("5,5 recover:n1+heal:n1 ok-write:n1 2,2", "valid"),
            ("5,5 recover:n1+heal:n1 final: 4,1 4,1 4,1 4,1 4,1 4,1", "stuck-replica"),
            ("recover:n1+heal:n1 5,5 ok-write:n1 2,2", "position-regression"),
            ("final: 5,4 6,5 7,6 8,7 9,8", "valid"),
            ("final: 9,1 9,1 9,1 9,1 9,1 9,1 9,9", "valid"),
            ("final: 9,1 9,2 9,3 9,4 9,5 9,6", "unknown"),
            ("final: 9,1 9,1 9,1 9,1 9,1 9,1", "stuck-replica"),
            ("5,5 final: 9,1 9,1 9,1 9,1 9,1 9,1", "stuck-replica"),
            ("5,5 final: 4,1 4,1 4,1 4,1 4,1 4,1", "position-regression"),
            ("5,5 final: refuse-write:n1 9,1 9,1 9,1 9,1 9,1 9,1", "valid"),
            ("5,5 final: ok-write:n1 9,1 9,1 9,1 9,1 9,1 9,1", "stuck-replica"),
            ("5a,5a,6b", "valid"),
            ("5a,5b 5a,5a", "valid"),
            ("5a,5a,5b", "digest-mismatch"),
            ("5a,5b 5a,5b 5a,5b 6c,6c", "digest-mismatch"),
            ("5a,5b 5a,5b 5a,5b 5a,5a 6c,6c", "valid"),
            ("5a,5b 6a,6b 7a,7b 8c,8c", "valid"),
        ] {
            assert_eq!(outcome(script, false), expected, "{script}");
        }
    }

    #[test]
    fn a_digest_that_never_answers_leaves_the_run_undecided() {
        for (script, expected) in [
            ("5,5 5a,5", "unknown"),
            ("5,5 5a, 5a, 5a,", "unknown"),
            ("5,5 , , ,", "unknown"),
            ("5,5 5a,5a 5a, 5a, 5a,", "valid"),
            ("5, ,5 5,", "valid"),
        ] {
            assert_eq!(outcome(script, false), expected, "{script}");
        }
    }

    #[test]
    fn a_digest_is_compared_only_with_one_at_the_same_position() {
        let samples = [("n1", 5), ("n2", 5), ("n3", 5), ("n3", 6)].map(|(node, position)| {
            let state =
                ReplicaState { query: 0, node: node.into(), position, digest: Some("a".into()) };
            StateSample {
                asked: Position::FIRST,
                answered: Position::FIRST,
                linearizable: false,
                state,
            }
        });
        assert_eq!(compared_digests(&samples[..3]), ["n1", "n2", "n3"]);
        assert_eq!(compared_digests(&samples), ["n1", "n2"]);
    }

    #[test]
    fn linearizable_answers_never_fall_below_those_of_earlier_queries() {
        for n in 0..3_u32.pow(6) {
            let p: Vec<_> = (0..6).map(|i| n / 3_u32.pow(i) % 3).collect();
            let falls = (0..6).any(|a| (0..6).any(|b| a / 2 < b / 2 && p[b] < p[a]));
            let script = format!("{},{} {},{} {},{}", p[0], p[1], p[2], p[3], p[4], p[5]);
            let expected = if falls { "position-regression" } else { "valid" };
            assert_eq!(outcome(&script, true), expected, "{script}");
        }
    }
}
