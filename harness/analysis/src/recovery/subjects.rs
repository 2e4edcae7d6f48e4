//! Selects the calls of each subject, and tells from them whether it is failing.
//!
//! A store can recover in part: one node stays down, one key cannot be read, or reads work and writes do not. So the
//! store, each kind of operation, each node and the load's writes are judged on their own, in one of two ways.
//! A subject that the final phase retries until it succeeds is [awaited](Calls::awaited), and one success decides. A
//! subject that it may try only once is [sampled](Calls::sampled), and only repeated failures count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_core::Function;
use deposed_core::recovery::{BASELINE_WRITES_MIN, STEADY_WRITES_NS};
use deposed_history::{Call, Outcome};

use super::blame::Streak;
use super::calls::Calls;
use super::{RecoveryResult, RecoveryState, Subject};
use crate::service::{idle_periods, serves_write};
use crate::{Interval, is_write};

/// The number of failures in a row that are more than bad luck.
const FAILURES_MIN: usize = 3;
/// The least time for which writes must keep failing in a run that is shorter than the recovery time.
const FAILING_WRITES_TIME: Duration = Duration::from_secs(5);

/// A call, and whether the store served it.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    call: &'a Call,
    is_served: bool,
}

/// Some keys. A workload without keys has only `None`.
type Keys = BTreeSet<Option<String>>;

impl<'a> Calls<'a> {
    /// Returns the result of every subject, the widest first.
    pub(super) fn results(&self) -> Vec<RecoveryResult> {
        let store = self.store();
        let unreadable = self.unreadable_keys();
        let mut results = Vec::new();
        if let Some(keys) = self.reads_of(&unreadable) {
            // A store that is down reads nothing. That is about its data only if it says so.
            let reports_damage = keys.failure().is_some_and(|failure| failure.reports_damage());
            if keys.is_problem() && (!store.is_problem() || reports_damage) {
                results.push(keys);
            }
        }
        results.push(store);
        results.extend(self.operations());
        results.extend(self.nodes(&unreadable));
        results.push(self.load_writes());
        results
    }

    fn store(&self) -> RecoveryResult {
        if !self.finals.is_empty() {
            return self.awaited(Subject::Store, self.after_faults, |call| self.is_served(call));
        }
        match self.record.not_recovered.keys().next() {
            Some(node) => self.failing(Subject::Store, self.unready(node)),
            // Some workloads have no final operations. Those that are missing have their own result.
            None => result(Subject::Store, RecoveryState::Undecided),
        }
    }

    /// Judges each kind of operation that succeeded under load. A correct rejection does not do
    /// here: a lock service that is stuck still answers that the lock is held.
    fn operations(&self) -> Vec<RecoveryResult> {
        let is_ok = |call: &Call| call.outcome() == Outcome::Ok;
        let kinds: BTreeSet<_> =
            self.load.iter().filter(|call| is_ok(call)).map(|call| self.kind(call)).collect();
        let mut results = Vec::new();
        for kind @ (f, writes, workload) in kinds {
            let calls = self.after_faults.iter().filter(|call| self.kind(call) == kind);
            let f = workload.map_or(f.into(), |workload| format!("{f} of {workload}"));
            results.push(self.awaited(Subject::Operation { f, writes }, calls, is_ok));
        }
        // A kind that was not attempted depends on one that failed, as a release does on an acquire.
        results.sort_by_key(|result| result.failure().is_none());
        results
    }

    /// Returns the keys that no node would read in the final phase, however often it was asked.
    fn unreadable_keys(&self) -> Keys {
        let mut reads = BTreeMap::<_, Vec<&Call>>::new();
        for call in self.final_reads() {
            reads.entry(self.key(call)).or_default().push(call);
        }
        reads.retain(|_, calls| calls.len() > 1 && !calls.iter().any(|call| self.is_served(call)));
        reads.into_keys().collect()
    }

    /// Judges the final reads of some keys, if there are any.
    fn reads_of(&self, keys: &Keys) -> Option<RecoveryResult> {
        if keys.is_empty() {
            return None;
        }
        let subject = Subject::Keys { node: None, keys: keys.iter().flatten().cloned().collect() };
        let reads = self.final_reads().filter(|call| keys.contains(&self.key(call)));
        Some(self.awaited(subject, reads, |call| self.is_served(call)))
    }

