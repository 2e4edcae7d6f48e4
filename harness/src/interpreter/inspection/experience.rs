//! The service that the store gave while no fault was active, and so has to give again.
//!
//! No description says which roles serve clients, and after a failover the roles have moved. So there are
//! three cases. If all nodes took turns at an access and hardly refused it, each must serve it again. If one refused it
//! before any fault, some are standbys or serve only their own shards, and any node will do. Otherwise too little was
//! seen to tell. Each node is then asked, and one that refuses neither convicts the store nor lets it pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use deposed_core::recovery::{BASELINE_WRITES_MIN, is_conflict};
use deposed_core::{Answer, Function, Invocation};
use deposed_history::Value;

use super::read_back::keys_of;
use super::streak::FAILURES_MIN;
use super::{Call, Seat, WorkloadName, is_watch};

/// The turns that a node must take with others to be no standby. A failover gives it one.
const TURNS_MIN: u64 = 3;
/// The operations that must be served for each one that is not, where they are served as a rule.
const SERVED_PER_FAILURE: u64 = 4;
/// The number of different reads of each workload that are remembered.
const READS_KEPT: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read,
    Write,
}

impl Access {
    pub(super) fn of(request: &Invocation) -> Option<Self> {
        match Function::named(&request.f)? {
            function if function.writes(&request.value) => Some(Self::Write),
            Function::Read | Function::Txn => Some(Self::Read),
            _ => None,
        }
    }
}

/// The outcomes of some operations in calm times.
#[derive(Debug, Default)]
struct Tally {
    served: u64,
    failed: u64,
    /// For a node, how often it served right after another had.
    turns: u64,
    /// For a workload, the nodes that served it.
    nodes: BTreeSet<Arc<str>>,
    /// Whether they were served as a rule at the start of the run. A store that breaks without a fault must not
    /// lower the demands on itself.
    was_served_at_first: bool,
    /// Whether they were refused before any fault. A later refusal may be what a fault has left behind.
    was_refused_at_first: bool,
}

impl Tally {
    const fn count(&mut self, is_served: bool, is_before_faults: bool) {
        if is_served {
            self.served += 1
        } else {
            self.failed += 1
        }
        self.was_served_at_first |= is_before_faults
            && self.served >= BASELINE_WRITES_MIN as u64
            && self.is_mostly_served();
        if is_before_faults {
            let is_chance = self.served > 0 && self.failed < FAILURES_MIN;
            self.was_refused_at_first = !self.is_mostly_served() && !is_chance;
        }
    }

    const fn is_mostly_served(&self) -> bool {
        self.was_served_at_first
            || self.served > 0 && self.served >= self.failed * SERVED_PER_FAILURE
    }
}

/// A tally for each node, and under `None` that of all.
type TallyByNode = BTreeMap<Option<Arc<str>>, Tally>;

/// The observations of a run so far.
#[derive(Default)]
pub(super) struct Experience {
    nodes: BTreeSet<Arc<str>>,
    is_disturbed: bool,
    pub(super) was_disturbed: bool,
    by_node: BTreeMap<(Access, Arc<str>), Tally>,
    by_workload: BTreeMap<(Access, WorkloadName), Tally>,
    /// Reads are left out, since the inspection makes its own. The standbys must not hide what a primary serves.
    by_function: BTreeMap<(WorkloadName, String), TallyByNode>,
    /// The nodes that each workload has asked for a write, at any time.
    pub(super) asked_to_write: BTreeSet<(WorkloadName, Arc<str>)>,
    /// The node that served last in the present calm time.
    last_server: BTreeMap<Access, Arc<str>>,
    /// The workloads that have had a write acknowledged, at any time, each with the keys of those writes.
    pub(super) writers: BTreeMap<WorkloadName, BTreeSet<String>>,
    /// The workloads whose consumers or watchers have got something, each with the highest value from each source.
    pub(super) consumers: BTreeMap<WorkloadName, BTreeMap<Value, i64>>,
    /// The last value that each workload has published in calm times.
    published: BTreeMap<WorkloadName, i64>,
    /// The latest reads that succeeded, and those as of the last strike.
    pub(super) latest_reads: BTreeMap<WorkloadName, VecDeque<Invocation>>,
    pub(super) old_reads: BTreeMap<WorkloadName, VecDeque<Invocation>>,
}

impl Experience {
    pub(super) fn new(seats: &[Seat]) -> Self {
        Self { nodes: seats.iter().map(|seat| Arc::clone(&seat.node)).collect(), ..Self::default() }
    }

    pub(super) fn set_disturbed(&mut self, is_disturbed: bool) {
        if is_disturbed && !self.is_disturbed {
            self.old_reads.clone_from(&self.latest_reads);
            self.last_server.clear();
        }
        self.is_disturbed = is_disturbed;
        self.was_disturbed |= is_disturbed;
    }

    /// Notes a request that has waited long when the first fault strikes. A standby may never answer instead of refusing.
    pub(super) fn note_unanswered(&mut self, seat: &Seat, request: &Invocation) {
        if let Some(access) = Access::of(request) {
            let tally = self.by_node.entry((access, Arc::clone(&seat.node))).or_default();
            tally.was_refused_at_first |= tally.served == 0;
        }
    }

