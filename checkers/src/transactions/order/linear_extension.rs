//! Depth-first search for a serial or snapshot order that respects real time (PROOFS.md, S11).
//!
//! Events are scheduled one at a time, each after its predecessors in the graph. A write may go
//! next only if everyone who read the version that it overwrites is already scheduled. Let A and B
//! write `x`, let R read A's version, and let all three be concurrent. After A, the search must
//! schedule R before B. It may also start with B.
//!
//! The possible continuations depend only on the *set* of scheduled events, not on their order, so each set
//! is explored once. Such a set is everything that completed by some moment, plus some of the
//! transactions then in progress. With bounded concurrency there are few.

use std::collections::BTreeSet;

use deposed_history::Position;
use index_vec::{IndexVec, index_vec};
use rustc_hash::FxHashSet;

use super::{Event, EventGraph};
use crate::budget::Steps;
use crate::graph::Node;
use crate::transactions::dependencies::facts::KeyFacts;
use crate::transactions::txns::{KeyId, Span, TxnId};
use crate::{Budget, Exhausted};

/// The number of sets explored per transaction before giving up.
const SETS_PER_TXN: usize = 16;

/// The result of the search.
pub(super) enum Extension {
    Found(Vec<Node>),
    Impossible,
    GaveUp,
}

/// Searches for a valid order of the events. The graph must include real time.
pub(super) fn find(events: &EventGraph<'_>, budget: &Budget) -> Result<Extension, Exhausted> {
    budget.check()?;
    // The search would only find this out by trying every way to reach the cycle.
    if !events.graph.is_acyclic() {
        return Ok(Extension::Impossible);
    }
    let index = Index::new(events);
    let mut schedule = Schedule::new(events, &index, budget);
    let mut explored = FxHashSet::<u128>::default();
    // The alternatives left to try: the length to cut the schedule to, and the event to put next.
    let mut untried: Vec<(usize, Node)> = Vec::new();
    loop {
        schedule.push_safe_events()?;
        let length = schedule.scheduled.len();
        if length == events.graph.node_count() {
            return Ok(Extension::Found(schedule.scheduled));
        }
        if explored.insert(schedule.fingerprint) {
            // Short histories get the allowance of 64 more transactions.
            if explored.len() > SETS_PER_TXN * (events.facts.spans.len() + 64) {
                return Ok(Extension::GaveUp);
            }
            let ready = schedule.ready.iter().rev().map(|&(_, node)| node);
            untried.extend(ready.filter(|&node| schedule.may_go_next(node)).map(|n| (length, n)));
        }
        let Some((length, node)) = untried.pop() else { return Ok(Extension::Impossible) };
        while schedule.scheduled.len() > length {
            schedule.pop();
        }
        schedule.push(node);
    }
}

/// A version whose place in the version order is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    writer: TxnId,
    key: KeyId,
    reader_count: u32,
    last_reader_invocation: Position,
    last_reader_completion: Position,
}

/// The unordered versions and the reads of them, by transaction.
struct Index {
    versions: Vec<Version>,
    /// The event and key of each read, sorted.
    reads: Vec<(Node, KeyId)>,
}

impl Index {
    fn new(events: &EventGraph<'_>) -> Self {
        let facts = events.facts;
        let mut versions = Vec::new();
        let mut all_reads = Vec::new();
        for KeyFacts { key, unordered, reads, .. } in facts.by_key() {
            for &writer in unordered {
                let reads = equal_range(reads, Some(writer), |read| read.writer);
                let last = |position: fn(Span) -> Position| {
                    let positions = reads.iter().map(|read| position(facts.spans[read.reader]));
                    positions.max().unwrap_or(Position::FIRST)
                };
                versions.push(Version {
                    writer,
                    key,
                    reader_count: reads.len() as u32,
                    last_reader_invocation: last(|span| span.invocation),
                    last_reader_completion: last(|span| span.completion),
                });
                all_reads.extend(reads.iter().map(|read| (events.start(read.reader), key)));
            }
        }
        versions.sort_unstable();
        all_reads.sort_unstable();
        Self { versions, reads: all_reads }
    }

    fn versions(&self, writer: TxnId) -> &[Version] {
        equal_range(&self.versions, writer, |version| version.writer)
    }

