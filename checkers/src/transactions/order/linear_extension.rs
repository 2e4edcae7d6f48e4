//! Depth-first search for a serial or snapshot order that respects real time (PROOFS.md, S23).
//!
//! Events are scheduled ("taken") one at a time. The remaining problem depends only on the set
//! taken so far, so each set is explored once. With bounded concurrency there are few such sets.

use std::collections::BTreeSet;
use std::iter::successors;

use rustc_hash::FxHashSet;

use crate::budget::Steps;
use crate::budget::{Reservation, ReservedVec};
use crate::graph::Graph;
use crate::interner::NONE;
use crate::transactions::dependencies::facts::{Facts, Read};
use crate::transactions::dependencies::timing::{Span, Times};
use crate::{Budget, Exhausted};

/// The number of sets explored per transaction before giving up.
const SETS_PER_TXN: usize = 16;

/// The mapping between graph nodes and transaction events.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// The node of the first start event, or 0 if each transaction is one event. A commit has its
    /// transaction's number.
    pub(crate) starts: u32,
    /// Whether writers of the same key must not overlap.
    pub(crate) apart: bool,
}

impl Shape {
    /// An event's likely position in the history: the invocation for a start, the completion for a
    /// commit, and 0 for an auxiliary node.
    pub(crate) fn when(self, spans: &[Span], event: u32) -> u32 {
        match self.started_by(spans, event) {
            Some(txn) => spans.invoke(txn),
            None if (event as usize) < spans.len() => spans.end(event),
            None => 0,
        }
    }

    /// The transaction whose start event this is, if any.
    fn started_by(self, spans: &[Span], event: u32) -> Option<u32> {
        let txn = event.checked_sub(self.starts).filter(|_| self.starts > 0)?;
        ((txn as usize) < spans.len()).then_some(txn)
    }
}

/// Whether a valid order exists, or `None` if the search gives up. `graph` is the event graph,
/// including real-time edges.
pub(crate) fn exists(
    facts: &Facts,
    graph: &Graph,
    shape: Shape,
    budget: &Budget,
) -> Result<Option<bool>, Exhausted> {
    let mut search = Search::new(facts, graph, shape, budget)?;
    let mut memory = Reservation::new(budget);
    let mut seen: FxHashSet<u128> = FxHashSet::default();
    // Each frame holds the number of events taken and the offset of its candidates in `next`.
    let mut frames: Vec<(usize, usize)> = Vec::new();
    let mut next: Vec<u32> = Vec::new();
    loop {
        search.take_safe()?;
        if search.taken.len() == graph.nodes() {
            return Ok(Some(true));
        }
        if seen.insert(search.set) {
            if seen.len() > SETS_PER_TXN * (facts.spans.len() + 64) {
                return Ok(None);
            }
            frames.push((search.taken.len(), next.len()));
            let ready = search.ready.iter().rev().map(|&(_, node)| node);
            next.extend(ready.filter(|&node| search.can_take(node)));
            let sets = 2 * seen.capacity() * size_of::<u128>();
            let others = frames.capacity() * size_of::<(usize, usize)>()
                + next.capacity() * size_of::<u32>();
            memory.hold((sets + others) as u64)?;
        }
        loop {
            let Some(&(length, first)) = frames.last() else { return Ok(Some(false)) };
            search.undo_to(length);
            if next.len() > first {
                next.pop().into_iter().for_each(|node| search.take(node));
                break;
            }
            frames.pop();
        }
    }
}

/// A version whose position in the version order is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    writer: u32,
    key: u32,
    readers: u32,
    /// The latest invocation and the latest completion among its readers.
    invoke: u32,
    ret: u32,
}

struct Search<'a> {
    facts: &'a Facts,
    graph: &'a Graph,
    shape: Shape,
    /// The unordered versions, sorted by writer.
    versions: ReservedVec<Version>,
    /// The reader's start event and the key of each read, sorted.
    reads: ReservedVec<(u32, u32)>,
    /// Each node's number of untaken predecessors, or [`NONE`] once it is taken.
    open: ReservedVec<u32>,
    /// The nodes without untaken predecessors, by priority.
    ready: BTreeSet<(u32, u32)>,
    /// For each key, the number of pending reads of its current version.
    unread: ReservedVec<u32>,
    /// For each key, the number of writers that have started but not committed.
    writing: ReservedVec<u32>,
    /// For each key, the number of untaken indeterminate writers.
    indeterminate: ReservedVec<u32>,
    /// For each key, the head of a linked list of its untaken, acknowledged versions.
    first: ReservedVec<u32>,
    /// Each version's predecessor and successor in that list.
    links: ReservedVec<[u32; 2]>,
    taken: Vec<u32>,
    _memory: Reservation,
    /// The fingerprint of the set of taken nodes.
    set: u128,
    steps: Steps<'a>,
}

