//! The reads of an inspection. They repeat requests of the workload that have succeeded, so any checker accepts them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use deposed_core::recovery::Observation;
use deposed_core::scenario::{Duty, Shortfall};
use deposed_core::{Answer, Context, Invocation, Thread};
use deposed_history::Server;

use super::experience::{Access, Experience};
use super::streak::{FAILURES_MIN, Streak};
use super::{Call, RETRY_NS, Seat, WorkloadName};

/// Some reads, each of which is made through every node until it is done.
pub(super) struct ReadInspection {
    reads: Vec<Read>,
}

/// The condition on which a read is done.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aim {
    AnyNodeServes,
    /// Any node serves, and each of the others does too or refuses several times. A timeout is a refusal only
    /// if the read had twice the time that the others needed.
    EachNodeIsAsked,
    EachNodeServes,
    AllNodesAgree,
}

struct Read {
    workload: WorkloadName,
    request: Invocation,
    aim: Aim,
    through: BTreeMap<Arc<str>, Asking>,
    /// The failures through all nodes, until one has served.
    failures: Streak,
    /// The answers of the last round in which the nodes disagreed, and the rounds since they first gave those.
    disagreement: Option<(Vec<Option<Observation>>, Streak)>,
}

/// One read through one node.
#[derive(Default)]
struct Asking {
    thread: Option<Thread>,
    not_before: u64,
    is_served: bool,
    /// The time of the last attempt in nanoseconds, and whether it has timed out.
    took: u64,
    has_timed_out: bool,
    answer: Option<Observation>,
    /// The node that gave that answer: the one that the reply names, or else the one that was asked.
    source: String,
    failures: Streak,
}

impl ReadInspection {
    /// Creates the inspection for the keys from before the strike, in the workloads of some seats.
    pub(super) fn of_old_keys(experience: &Experience, seats: &[&Seat]) -> Self {
        Self::new(&experience.old_reads, seats, |workload| {
            if experience.may_all_nodes_serve(Access::Read, workload) {
                return Some(Aim::EachNodeIsAsked);
            }
            let do_all_serve = experience.do_all_nodes_serve(Access::Read, workload);
            Some(if do_all_serve { Aim::EachNodeServes } else { Aim::AnyNodeServes })
        })
    }

    /// Creates the inspection that compares the nodes' answers about the latest keys.
    pub(super) fn comparing(experience: &Experience, seats: &[&Seat]) -> Self {
        Self::new(&experience.latest_reads, seats, |workload| {
            experience.do_all_nodes_serve(Access::Read, workload).then_some(Aim::AllNodesAgree)
        })
    }

    fn new(
        requests: &BTreeMap<WorkloadName, VecDeque<Invocation>>,
        seats: &[&Seat],
        aim: impl Fn(&WorkloadName) -> Option<Aim>,
    ) -> Self {
        let mut reads = Vec::new();
        for (workload, requests) in requests {
            let own = seats.iter().filter(|seat| seat.workload == *workload);
            let nodes = BTreeSet::from_iter(own.map(|seat| &seat.node));
            let Some(aim) = aim(workload).filter(|_| !nodes.is_empty()) else { continue };
            reads.extend(requests.iter().map(|request| Read {
                workload: workload.clone(),
                request: request.clone(),
                aim,
                through: nodes.iter().map(|&node| (Arc::clone(node), Asking::default())).collect(),
                failures: Streak::default(),
                disagreement: None,
            }));
        }
        Self { reads }
    }

    pub(super) fn next(
        &mut self,
        cx: &Context<'_>,
        seats: &[Seat],
    ) -> Option<(Thread, Invocation)> {
        for read in self.reads.iter_mut().filter(|read| !read.is_done()) {
            for (node, asking) in &mut read.through {
                if asking.is_served || asking.thread.is_some() || cx.time < asking.not_before {
                    continue;
                }
                let suits = |&thread: &Thread| {
                    seats[thread].node == *node && seats[thread].workload == read.workload
                };
                let threads = cx.free.iter().copied().filter(suits);
                if let Some(thread) = threads.min_by_key(|&thread| seats[thread].is_timed) {
                    asking.thread = Some(thread);
                    return Some((thread, read.request.clone()));
                }
            }
        }
        None
    }