    fn keys_read_at(&self, event: Node) -> impl Iterator<Item = KeyId> {
        equal_range(&self.reads, event, |&(event, _)| event).iter().map(|&(_, key)| key)
    }
}

/// The items whose sort key is `wanted`.
fn equal_range<T, K: Ord>(sorted: &[T], wanted: K, key: impl Fn(&T) -> K) -> &[T] {
    let rest = &sorted[sorted.partition_point(|item| key(item) < wanted)..];
    &rest[..rest.iter().take_while(|item| key(item) == wanted).count()]
}

/// The state of a key at the end of a schedule.
#[derive(Debug, Clone, Copy, Default)]
struct KeyState {
    /// The number of unscheduled reads of the current version.
    pending_reads: u32,
    /// Whether a writer has started but not committed.
    is_being_written: bool,
    /// The number of indeterminate writers whose commit is unscheduled.
    pending_indeterminate_writers: u32,
}

/// The beginning of an order of events.
struct Schedule<'a> {
    events: &'a EventGraph<'a>,
    index: &'a Index,
    scheduled: Vec<Node>,
    /// The sum of the [`fingerprint`]s of the scheduled events.
    fingerprint: u128,
    unscheduled_predecessors: IndexVec<Node, u32>,
    /// The unscheduled events that have none, by their likely position.
    ready: BTreeSet<(Position, Node)>,
    keys: IndexVec<KeyId, KeyState>,
    /// The acknowledged writers of each key whose commit is unscheduled.
    pending_writers: BTreeSet<(KeyId, TxnId)>,
    steps: Steps<'a>,
}

impl<'a> Schedule<'a> {
    fn new(events: &'a EventGraph<'a>, index: &'a Index, budget: &'a Budget) -> Self {
        let graph = &events.graph;
        let mut predecessors: IndexVec<Node, u32> = index_vec![0; graph.node_count()];
        for node in Node::range(graph.node_count()) {
            graph.successors(node).for_each(|to| predecessors[to] += 1);
        }
        let sources = predecessors.indices().filter(|&node| predecessors[node] == 0);
        let mut schedule = Self {
            events,
            index,
            scheduled: Vec::with_capacity(graph.node_count()),
            fingerprint: 0,
            ready: sources.map(|node| (events.likely_position(node), node)).collect(),
            unscheduled_predecessors: predecessors,
            keys: index_vec![KeyState::default(); events.facts.key_count()],
            pending_writers: BTreeSet::new(),
            steps: budget.steps(),
        };
        for version in &index.versions {
            schedule.add_pending(version);
        }
        schedule
    }

    fn span(&self, txn: TxnId) -> Span {
        self.events.facts.spans[txn]
    }

    fn add_pending(&mut self, version: &Version) {
        if self.span(version.writer).is_acknowledged() {
            self.pending_writers.insert((version.key, version.writer));
        } else {
            self.keys[version.key].pending_indeterminate_writers += 1;
        }
    }

    fn remove_pending(&mut self, version: &Version) {
        if !self.pending_writers.remove(&(version.key, version.writer)) {
            self.keys[version.key].pending_indeterminate_writers -= 1;
        }
    }

    /// The other pending, acknowledged writers of a version's key, in invocation order.
    fn rivals(&self, version: &Version) -> impl Iterator<Item = Span> {
        let pending = self.pending_writers.range((version.key, TxnId::new(0))..);
        let writers = pending.take_while(|&&(key, _)| key == version.key).map(|&(_, txn)| txn);
        writers.filter(|&writer| writer != version.writer).map(|writer| self.span(writer))
    }

    /// Whether a ready event can go next. A commit must overwrite no version with pending reads,
    /// and real time must force no other writer between it and its readers.
    fn may_go_next(&self, node: Node) -> bool {
        match self.events.event(node) {
            Event::Auxiliary => true,
            Event::Start(txn) => {
                self.index.versions(txn).iter().all(|v| !self.keys[v.key].is_being_written)
            }
            Event::Commit(txn) => self.index.versions(txn).iter().all(|version| {
                let own_reads = self.index.keys_read_at(node).filter(|&key| key == version.key);
                let last_read = version.last_reader_invocation;
                let mut rivals =
                    self.rivals(version).take_while(|span| span.invocation < last_read);
                self.keys[version.key].pending_reads as usize == own_reads.count()
                    && !rivals.any(|span| span.completion < last_read)
            }),
        }
    }