impl<'a> Search<'a> {
    fn new(
        facts: &'a Facts,
        graph: &'a Graph,
        shape: Shape,
        budget: &'a Budget,
    ) -> Result<Self, Exhausted> {
        let nodes = graph.nodes();
        let mut versions = ReservedVec::new(budget);
        let mut reads = ReservedVec::new(budget);
        let mut indeterminate = ReservedVec::new(budget);
        for (key, writers, of_key) in facts.by_key() {
            let is_indeterminate = |&&writer: &&u32| facts.spans[..].ret(writer) == NONE;
            indeterminate.push(writers.unordered.iter().filter(is_indeterminate).count() as u32)?;
            let mut rest = of_key;
            for &writer in writers.unordered {
                // Reads of the initial version sort last.
                rest = &rest[rest.partition_point(|read| read.writer < writer)..];
                let (readers, after) = rest.split_at(rest.partition_point(|r| r.writer == writer));
                rest = after;
                let spans = || readers.iter().map(|read| facts.spans[read.reader as usize]);
                versions.push(Version {
                    writer,
                    key,
                    readers: readers.len() as u32,
                    invoke: spans().map(|span| span.invoke).max().unwrap_or(0),
                    ret: spans().map(|span| span.ret).max().unwrap_or(0),
                })?;
                reads.extend(
                    readers.iter().map(|&Read { reader, .. }| (shape.starts + reader, key)),
                )?;
            }
        }
        versions.sort_by(Ord::cmp)?;
        reads.sort_by(Ord::cmp)?;
        let mut open = ReservedVec::filled(0, nodes, budget)?;
        for node in budget.pace(0..nodes as u32) {
            graph.out(node?).for_each(|(to, _)| open[to as usize] += 1);
        }
        let mut search = Self {
            facts,
            graph,
            shape,
            reads,
            open,
            ready: BTreeSet::new(),
            unread: ReservedVec::filled(0, indeterminate.len(), budget)?,
            writing: ReservedVec::filled(0, indeterminate.len(), budget)?,
            first: ReservedVec::filled(NONE, indeterminate.len(), budget)?,
            links: ReservedVec::filled([NONE; 2], versions.len(), budget)?,
            indeterminate,
            versions,
            taken: Vec::with_capacity(nodes),
            _memory: budget.hold((nodes * size_of::<u32>()) as u64)?,
            set: 0,
            steps: budget.steps(),
        };
        let free = (0..nodes as u32).filter(|&node| search.open[node as usize] == 0);
        search.ready = free.map(|node| search.priority(node)).collect();
        let mut last = ReservedVec::filled(NONE, search.indeterminate.len(), budget)?;
        for at in budget.pace(0..search.versions.len()) {
            let at = at?;
            let Version { writer, key, .. } = search.versions[at];
            if facts.spans[..].ret(writer) != NONE {
                search.links[at][0] = std::mem::replace(&mut last[key as usize], at as u32);
                search.link(at);
            }
        }
        Ok(search)
    }

    /// A node's sort key in `ready`.
    fn priority(&self, node: u32) -> (u32, u32) {
        (self.shape.when(&self.facts.spans, node), node)
    }

    fn started_by(&self, node: u32) -> Option<u32> {
        self.shape.started_by(&self.facts.spans, node)
    }

    /// The items that belong to `node` in a slice sorted by node.
    fn of<T>(all: &[T], node: u32, of: impl Fn(&T) -> u32) -> &[T] {
        let rest = &all[all.partition_point(|one| of(one) < node)..];
        &rest[..rest.partition_point(|one| of(one) == node)]
    }

    fn versions_of(&self, node: u32) -> &[Version] {
        Self::of(&self.versions, node, |version| version.writer)
    }

    /// Reinserts a version between its former neighbours.
    fn link(&mut self, at: usize) {
        let [before, after] = self.links[at];
        self.join(at, [before, at as u32]);
        if after != NONE {
            self.links[after as usize][0] = at as u32;
        }
    }

    /// Removes a version from its key's list.
    fn unlink(&mut self, at: usize) {
        let [before, after] = self.links[at];
        self.join(at, [before, after]);
        if after != NONE {
            self.links[after as usize][0] = before;
        }
    }

    /// Makes `after` follow `before` in the list of the key of version `at`.
    fn join(&mut self, at: usize, [before, after]: [u32; 2]) {
        match before {
            NONE => self.first[self.versions[at].key as usize] = after,
            _ => self.links[before as usize][1] = after,
        }
    }