    pub(super) fn observe(&mut self, call: &Call<'_>) {
        for read in &mut self.reads {
            let was_served = read.is_served_anywhere();
            let Some(asking) =
                read.through.values_mut().find(|asking| asking.thread == Some(call.thread))
            else {
                continue;
            };
            asking.thread = None;
            asking.not_before = call.completion.time + RETRY_NS;
            asking.is_served = Answer::of_completion(call.completion) != Answer::Unserved;
            asking.took = call.took();
            asking.has_timed_out = call.has_timed_out();
            asking.answer = Observation::of(call.completion);
            asking.source = Server::of_op(call.completion)
                .map_or(&*call.seat.node, |server| server.node)
                .into();
            if !asking.is_served {
                asking.failures.add(call);
                if !was_served {
                    read.failures.add(call);
                }
            }
            if read.aim == Aim::AllNodesAgree && read.is_done() {
                read.compare(call);
            }
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.reads.iter().all(Read::is_done)
    }

    pub(super) fn count_done(&self) -> usize {
        self.reads
            .iter()
            .flat_map(|read| read.through.values())
            .filter(|asking| asking.is_served)
            .count()
    }

    /// Returns whether some node has served a read or, if answers are compared, whether different nodes have given some.
    pub(super) fn has_evidence(&self) -> bool {
        self.reads.iter().any(|read| match read.aim {
            Aim::AllNodesAgree => read.has_several_sources(),
            _ => read.is_served_anywhere(),
        })
    }

    /// Returns at most one shortfall for the whole store, or else for each node.
    pub(super) fn shortfalls(&self, recovery_ns: u64) -> Vec<Shortfall> {
        let mut shortfalls = Vec::new();
        for read in &self.reads {
            let of_store = read.failures.shortfall(
                Duty::Read { node: None },
                read.is_served_anywhere(),
                recovery_ns,
            );
            if of_store.is_none() && read.aim == Aim::EachNodeServes {
                for (node, asking) in &read.through {
                    let duty = Duty::Read { node: Some(node.to_string()) };
                    shortfalls.extend(asking.failures.shortfall(
                        duty,
                        asking.is_served,
                        recovery_ns,
                    ));
                }
            }
            shortfalls.extend(of_store);
        }
        shortfalls.sort_by_key(|shortfall| (shortfall.duty.clone(), shortfall.has_ended));
        shortfalls.dedup_by(|later, first| later.duty == first.duty);
        shortfalls
    }

    /// Returns the duties of the nodes that did not serve, and may or may not be standbys.
    pub(super) fn undecided(&self) -> BTreeSet<Duty> {
        let reads = self.reads.iter().filter(|read| read.aim == Aim::EachNodeIsAsked);
        let refusals = reads.flat_map(|read| &read.through).filter(|(_, asking)| !asking.is_served);
        refusals.map(|(node, _)| Duty::Read { node: Some(node.to_string()) }).collect()
    }

    /// Returns the shortfall of nodes that gave the same different answers for the convergence time.
    pub(super) fn divergence(&self, convergence_ns: u64) -> Option<Shortfall> {
        let rounds = self.reads.iter().filter_map(|read| Some(&read.disagreement.as_ref()?.1));
        let lasting = rounds.into_iter().find(|rounds| rounds.lasted_ns() >= convergence_ns)?;
        let shortfall = lasting.shortfall(Duty::Agree, false, convergence_ns)?;
        Some(Shortfall {
            error: "no write was made meanwhile, and no answer changed".into(),
            ..shortfall
        })
    }
}

impl Read {
    fn has_several_sources(&self) -> bool {
        let answered =
            self.through.values().filter(|asking| asking.is_served && asking.answer.is_some());
        BTreeSet::from_iter(answered.map(|asking| &asking.source)).len() > 1
    }

    fn is_served_anywhere(&self) -> bool {
        self.through.values().any(|asking| asking.is_served)
    }

    fn is_done(&self) -> bool {
        match self.aim {
            Aim::AnyNodeServes => self.is_served_anywhere(),
            Aim::EachNodeIsAsked => {
                let served = self.through.values().filter(|asking| asking.is_served);
                let Some(needed) = served.map(|asking| asking.took).max() else { return false };
                self.through.values().all(|asking| {
                    let was_cut_short = asking.has_timed_out && asking.took < 2 * needed;
                    asking.is_served || asking.failures.attempts >= FAILURES_MIN && !was_cut_short
                })
            }
            Aim::EachNodeServes | Aim::AllNodesAgree => {
                self.through.values().all(|asking| asking.is_served)
            }
        }
    }

    /// Ends a round in which every node has answered, and begins another unless they agree.
    fn compare(&mut self, last: &Call<'_>) {
        let answers = Vec::from_iter(self.through.values().map(|asking| asking.answer.clone()));
        let earlier = self.disagreement.take().filter(|(earlier, _)| *earlier == answers);
        if self.has_several_sources() && answers.iter().any(|answer| *answer != answers[0]) {
            let mut rounds = earlier.map(|(_, rounds)| rounds).unwrap_or_default();
            rounds.add(last);
            self.disagreement = Some((answers, rounds));
            self.through.values_mut().for_each(|asking| asking.is_served = false);
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Op, OpType, Process, Value};

    use super::*;

    /// Returns whether a read is done after these attempts. Each has a thread, an outcome, and a time in seconds.
    fn is_done_after(attempts: &[(Thread, OpType, u64)]) -> bool {
        let seats =
            ["n1", "n2"].map(|node| Seat { node: node.into(), workload: None, is_timed: false });
        let requests = BTreeMap::from([(None, [Invocation::new("read", Value::Nil)].into())]);
        let mut reads =
            ReadInspection::new(&requests, &seats.each_ref(), |_| Some(Aim::EachNodeIsAsked));
        for &(thread, kind, seconds) in attempts {
            let cx = Context { time: u64::MAX, free: &[thread], threads: &[0, 1], processes: &[] };
            let (_, request) = &reads.next(&cx, &seats).expect("a read is due");
            let event = Op::new(kind, Process::Client(thread as u32), "read", Value::Nil);
            let completion = &Op { time: seconds * 1_000_000_000, ..event };
            let seat = &seats[thread];
            reads.observe(&Call { thread, seat, invoked_at: 0, index: 0, request, completion });
        }
        reads.is_done()
    }

    #[test]
    fn a_node_that_is_about_as_slow_as_the_others_has_not_refused() {
        let timeouts = [2, 4, 8].map(|seconds| (1, OpType::Info, seconds));
        let after = |failures: [_; 3], served_in| {
            is_done_after(&[&failures[..], &[(0, OpType::Ok, served_in)]].concat())
        };
        assert!(!after(timeouts, 7));
        assert!(after(timeouts, 1));
        assert!(after([(1, OpType::Fail, 0); 3], 7));
    }
}