    /// Judges each node as a whole and, if it answers at all, its reads and its writes.
    fn nodes(&self, unreadable: &Keys) -> Vec<RecoveryResult> {
        let all_serve = self.all_serve();
        let readers = self.nodes_that_serve(all_serve, |call| self.is_read(call));
        let writers = self.peers(|call| is_write(self.history, call));
        let mut nodes = self.nodes_that_serve(all_serve, |_| true);
        nodes.extend(self.record.not_recovered.keys().map(String::as_str));

        let mut results = Vec::new();
        for node in nodes {
            let whole = self.whole_node(node, all_serve);
            let answers = !whole.is_problem();
            results.push(whole);
            if answers && readers.contains(node) {
                results.extend(self.keys_of(node, unreadable));
            }
            if answers && writers.contains(node) {
                let subject = Subject::NodeWrites { node: node.into() };
                results.push(self.sampled(subject, node, &self.writes_among(self.after_faults)));
            }
        }
        results
    }

    /// Returns the nodes that are expected to serve some calls. Where all nodes serve, those are the ones that ever did.
    fn nodes_that_serve(
        &self,
        all_serve: bool,
        select: impl Fn(&Call) -> bool,
    ) -> BTreeSet<&'a str> {
        if !all_serve {
            return self.peers(select);
        }
        let served =
            self.history.calls().iter().filter(|call| self.is_served(call) && select(call));
        served.filter_map(|call| self.node(call)).collect()
    }

    fn whole_node(&self, node: &str, all_serve: bool) -> RecoveryResult {
        let subject = Subject::Node { node: node.into() };
        if self.record.not_recovered.contains_key(node) {
            return self.failing(subject, self.unready(node));
        }
        let own =
            Vec::from_iter(self.after_faults.iter().filter(|call| self.node(call) == Some(node)));
        let final_tries = own.iter().filter(|call| self.is_final(call)).count();
        if !all_serve && final_tries < 2 {
            // The final phase took it for a standby, so one failure says little.
            return self.sampled(subject, node, &self.attempts_after_faults(|_| true));
        }
        self.awaited(subject, own, |call| self.is_served(call))
    }

    /// Judges the keys whose last read through a node failed, if there are any.
    fn keys_of(&self, node: &str, unreadable: &Keys) -> Option<RecoveryResult> {
        let mut failed = Keys::new();
        for call in self.final_reads().filter(|call| self.node(call) == Some(node)) {
            if self.is_served(call) {
                failed.remove(&self.key(call));
            } else {
                failed.insert(self.key(call));
            }
        }
        let keys = &failed - unreadable;
        if keys.is_empty() {
            return None;
        }
        let subject = Subject::Keys {
            node: Some(node.into()),
            keys: keys.iter().flatten().cloned().collect(),
        };
        let reads =
            self.attempts_after_faults(|call| self.is_read(call) && keys.contains(&self.key(call)));
        Some(self.sampled(subject, node, &reads))
    }

    /// Judges the load's writes through the nodes that should take them. A load that is aimed at a
    /// standby fails by design.
    fn load_writes(&self) -> RecoveryResult {
        let mut writers = self.peers(|call| is_write(self.history, call));
        for write in self.writes_among(self.finals).iter().filter(|write| write.is_served) {
            writers.extend(self.node(write.call));
        }
        writers.retain(|node| !self.record.not_recovered.contains_key(*node));
        let mut writes = self.writes_among(self.load);
        writes.retain(|write| self.node(write.call).is_some_and(|node| writers.contains(node)));

        if let Some(streak) = self.all_stopped(&writes).or_else(|| self.some_stopped(&writes)) {
            return self.failing(Subject::LoadWrites, streak);
        }
        let has_recovered = writes
            .last()
            .is_some_and(|last| last.is_served && self.time(last.call).from >= self.healed);
        let state = if has_recovered { RecoveryState::Recovered } else { RecoveryState::Undecided };
        result(Subject::LoadWrites, state)
    }

    /// Returns the writes after the last that was served, if clients tried for longer than the grace
    /// period with no fault active. The faults in that time tested nothing.
    fn all_stopped(&self, writes: &[Attempt<'a>]) -> Option<Streak<'a>> {
        if !writes.iter().any(|write| write.is_served) {
            return None;
        }
        let times = Vec::from_iter(writes.iter().map(|write| self.time(write.call)));
        let mut excluded = Vec::from_iter(self.faults.iter().map(Interval::of_fault));
        excluded.extend(idle_periods(&times));
        excluded.extend(self.stalls.iter().copied());
        let streak = self.streak(trailing_failures(writes), &Interval::union(excluded))?;
        (streak.lasted > self.grace_period()).then_some(streak)
    }

    /// Returns the writes that failed long after the last fault, if they are a tenth or more, went on
    /// until the end, and none failed before the first fault. One shard may be read-only.
    fn some_stopped(&self, writes: &[Attempt<'a>]) -> Option<Streak<'a>> {
        let before = Vec::from_iter(
            self.before_faults().filter_map(|call| serves_write(self.history, call)),
        );
        if before.len() < BASELINE_WRITES_MIN || before.contains(&false) {
            return None;
        }

        let grace_end = self.healed + self.grace_period().as_nanos() as u64;
        let late =
            Vec::from_iter(writes.iter().filter(|write| self.time(write.call).to > grace_end));
        let failed =
            Vec::from_iter(late.iter().filter(|write| !write.is_served).map(|write| write.call));
        let is_common = failed.len() >= FAILURES_MIN && 10 * failed.len() >= late.len();
        if !is_common {
            return None;
        }

        let last_served = writes.iter().rfind(|write| write.is_served)?.call;
        let last_failed = failed.last()?;
        let lasts_until_end =
            self.time(last_served).from < self.time(last_failed).to + STEADY_WRITES_NS;
        // One node may have just begun to serve again, so its failure in the final phase says little.
        let is_on_several_nodes =
            failed.iter().any(|call| self.node(call) != self.node(last_failed));
        let fails_in_final_phase =
            self.writes_among(self.finals).iter().any(|write| !write.is_served);
        if lasts_until_end || is_on_several_nodes && fails_in_final_phase {
            return self.streak(failed, &self.stalls);
        }
        None
    }

    /// Returns the fault-free time after which the load's writes must work again: the recovery time,
    /// or less in a run that is too short for it.
    fn grace_period(&self) -> Duration {
        let limits = &self.plan.limits;
        (limits.time / 3).max(FAILING_WRITES_TIME).min(limits.recovery_time())
    }

    /// Judges a subject that the final phase tries until it succeeds, so that one success decides.
    /// `calls` are its calls after the last fault.
    fn awaited(
        &self,
        subject: Subject,
        calls: impl IntoIterator<Item = &'a Call>,
        succeeded: impl Fn(&Call) -> bool,
    ) -> RecoveryResult {
        let attempts = Vec::from_iter(
            calls.into_iter().map(|call| Attempt { call, is_served: succeeded(call) }),
        );
        if !attempts.last().is_some_and(|last| self.is_final(last.call)) {
            return result(subject, RecoveryState::NotAsked);
        }
        let has_recovered =
            attempts.iter().any(|attempt| attempt.is_served && self.is_final(attempt.call));
        if !has_recovered
            && let Some(streak) = self.streak(trailing_failures(&attempts), &self.stalls)
        {
            return self.failing(subject, streak);
        }
        result(subject, RecoveryState::Recovered)
    }

    /// Judges a subject on one node that the final phase may try only once. It is failing if it
    /// failed repeatedly, into the final phase, after some node had shown that the store could serve.
    /// `attempts` are those of the subject on all nodes, after the last fault.
    fn sampled(&self, subject: Subject, node: &str, attempts: &[Attempt<'a>]) -> RecoveryResult {
        let since_first_success = attempts.iter().copied().skip_while(|attempt| !attempt.is_served);
        let own = Vec::from_iter(
            since_first_success.filter(|attempt| self.node(attempt.call) == Some(node)),
        );
        let patience = FAILING_WRITES_TIME.min(self.plan.limits.recovery_time());
        if let Some(streak) = self.streak(trailing_failures(&own), &self.stalls)
            && streak.calls.len() >= FAILURES_MIN
            && streak.lasted >= patience
            && streak.calls.last().is_some_and(|call| self.is_final(call))
        {
            return self.failing(subject, streak);
        }
        let has_served = own.iter().any(|attempt| attempt.is_served);
        result(
            subject,
            if has_served { RecoveryState::Recovered } else { RecoveryState::Undecided },
        )
    }

    fn attempts_after_faults(&self, select: impl Fn(&Call) -> bool) -> Vec<Attempt<'a>> {
        let calls = self.after_faults.iter().filter(|call| select(call));
        calls.map(|call| Attempt { call, is_served: self.is_served(call) }).collect()
    }

    /// Returns those of some calls that show whether the store serves writes.
    fn writes_among(&self, calls: &'a [Call]) -> Vec<Attempt<'a>> {
        let attempt = |call| Some(Attempt { call, is_served: serves_write(self.history, call)? });
        calls.iter().filter_map(attempt).collect()
    }

    fn final_reads(&self) -> impl Iterator<Item = &'a Call> {
        self.finals.iter().filter(|call| self.is_read(call))
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(Function::of(self.history, call), Some(Function::Read | Function::Txn))
            && !is_write(self.history, call)
    }
}

/// Returns the calls after the last that was served.
fn trailing_failures<'a>(attempts: &[Attempt<'a>]) -> Vec<&'a Call> {
    let failures = attempts.iter().rev().take_while(|attempt| !attempt.is_served).count();
    attempts[attempts.len() - failures..].iter().map(|attempt| attempt.call).collect()
}

const fn result(subject: Subject, state: RecoveryState) -> RecoveryResult {
    RecoveryResult { subject, state }
}
