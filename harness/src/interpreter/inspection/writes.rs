//! The watch on the workload's writes during an inspection. They reach existing keys and every shard.
//!
//! For example, a store with three shards serves every write until one primary is killed. After its restart,
//! a third of the writes fail. Each node still acknowledges some, but no second passes without a failure.
//!
//! Every other operation but reads is watched here too. A store may take writes and yet fail every `cas` or `poll`,
//! or answer every poll with nothing.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::recovery::{STEADY_WRITES_NS, is_conflict};
use deposed_core::scenario::{Duty, Shortfall};
use deposed_core::{Answer, Invocation};
use deposed_history::Value;

use super::experience::{Access, Experience};
use super::streak::{FAILURES_MIN, Streak};
use super::{Call, Seat, WorkloadName, is_watch, polls};

/// The time without a failure after which a duty is dropped that no write has met. The workload may have only
/// writes that the store rightly declines, such as requests for a lock that is held.
const DECLINED_NS: u64 = 2_000_000_000;
/// The same if it has made none, or if the last has failed.
const UNANSWERED_NS: u64 = 5_000_000_000;

const ANY_WRITE: Duty = Duty::Write { node: None, workload: None };

/// The duties about writes, and how far the store has met them.
pub(super) struct WriteInspection {
    began_at: u64,
    duties: BTreeMap<Duty, Progress>,
    /// The workloads that have had a write acknowledged before, and those among them whose writes every node takes.
    writers: BTreeSet<WorkloadName>,
    through_all_nodes: BTreeSet<WorkloadName>,
    /// The workloads whose writes some nodes are known not to take, and the nodes that have refused their last watch.
    with_standbys: BTreeSet<WorkloadName>,
    standbys: BTreeSet<Value>,
    /// The workloads that have got something new.
    delivering: BTreeSet<WorkloadName>,
    /// The sources of each workload that have yet to deliver a value above this one.
    undelivered: BTreeMap<WorkloadName, BTreeMap<Value, i64>>,
    /// The highest value that each source of each workload has delivered.
    delivered: BTreeMap<WorkloadName, BTreeMap<Value, i64>>,
    /// The number of deliveries that were not new, but brought a source closer to what is.
    backlog_steps: usize,
    /// Whether each function that was invoked has failed every time, without having done so before the faults.
    newly_failing: BTreeMap<Duty, bool>,
    /// The start of the latest write that was acknowledged.
    acknowledged_from: u64,
    has_answer: bool,
}

#[derive(Default)]
struct Progress {
    was_asked: bool,
    /// Whether its node, which may be a standby, has left a write unserved.
    was_refused: bool,
    is_met: bool,
    is_failing: bool,
    failures: Streak,
}

impl WriteInspection {
    pub(super) fn new(experience: &Experience, seats: &[&Seat], now: u64) -> Self {
        let workloads = BTreeSet::from_iter(seats.iter().map(|seat| seat.workload.clone()));
        let mut through_all_nodes = workloads.clone();
        through_all_nodes.retain(|workload| experience.do_all_nodes_serve(Access::Write, workload));
        let mut with_standbys = &workloads - &through_all_nodes;
        with_standbys.retain(|workload| !experience.may_all_nodes_serve(Access::Write, workload));
        let mut duties = vec![ANY_WRITE];
        for seat in seats {
            let may_be_owed = experience.may_all_nodes_serve(Access::Write, &seat.workload)
                && experience.asked_to_write.contains(&(seat.workload.clone(), seat.node.clone()));
            if may_be_owed || through_all_nodes.contains(&seat.workload) {
                duties.push(of_node(seat));
            }
        }
        duties.extend(
            experience.are_writes_flawless(workloads.iter()).then_some(Duty::WriteSteadily),
        );
        for (workload, function) in experience.served_functions() {
            if workloads.contains(workload) {
                duties.push(of_function(workload, function));
            }
        }
        for workload in
            workloads.iter().filter(|workload| experience.consumers.contains_key(workload))
        {
            duties.push(Duty::Deliver { workload: workload.as_deref().map(String::from) });
        }
        Self {
            began_at: now,
            duties: duties.into_iter().map(|duty| (duty, Progress::default())).collect(),
            writers: experience.writers.keys().cloned().collect(),
            through_all_nodes,
            undelivered: experience.old_deliveries(),
            delivered: experience.consumers.clone(),
            backlog_steps: 0,
            delivering: BTreeSet::new(),
            standbys: BTreeSet::new(),
            with_standbys,
            newly_failing: experience
                .refused_functions()
                .map(|(workload, function)| (of_function(workload, function), false))
                .collect(),
            acknowledged_from: 0,
            has_answer: false,
        }
    }