    pub(super) fn observe(&mut self, call: &Call<'_>) {
        let Seat { node, workload, .. } = call.seat;
        let answer = Answer::of_completion(call.completion);
        let is_served = answer != Answer::Unserved;
        let is_typical = !self.is_disturbed && !is_conflict(call.completion);
        let access = Access::of(call.request);
        if is_typical && access != Some(Access::Read) {
            let function = (workload.clone(), call.request.f.to_string());
            let tallies = self.by_function.entry(function).or_default();
            for server in [None, Some(Arc::clone(node))] {
                tallies.entry(server).or_default().count(is_served, !self.was_disturbed);
            }
        }
        if access == Some(Access::Write) {
            self.asked_to_write.insert((workload.clone(), Arc::clone(node)));
        }
        for (source, value) in call.deliveries() {
            let sources = self.consumers.entry(workload.clone()).or_default();
            sources.entry(source.clone()).or_default();
            // All watchers get the same events, so one that any of them has seen is not new.
            for (_, highest) in
                sources.iter_mut().filter(|(other, _)| **other == source || is_watch(call.request))
            {
                *highest = value.max(*highest);
            }
        }
        let Some(access) = access else { return };
        if answer == Answer::Progress && access == Access::Write {
            self.writers.entry(workload.clone()).or_default().extend(keys_of(call.request));
        } else if answer == Answer::Progress {
            let reads = self.latest_reads.entry(workload.clone()).or_default();
            reads.retain(|read| read.value != call.request.value);
            reads.push_front(call.request.clone());
            reads.truncate(READS_KEPT);
            // A workload that had not read before the strike owes reads all the same.
            self.old_reads.entry(workload.clone()).or_insert_with(|| reads.clone());
        }
        if !is_typical {
            return;
        }
        if let Some(value) = call.published() {
            self.published.insert(workload.clone(), value);
        }
        let of_node = self.by_node.entry((access, Arc::clone(node))).or_default();
        let of_workload = self.by_workload.entry((access, workload.clone())).or_default();
        of_node.count(is_served, !self.was_disturbed);
        of_workload.count(is_served, !self.was_disturbed);
        if is_served {
            let previous = self.last_server.insert(access, Arc::clone(node));
            of_node.turns += u64::from(previous.is_some_and(|previous| previous != *node));
            of_workload.nodes.insert(Arc::clone(node));
        }
    }

    /// Returns for each workload and source the value above which a delivery is new. What was published before the
    /// strike may have waited in a client's buffer since.
    pub(super) fn old_deliveries(&self) -> BTreeMap<WorkloadName, BTreeMap<Value, i64>> {
        let mut old = self.consumers.clone();
        for (workload, sources) in &mut old {
            let published = self.published.get(workload).copied().unwrap_or_default();
            sources.values_mut().for_each(|highest| *highest = published.max(*highest));
        }
        old
    }

    /// Returns the functions that were served as a rule, each with its workload.
    pub(super) fn served_functions(&self) -> impl Iterator<Item = &(WorkloadName, String)> {
        let is_rule =
            |tally: &Tally| tally.served >= SERVED_PER_FAILURE && tally.is_mostly_served();
        let served =
            self.by_function.iter().filter(move |(_, tallies)| tallies.values().any(is_rule));
        served.map(|(function, _)| function)
    }

    /// Returns the functions that were refused before any fault.
    pub(super) fn refused_functions(&self) -> impl Iterator<Item = &(WorkloadName, String)> {
        let refused =
            self.by_function.iter().filter(|(_, tallies)| tallies[&None].was_refused_at_first);
        refused.map(|(function, _)| function)
    }

    /// Returns whether each of several nodes has to serve an access of a workload.
    pub(super) fn do_all_nodes_serve(&self, access: Access, workload: &WorkloadName) -> bool {
        // One workload may be the only one that needs the leader.
        let Some(all) = self.by_workload.get(&(access, workload.clone())) else { return false };
        let is_peer = |node: &Arc<str>| {
            let tally = self.by_node.get(&(access, Arc::clone(node)));
            tally.is_some_and(|tally| tally.turns >= TURNS_MIN && tally.is_mostly_served())
        };
        self.nodes.iter().all(is_peer) && all.nodes.len() > 1 && all.is_mostly_served()
    }

    /// Returns whether too little was seen to tell if each node has to serve an access of a workload.
    pub(super) fn may_all_nodes_serve(&self, access: Access, workload: &WorkloadName) -> bool {
        let of_nodes = self.by_node.iter().filter(|((own, _), _)| *own == access);
        let of_workload = self.by_workload.get(&(access, workload.clone()));
        let mut tallies = of_nodes.map(|(_, tally)| tally).chain(of_workload);
        self.nodes.len() > 1
            && !tallies.any(|tally| tally.was_refused_at_first)
            && !self.do_all_nodes_serve(access, workload)
    }

    /// Returns whether these workloads had many writes, and none has ever failed without a fault.
    pub(super) fn are_writes_flawless<'a>(
        &self,
        workloads: impl Iterator<Item = &'a WorkloadName>,
    ) -> bool {
        let mut served = 0;
        for workload in workloads {
            match self.by_workload.get(&(Access::Write, workload.clone())) {
                Some(tally) if tally.failed > 0 => return false,
                Some(tally) => served += tally.served,
                None => {}
            }
        }
        served >= BASELINE_WRITES_MIN as u64
    }
}