    /// The other untaken, acknowledged writers of the version's key, in invocation order.
    fn others(&self, version: Version) -> impl Iterator<Item = u32> + '_ {
        let known = |at: u32| Some(at).filter(|&at| at != NONE);
        let first = known(self.first[version.key as usize]);
        let left = successors(first, move |&at| known(self.links[at as usize][1]));
        left.map(|at| self.versions[at as usize].writer)
            .filter(move |&other| other != version.writer)
    }

    /// Whether a ready node can go next: it overwrites no version with pending reads, and real time
    /// forces no other writer between it and its readers.
    fn can_take(&self, node: u32) -> bool {
        if let Some(txn) = self.started_by(node).filter(|_| self.shape.apart) {
            let is_free = |version: &Version| self.writing[version.key as usize] == 0;
            return self.versions_of(txn).iter().all(is_free);
        }
        let reads = Self::of(&self.reads, node, |&(reader, _)| reader);
        self.versions_of(node).iter().all(|version| {
            let own = reads.iter().filter(|&&(_, key)| key == version.key).count() as u32;
            let spans = &self.facts.spans[..];
            let mut soon = self.others(*version).take_while(|&o| spans.invoke(o) < version.invoke);
            let is_read = self.unread[version.key as usize] == own;
            (is_read) && !soon.any(|other| spans.ret(other) < version.invoke)
        })
    }

    /// Whether taking a node now cannot exclude a solution, because real time places all competing
    /// writers after its readers (or after its commit, for a start event).
    fn is_safe(&self, node: u32) -> bool {
        let started = self.started_by(node);
        let spans = &self.facts.spans[..];
        let txn = started.unwrap_or(node);
        self.versions_of(txn).iter().all(|version| {
            let indeterminate = u32::from(spans.ret(txn) == NONE);
            let end = if started.is_some() { spans.ret(txn) } else { version.ret };
            let is_last = |other| spans.invoke(other) > end;
            let is_free = if started.is_some() { !self.shape.apart } else { version.readers == 0 };
            is_free
                || self.indeterminate[version.key as usize] == indeterminate
                    && self.others(*version).next().is_none_or(is_last)
        })
    }

    /// Takes safe nodes until none is left.
    fn take_safe(&mut self) -> Result<(), Exhausted> {
        loop {
            let mut next = None;
            for &(_, node) in &self.ready {
                self.steps.step()?;
                if self.can_take(node) && self.is_safe(node) {
                    next = Some(node);
                    break;
                }
            }
            let Some(node) = next else { return Ok(()) };
            self.take(node);
        }
    }

    fn take(&mut self, node: u32) {
        self.ready.remove(&self.priority(node));
        self.open[node as usize] = NONE;
        self.taken.push(node);
        self.set = self.set.wrapping_add(fingerprint(node));
        for (to, _) in self.graph.out(node) {
            self.open[to as usize] -= 1;
            if self.open[to as usize] == 0 {
                self.ready.insert(self.priority(to));
            }
        }
        self.count(node, true);
    }

    fn undo_to(&mut self, length: usize) {
        while self.taken.len() > length {
            let Some(node) = self.taken.pop() else { return };
            self.count(node, false);
            for (to, _) in self.graph.out(node) {
                if self.open[to as usize] == 0 {
                    self.ready.remove(&self.priority(to));
                }
                self.open[to as usize] += 1;
            }
            self.set = self.set.wrapping_sub(fingerprint(node));
            self.open[node as usize] = 0;
            self.ready.insert(self.priority(node));
        }
    }

    /// Updates the per-key counters when a node is taken or put back.
    fn count(&mut self, node: u32, taken: bool) {
        let add = |count: &mut u32, more: bool| {
            *count = if more { count.wrapping_add(1) } else { count.wrapping_sub(1) };
        };
        let started = self.started_by(node);
        let writer = started.unwrap_or(node);
        let first = self.versions.partition_point(|version| version.writer < writer);
        let versions = first..first + self.versions_of(writer).len();
        for at in versions.clone() {
            let key = self.versions[at].key as usize;
            if self.shape.starts > 0 {
                add(&mut self.writing[key], taken == started.is_some());
            }
            if started.is_some() {
                continue;
            }
            match (self.facts.spans[..].ret(node), taken) {
                (NONE, _) => add(&mut self.indeterminate[key], !taken),
                (_, true) => self.unlink(at),
                (_, false) => self.link(at),
            }
            if !taken {
                self.unread[key] = 0;
            }
        }
        for &(_, key) in Self::of(&self.reads, node, |&(reader, _)| reader) {
            add(&mut self.unread[key as usize], !taken);
        }
        for version in self.versions[versions].iter().filter(|_| started.is_none() && taken) {
            if version.readers > 0 {
                self.unread[version.key as usize] = version.readers;
            }
        }
    }
}

/// A node's contribution to a set's fingerprint. A collision (probability about 2^-128) could only
/// cause a spurious violation, which the verifier would reject.
const fn fingerprint(node: u32) -> u128 {
    const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let mut fingerprint = (node as u128 + 1).wrapping_mul(ODD);
    fingerprint = (fingerprint ^ fingerprint >> 67).wrapping_mul(ODD);
    fingerprint = (fingerprint ^ fingerprint >> 59).wrapping_mul(ODD);
    fingerprint ^ fingerprint >> 64
}