    pub(super) fn observe(&mut self, call: &Call<'_>) {
        if call.invoked_at < self.began_at {
            return;
        }
        let answer = Answer::of_completion(call.completion);
        if Access::of(call.request) == Some(Access::Write) {
            self.has_answer |= answer != Answer::Unserved;
            if answer == Answer::Progress {
                self.acknowledged_from = call.invoked_at.max(self.acknowledged_from);
            }
            // A workload owes a write of its own only once it has shown that it has one to make.
            if call.seat.workload.is_some() && self.writers.contains(&call.seat.workload) {
                self.duties.entry(of_workload(call.seat)).or_default();
            }
        }
        if Access::of(call.request) != Some(Access::Read) && !is_conflict(call.completion) {
            let duty = of_function(&call.seat.workload, &call.request.f);
            *self.newly_failing.entry(duty).or_insert(true) &= answer == Answer::Unserved;
        }
        let has_all_delivered = self.note_deliveries(call, answer);
        let is_catching_up = self.note_backlog(call);
        let is_owed_by_node = self.through_all_nodes.contains(&call.seat.workload);
        for (duty, progress) in self
            .duties
            .iter_mut()
            .filter(|(duty, progress)| !progress.is_met && concerns(duty, call.seat, call.request))
        {
            // The node may be a standby.
            if answer == Answer::Unserved && duty.node().is_some() && !is_owed_by_node {
                progress.was_refused = true;
                continue;
            }
            progress.was_asked = true;
            match answer {
                _ if matches!(duty, Duty::Deliver { .. }) && !has_all_delivered => {
                    if is_catching_up {
                        progress.failures = Streak::default();
                    } else {
                        progress.failures.add(call);
                    }
                }
                Answer::Unserved if duty.is_partial() && is_conflict(call.completion) => {}
                Answer::Unserved => {
                    progress.is_failing = true;
                    progress.failures.add(call);
                }
                Answer::Declined => {
                    progress.is_failing = false;
                    progress.is_met = matches!(duty, Duty::Perform { .. });
                }
                Answer::Progress => {
                    progress.is_failing = false;
                    progress.is_met = *duty != Duty::WriteSteadily;
                }
            }
        }
    }

    /// Returns whether its workload has now got something new from each source but the standbys, and from one at least.
    fn note_deliveries(&mut self, call: &Call<'_>, answer: Answer) -> bool {
        let workload = &call.seat.workload;
        let undelivered = self.undelivered.entry(workload.clone()).or_default();
        for (source, value) in call.deliveries() {
            // A new primary has delivered nothing before.
            let old = undelivered.get(&source).or(undelivered.values().max());
            if old.is_none_or(|&old| value > old) {
                undelivered.remove(&source);
                self.delivering.insert(workload.clone());
            }
        }
        if is_watch(call.request) && self.with_standbys.contains(workload) {
            let node = Value::from(&*call.seat.node);
            self.standbys.remove(&node);
            self.standbys.extend((answer == Answer::Unserved).then_some(node));
        }
        self.delivering.contains(workload)
            && undelivered.keys().all(|source| self.standbys.contains(source))
    }

    /// Returns whether a source that has yet to deliver something new has got further than ever.
    ///
    /// Producers at full speed can leave their consumers minutes behind. That backlog is finite, since what counts as
    /// new was fixed when the inspection began.
    fn note_backlog(&mut self, call: &Call<'_>) -> bool {
        let workload = &call.seat.workload;
        let delivered = self.delivered.entry(workload.clone()).or_default();
        let mut has_advanced = false;
        for (source, value) in call.deliveries() {
            let is_owed =
                self.undelivered.get(workload).is_some_and(|own| own.contains_key(&source));
            let highest = delivered.entry(source).or_default();
            has_advanced |= is_owed && value > *highest;
            *highest = value.max(*highest);
        }
        self.backlog_steps += usize::from(has_advanced);
        has_advanced
    }