    /// Whether scheduling an event now cannot exclude a solution, because real time places all
    /// rival writers after the time for which the event blocks them.
    fn is_safe(&self, node: Node) -> bool {
        let are_rivals_later = |version: &Version, blocked_until: Position| {
            let own = u32::from(!self.span(version.writer).is_acknowledged());
            self.keys[version.key].pending_indeterminate_writers == own
                && self.rivals(version).next().is_none_or(|span| span.invocation > blocked_until)
        };
        match self.events.event(node) {
            Event::Start(txn) => {
                let completion = self.span(txn).completion;
                self.index.versions(txn).iter().all(|version| are_rivals_later(version, completion))
            }
            Event::Auxiliary => true,
            Event::Commit(txn) => self.index.versions(txn).iter().all(|version| {
                version.reader_count == 0
                    || are_rivals_later(version, version.last_reader_completion)
            }),
        }
    }

    /// Schedules safe events until none is left.
    fn push_safe_events(&mut self) -> Result<(), Exhausted> {
        'next: loop {
            for &(_, node) in &self.ready {
                self.steps.step()?;
                if self.may_go_next(node) && self.is_safe(node) {
                    self.push(node);
                    continue 'next;
                }
            }
            return Ok(());
        }
    }

    /// Schedules an event that [may go next](Self::may_go_next).
    fn push(&mut self, node: Node) {
        let events = self.events;
        let index = self.index;
        self.scheduled.push(node);
        self.fingerprint = self.fingerprint.wrapping_add(fingerprint(node));
        self.ready.remove(&(events.likely_position(node), node));
        for to in events.graph.successors(node) {
            self.unscheduled_predecessors[to] -= 1;
            if self.unscheduled_predecessors[to] == 0 {
                self.ready.insert((events.likely_position(to), to));
            }
        }
        index.keys_read_at(node).for_each(|key| self.keys[key].pending_reads -= 1);
        match events.event(node) {
            Event::Auxiliary => {}
            Event::Start(txn) => self.set_being_written(txn, true),
            Event::Commit(txn) => {
                self.set_being_written(txn, false);
                for version in index.versions(txn) {
                    self.remove_pending(version);
                    self.keys[version.key].pending_reads = version.reader_count;
                }
            }
        }
    }

    /// Undoes the last [`Self::push`].
    fn pop(&mut self) {
        let events = self.events;
        let index = self.index;
        let Some(node) = self.scheduled.pop() else { return };
        match events.event(node) {
            Event::Auxiliary => {}
            Event::Start(txn) => self.set_being_written(txn, false),
            Event::Commit(txn) => {
                self.set_being_written(txn, true);
                for version in index.versions(txn) {
                    self.add_pending(version);
                    self.keys[version.key].pending_reads = 0;
                }
            }
        }
        index.keys_read_at(node).for_each(|key| self.keys[key].pending_reads += 1);
        for to in events.graph.successors(node) {
            self.ready.remove(&(events.likely_position(to), to));
            self.unscheduled_predecessors[to] += 1;
        }
        self.ready.insert((events.likely_position(node), node));
        self.fingerprint = self.fingerprint.wrapping_sub(fingerprint(node));
    }

    fn set_being_written(&mut self, writer: TxnId, is_being_written: bool) {
        // In a serial order there is no time between a start and its commit.
        if self.events.starts.is_some() {
            for version in self.index.versions(writer) {
                self.keys[version.key].is_being_written = is_being_written;
            }
        }
    }
}

/// A hash of an event. Two sets with the same sum (probability about 2^-128) could only cause a
/// spurious violation, which the verifier would reject.
fn fingerprint(node: Node) -> u128 {
    const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let mut fingerprint = (node.index() as u128 + 1).wrapping_mul(ODD);
    fingerprint = (fingerprint ^ fingerprint >> 67).wrapping_mul(ODD);
    fingerprint = (fingerprint ^ fingerprint >> 59).wrapping_mul(ODD);
    fingerprint ^ fingerprint >> 64
}
