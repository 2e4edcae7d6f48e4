//! Selects the calls of each subject, and tells from them whether it is failing.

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

impl<'a> Calls<'a> {
    /// Returns the result of every subject, the widest first.
    pub(super) fn results(&self) -> Vec<RecoveryResult> {
        let (store, (unreadable, keys)) = (self.store(), self.unreadable_keys());
        let mut results = Vec::new();
        // A store that is down reads nothing. That is about its data only if it says so.
        if !store.is_problem() || keys.failure().is_some_and(|failure| failure.reports_damage()) {
            results.extend(Some(keys).filter(RecoveryResult::is_problem));
        }
        results.push(store);
        results.extend(self.operations());
        results.extend(self.nodes(&unreadable));
        results.push(self.load_writes());
        results
    }

    fn store(&self) -> RecoveryResult {
        let unready = self.record.not_recovered.keys().next();
        match unready.filter(|_| self.finals.is_empty()) {
            Some(node) => self.failing(Subject::Store, self.unready(node)),
            // Some workloads have no final operations. Those that are missing have their own result.
            None if self.finals.is_empty() => result(Subject::Store, RecoveryState::Undecided),
            None => self.awaited(Subject::Store, self.after_faults, |c| self.is_served(c)),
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
    fn unreadable_keys(&self) -> (BTreeSet<Option<String>>, RecoveryResult) {
        let mut reads = BTreeMap::<_, Vec<&Call>>::new();
        for call in self.finals.iter().filter(|call| self.is_read(call)) {
            reads.entry(self.key(call)).or_default().push(call);
        }
        reads.retain(|_, calls| calls.len() > 1 && !calls.iter().any(|call| self.is_served(call)));
        let keys: BTreeSet<_> = reads.into_keys().collect();
        let subject = Subject::Keys { node: None, keys: keys.iter().flatten().cloned().collect() };
        let calls = self.finals.iter().filter(|c| self.is_read(c) && keys.contains(&self.key(c)));
        let result = self.awaited(subject.clone(), calls, |call| self.is_served(call));
        let result =
            if keys.is_empty() { self::result(subject, RecoveryState::Recovered) } else { result };
        (keys, result)
    }

    /// Judges each node as a whole and, if it answers at all, its reads and its writes.
    fn nodes(&self, unreadable: &BTreeSet<Option<String>>) -> Vec<RecoveryResult> {
        let all_serve = self.all_serve();
        let serving = |select: &dyn Fn(&Call) -> bool| match all_serve {
            false => self.peers(select),
            true => {
                let served = self.history.calls().iter().filter(|c| self.is_served(c) && select(c));
                served.filter_map(|call| self.node(call)).collect()
            }
        };
        let readers = serving(&|call| self.is_read(call));
        let mut nodes = serving(&|_| true);
        let writers = self.peers(|call| is_write(self.history, call));
        nodes.extend(self.record.not_recovered.keys().map(String::as_str));

        let mut results = Vec::new();
        for node in nodes {
            let subject = Subject::Node { node: node.into() };
            let own = || self.after_faults.iter().filter(|call| self.node(call) == Some(node));
            let whole = if self.record.not_recovered.contains_key(node) {
                self.failing(subject, self.unready(node))
            } else if !all_serve && own().filter(|call| self.is_final(call)).count() < 2 {
                // The final phase took it for a standby, so one failure says little.
                self.sampled(subject, node, |call| Some(self.is_served(call)))
            } else {
                self.awaited(subject, own(), |call| self.is_served(call))
            };
            let answers = !whole.is_problem();
            results.push(whole);
            if answers && readers.contains(node) {
                results.extend(self.keys_of(node, unreadable));
            }
            if answers && writers.contains(node) {
                let subject = Subject::NodeWrites { node: node.into() };
                results.push(self.sampled(subject, node, |call| serves_write(self.history, call)));
            }
        }
        results
    }

    /// Judges the keys whose last read through a node failed, if there are any.
    fn keys_of(&self, node: &str, unreadable: &BTreeSet<Option<String>>) -> Option<RecoveryResult> {
        let mut keys = BTreeSet::new();
        for call in self.finals.iter().filter(|c| self.node(c) == Some(node) && self.is_read(c)) {
            match self.is_served(call) {
                true => keys.remove(&self.key(call)),
                false => keys.insert(self.key(call)),
            };
        }
        let keys = &keys - unreadable;
        if keys.is_empty() {
            return None;
        }
        let named = keys.iter().flatten().cloned().collect();
        let outcome = |call: &Call| {
            (self.is_read(call) && keys.contains(&self.key(call))).then(|| self.is_served(call))
        };
        Some(self.sampled(Subject::Keys { node: Some(node.into()), keys: named }, node, outcome))
    }

    /// Judges the load's writes through the nodes that should take them. A load that is aimed at a
    /// standby fails by design.
    fn load_writes(&self) -> RecoveryResult {
        let outcome = |call: &'a Call| Some((call, serves_write(self.history, call)?));
        let mut writers = self.peers(|call| is_write(self.history, call));
        let served = self.finals.iter().filter_map(outcome).filter(|&(_, served)| served);
        writers.extend(served.filter_map(|(call, _)| self.node(call)));
        writers.retain(|node| !self.record.not_recovered.contains_key(*node));
        let calls = self.load.iter().filter(|c| self.node(c).is_some_and(|n| writers.contains(n)));
        let writes = Vec::from_iter(calls.filter_map(outcome));
        match self.all_stopped(&writes).or_else(|| self.some_stopped(&writes)) {
            Some(streak) => self.failing(Subject::LoadWrites, streak),
            None if writes.last().is_some_and(|w| w.1 && self.time(w.0).from >= self.healed) => {
                result(Subject::LoadWrites, RecoveryState::Recovered)
            }
            None => result(Subject::LoadWrites, RecoveryState::Undecided),
        }
    }

    /// Returns the writes after the last that was served, if clients tried for longer than the grace
    /// period with no fault active. The faults in that time tested nothing.
    fn all_stopped(&self, writes: &[(&'a Call, bool)]) -> Option<Streak<'a>> {
        let last_served = writes.iter().rposition(|&(_, served)| served)?;
        let failed = Vec::from_iter(writes[last_served + 1..].iter().map(|&(call, _)| call));
        let attempts = Vec::from_iter(writes.iter().map(|(call, _)| self.time(call)));
        let faults = self.faults.iter().map(Interval::of_fault);
        let excluded = faults.chain(idle_periods(&attempts)).chain(self.stalls.iter().copied());
        let streak = self.streak(failed, &Interval::union(excluded))?;
        (streak.lasted > self.grace_period()).then_some(streak)
    }

    /// Returns the writes that failed long after the last fault, if they are a tenth or more, went on
    /// until the end, and none failed before the first fault. One shard may be read-only.
    fn some_stopped(&self, writes: &[(&'a Call, bool)]) -> Option<Streak<'a>> {
        let before = self.before_faults().filter_map(|call| serves_write(self.history, call));
        let before = Vec::from_iter(before);
        if before.len() < BASELINE_WRITES_MIN || before.contains(&false) {
            return None;
        }
        let grace_end = self.healed + self.grace_period().as_nanos() as u64;
        let late = Vec::from_iter(writes.iter().filter(|(c, _)| self.time(c).to > grace_end));
        let failed = Vec::from_iter(late.iter().filter(|write| !write.1).map(|write| write.0));
        let served_until = self.time(writes.iter().rfind(|write| write.1)?.0).from;
        let until_end = served_until < self.time(failed.last()?).to + STEADY_WRITES_NS;
        // One node may have just begun to serve again, so its failure in the final phase says little.
        let in_final_phase = failed.iter().any(|call| self.node(call) != self.node(failed[0]))
            && self.finals.iter().any(|call| serves_write(self.history, call) == Some(false));
        let is_common = failed.len() >= FAILURES_MIN && 10 * failed.len() >= late.len();
        self.streak(failed, &self.stalls).filter(|_| is_common && (until_end || in_final_phase))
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
        let calls = Vec::from_iter(calls);
        if !calls.last().is_some_and(|call| self.is_final(call)) {
            return result(subject, RecoveryState::NotAsked);
        }
        let last_success = calls.iter().rposition(|call| succeeded(call));
        let failed = calls[last_success.map_or(0, |at| at + 1)..].to_vec();
        let has_recovered = last_success.is_some_and(|at| self.is_final(calls[at]));
        match self.streak(failed, &self.stalls).filter(|_| !has_recovered) {
            Some(streak) => self.failing(subject, streak),
            None => result(subject, RecoveryState::Recovered),
        }
    }

    /// Judges a subject on one node that the final phase may try only once. It is failing if it
    /// failed repeatedly, into the final phase, after some node had shown that the store could serve.
    /// `outcome` is whether a call succeeded, or `None` if it is not of the subject.
    fn sampled(
        &self,
        subject: Subject,
        node: &str,
        outcome: impl Fn(&Call) -> Option<bool>,
    ) -> RecoveryResult {
        let calls = self.after_faults.iter().filter_map(|call| Some((call, outcome(call)?)));
        let calls = calls.skip_while(|&(_, succeeded)| !succeeded);
        let own = Vec::from_iter(calls.filter(|(call, _)| self.node(call) == Some(node)));
        let last_success = own.iter().rposition(|&(_, succeeded)| succeeded);
        let failed = own[last_success.map_or(0, |at| at + 1)..].iter().map(|&(call, _)| call);
        let patience = FAILING_WRITES_TIME.min(self.plan.limits.recovery_time());
        let is_lasting = |streak: &Streak<'_>| {
            streak.calls.len() >= FAILURES_MIN
                && streak.lasted >= patience
                && streak.calls.last().is_some_and(|call| self.is_final(call))
        };
        match self.streak(failed.collect(), &self.stalls).filter(is_lasting) {
            Some(streak) => self.failing(subject, streak),
            None if last_success.is_some() => result(subject, RecoveryState::Recovered),
            None => result(subject, RecoveryState::Undecided),
        }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(Function::of(self.history, call), Some(Function::Read | Function::Txn))
            && !is_write(self.history, call)
    }
}

const fn result(subject: Subject, state: RecoveryState) -> RecoveryResult {
    RecoveryResult { subject, state }
}