    /// Returns whether nothing is left to wait for. The workload has been writing since `writes_from`, and
    /// `pending` are its operations in flight, which may yet time out.
    pub(super) fn is_done<'a>(
        &mut self,
        writes_from: u64,
        now: u64,
        pending: impl Iterator<Item = (&'a Seat, &'a Invocation, u64)> + Clone,
    ) -> bool {
        let pending = pending.filter(|&(.., invoked_at)| invoked_at >= self.began_at);
        // This gives the functions a chance that are not known to be owed.
        let has_watched = now >= writes_from.saturating_add(STEADY_WRITES_NS);
        for (duty, progress) in self.duties.iter_mut().filter(|(_, progress)| !progress.is_met) {
            let since = writes_from.max(progress.failures.failed_at);
            let own = pending.clone().filter(|(seat, request, _)| concerns(duty, seat, request));
            let pending_since = own.map(|(.., invoked_at)| invoked_at).min();
            let served_until = self.acknowledged_from.min(pending_since.unwrap_or(u64::MAX));
            let is_steady = *duty == Duty::WriteSteadily
                && served_until >= since.saturating_add(STEADY_WRITES_NS);
            let is_answered = progress.was_asked && !progress.is_failing;
            let patience = if is_answered { DECLINED_NS } else { UNANSWERED_NS };
            // A standby that never answers always has a write pending. But a node's first write may only be slow.
            let may_be_standby = progress.was_refused && self.through_all_nodes.is_empty();
            // Consumers rest for a while now and then, but they come back.
            let is_dropped = !matches!(duty, Duty::Deliver { .. })
                && (pending_since.is_none() || may_be_standby)
                && now >= since.saturating_add(patience);
            progress.is_met =
                is_steady || is_dropped && !(progress.is_failing && *duty == ANY_WRITE);
        }
        has_watched && self.duties.values().all(|progress| progress.is_met)
    }

    /// Returns the duties for which the workload made no request, or whose failures prove nothing because too little
    /// was seen before. One that has never written owes no write.
    pub(super) fn unasked(&self) -> impl Iterator<Item = &Duty> {
        let unasked = self.duties.iter().filter(|(_, progress)| !progress.was_asked);
        let failing = self.newly_failing.iter().filter(|(_, is_failing)| **is_failing);
        let all = unasked.map(|(duty, _)| duty).chain(failing.map(|(duty, _)| duty));
        all.filter(|duty| **duty != ANY_WRITE || !self.writers.is_empty())
    }

    /// Returns a number that grows whenever less remains to do.
    pub(super) fn progress(&self) -> usize {
        self.backlog_steps + self.duties.values().filter(|progress| progress.is_met).count()
    }

    pub(super) const fn has_evidence(&self) -> bool {
        self.has_answer
    }

    /// Returns whether a duty was dropped although its last write had failed.
    pub(super) fn has_given_up(&self) -> bool {
        self.duties.iter().any(|(duty, progress)| {
            let counts = match duty {
                Duty::WriteSteadily => false,
                Duty::Perform { .. } => progress.failures.attempts >= FAILURES_MIN,
                _ => true,
            };
            counts && progress.is_met && progress.is_failing
        })
    }

    /// Returns the widest shortfalls: that of the whole store, or else those of nodes and workloads.
    pub(super) fn shortfalls(&self, recovery_ns: u64) -> Vec<Shortfall> {
        let shortfall = |(duty, progress): (&Duty, &Progress)| {
            let shortfall =
                progress.failures.shortfall(duty.clone(), progress.is_met, recovery_ns)?;
            Some(Shortfall { has_worked: !self.writers.is_empty(), ..shortfall })
        };
        let mut all = Vec::from_iter(self.duties.iter().filter_map(shortfall));
        let explains_the_rest = |first: &Shortfall, all: &[Shortfall]| {
            first.duty == ANY_WRITE && (!first.has_ended || all.iter().all(|other| other.has_ended))
        };
        if all.first().is_some_and(|first| explains_the_rest(first, &all)) {
            all.truncate(1);
        }
        // Any other shortfall explains the partial ones, and a few late failures are none.
        if all.iter().all(|shortfall| shortfall.duty.is_partial()) {
            all.retain(|shortfall| !shortfall.has_ended);
            all.truncate(1);
        } else {
            all.retain(|shortfall| !shortfall.duty.is_partial());
        }
        all
    }
}

fn of_node(seat: &Seat) -> Duty {
    Duty::Write { node: Some(seat.node.to_string()), workload: None }
}

fn of_function(workload: &WorkloadName, function: &str) -> Duty {
    Duty::Perform { function: function.into(), workload: workload.as_deref().map(String::from) }
}

fn of_workload(seat: &Seat) -> Duty {
    Duty::Write { node: None, workload: seat.workload.as_deref().map(String::from) }
}

fn concerns(duty: &Duty, seat: &Seat, request: &Invocation) -> bool {
    let access = Access::of(request);
    match duty {
        Duty::Perform { function, workload } => {
            access != Some(Access::Read)
                && **function == *request.f
                && workload.as_deref() == seat.workload.as_deref()
        }
        Duty::Deliver { workload } => {
            (is_watch(request) || polls(&request.value).next().is_some())
                && workload.as_deref() == seat.workload.as_deref()
        }
        _ if access != Some(Access::Write) => false,
        Duty::Write { node: Some(node), .. } => **node == *seat.node,
        Duty::Write { workload: Some(workload), .. } => seat.workload.as_deref() == Some(workload),
        _ => true,
    }
}
