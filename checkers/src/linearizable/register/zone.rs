//! The zone algorithm, which decides registers with unique values in O(n log n).
//!
//! Follows Gibbons and Korach, "Testing shared memories" (SIAM J. Comput., 1997), extended to cas,
//! failed cas and indeterminate operations. `PROOFS.md` defines clusters and chains and proves
//! lemmas Z1 to Z6.

use super::{Compact, CompactOp, F};
use crate::budget::Reservation;
use crate::linearizable::NEVER;
use crate::{Budget, Exhausted};

/// Marks an absent operation or value.
const NONE: u32 = u32::MAX;

/// The result of the zone algorithm.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Zone {
    Linearizable,
    Violation(Violation),
    /// A relevant value may have been written twice, or a failed cas could not be placed.
    Undecided,
}

/// A reason that no linearization exists. Operations are indices into [`Compact::calls`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Violation {
    /// `observer` saw a value that was never written.
    Unwritten { observer: u32 },
    /// `observer` returned before any write of its value was invoked. This also applies when values
    /// repeat.
    NotYetWritten { observer: u32 },
    /// `observer` returned before `writer`, the only writer of its value, was invoked.
    Future { observer: u32, writer: u32 },
    /// Two cas operations replaced the same value.
    Fork { first: u32, second: u32 },
    /// A cycle of cas operations passes through `value`.
    Cycle { value: u32 },
    /// `later` belongs to a value that came after that of `earlier` in a chain of cas, but returned
    /// before `earlier` was invoked.
    Backwards { earlier: u32, later: u32 },
    /// The chains that start with these values must each precede the other.
    Overlap { one: u32, other: u32 },
}

/// The clusters of a register history, indexed by value.
pub(crate) struct Values {
    clusters: Vec<Cluster>,
    /// Whether a cas wrote the value, so that it does not start a chain.
    follows: Vec<bool>,
}

/// A summary of one value's writer and readers.
#[derive(Debug, Clone, Copy)]
struct Cluster {
    /// The only operation that can have written the value.
    writer: u32,
    /// The value that a cas replaced it with.
    next: u32,
    /// The earliest return and the latest invocation in the cluster.
    first: u32,
    last: u32,
}

impl Cluster {
    /// Whether the value is written, read, or the initial value.
    const fn is_present(&self) -> bool {
        self.first != NEVER || self.last != 0
    }
}

const UNKNOWN: Cluster = Cluster { writer: NONE, next: NONE, first: NEVER, last: 0 };

/// The zone of a chain: its earliest return and latest invocation (Z3).
#[derive(Debug, Clone, Copy)]
struct ChainZone {
    first: u32,
    last: u32,
    head: u32,
}

/// The zones of all chains.
struct Chains {
    /// Chains that must be current throughout `first..last`, sorted by `first`.
    forward: Vec<ChainZone>,
    /// Chains that need only be current at one moment in `last..first`.
    backward: Vec<ChainZone>,
}

/// Approximate working memory per value and per operation.
const BYTES_PER_VALUE: usize =
    size_of::<Cluster>() + 3 + 2 * size_of::<u32>() + 2 * size_of::<ChainZone>();
const BYTES_PER_OP: usize = size_of::<u32>();

/// Runs the zone algorithm on one register.
pub(crate) fn zone(register: &Compact, budget: &Budget) -> Result<Zone, Exhausted> {
    let mut memory = Reservation::new(budget);
    let values = BYTES_PER_VALUE * register.values as usize;
    memory.hold((values + BYTES_PER_OP * register.calls.len()) as u64)?;
    match run(register, budget) {
        Ok(zone) => Ok(zone),
        Err(Stop::Violation(violation)) => Ok(Zone::Violation(violation)),
        Err(Stop::Exhausted(exhausted)) => Err(exhausted),
    }
}

/// The reason the algorithm ended early.
enum Stop {
    Violation(Violation),
    Exhausted(Exhausted),
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

impl From<Exhausted> for Stop {
    fn from(exhausted: Exhausted) -> Self {
        Self::Exhausted(exhausted)
    }
}

fn run(register: &Compact, budget: &Budget) -> Result<Zone, Stop> {
    let Some(mut values) = Values::assign(register, budget)? else {
        return Ok(not_yet_written(register).map_or(Zone::Undecided, Zone::Violation));
    };
    values.cluster(register, budget)?;
    let chains = values.chains(register, budget)?;
    budget.check()?;
    check_spans(&chains)?;
    let decided = values.discharges_misses(register, &chains);
    Ok(if decided { Zone::Linearizable } else { Zone::Undecided })
}

/// Finds an operation that returned before any write of its value was invoked (Z6).
fn not_yet_written(register: &Compact) -> Option<Violation> {
    let mut begun = vec![NEVER; register.values as usize];
    begun[0] = 0;
    for call in &register.calls {
        if let Some(v) = call.written() {
            let from = call.inv;
            begun[v as usize] = begun[v as usize].min(from);
        }
    }
    let is_early = |call: &CompactOp| call.observed().is_some_and(|u| begun[u as usize] > call.ret);
    let observer = register.calls.iter().position(is_early)?;
    Some(Violation::NotYetWritten { observer: observer as u32 })
}

/// Lemma Z4: forward chains are disjoint, and no backward chain lies inside a forward one.
fn check_spans(Chains { forward, backward }: &Chains) -> Result<(), Violation> {
    for pair in forward.windows(2) {
        if pair[1].first < pair[0].last {
            return Err(Violation::Overlap { one: pair[0].head, other: pair[1].head });
        }
    }
    for span in backward {
        let before = forward.partition_point(|f| f.first < span.last);
        if let Some(around) = before.checked_sub(1).map(|at| forward[at])
            && span.first < around.last
        {
            return Err(Violation::Overlap { one: around.head, other: span.head });
        }
    }
    Ok(())
}

impl Values {
    /// Finds the unique writer of each relevant value, or returns `None` if one may have two. An
    /// optional writer counts only if a definite operation needs its value, directly or
    /// transitively (Z1).
    pub(crate) fn assign(register: &Compact, budget: &Budget) -> Result<Option<Self>, Exhausted> {
        let calls = &register.calls;
        let values = register.values as usize;
        let mut clusters = vec![UNKNOWN; values];
        // Values observed by an operation that certainly took effect.
        let mut observed = vec![false; values];
        // Values with a second, optional writer.
        let mut contested = vec![false; values];
        // Values written by optional operations.
        let mut optional_values = Vec::new();
        for (index, call) in (0..).zip(budget.pace(calls)) {
            let call = call?;
            if call.is_optional() {
                if let Some(v) = call.written() {
                    let writer = &mut clusters[v as usize].writer;
                    contested[v as usize] = *writer != NONE;
                    *writer = index.min(*writer);
                    optional_values.push(v);
                }
                continue;
            }
            if let Some(v) = call.written() {
                let earlier = std::mem::replace(&mut clusters[v as usize].writer, index);
                if earlier != NONE && !calls[earlier as usize].is_optional() {
                    return Ok(None);
                }
                contested[v as usize] |= earlier != NONE;
            }
            if let Some(u) = call.observed() {
                observed[u as usize] = true;
            }
        }
        let is_optional = |writer: u32| writer != NONE && calls[writer as usize].is_optional();
        if clusters.first().is_some_and(|nil| nil.writer != NONE && !is_optional(nil.writer)) {
            return Ok(None);
        }
        let mut pending: Vec<u32> =
            optional_values.iter().copied().filter(|&v| observed[v as usize]).collect();
        while let Some(v) = pending.pop() {
            let writer = clusters[v as usize].writer;
            let contested = contested[v as usize];
            if !contested && !is_optional(writer) {
                continue;
            }
            if contested || v == 0 {
                return Ok(None);
            }
            if let Some(u) = calls[writer as usize].observed()
                && !observed[u as usize]
            {
                observed[u as usize] = true;
                pending.push(u);
            }
        }
        for v in optional_values {
            let writer = &mut clusters[v as usize].writer;
            let counts = observed[v as usize] && !contested[v as usize] && v != 0;
            if is_optional(*writer) && !counts {
                *writer = NONE;
            }
        }
        Ok(Some(Self { clusters, follows: Vec::new() }))
    }

    /// The operation that wrote `value`, or [`NONE`].
    pub(crate) fn writer(&self, value: u32) -> u32 {
        self.clusters[value as usize].writer
    }

    /// The value that a cas replaced `value` with, or [`NONE`].
    pub(crate) fn next(&self, value: u32) -> u32 {
        self.clusters[value as usize].next
    }

    /// Whether an operation certainly took effect.
    pub(crate) fn counts(&self, index: u32, call: &CompactOp) -> bool {
        !call.is_optional() || call.written().is_some_and(|v| self.writer(v) == index)
    }

    /// Links values into chains without checking them, for building a proof.
    pub(crate) fn link(&mut self, register: &Compact) {
        for (index, call) in (0..).zip(&register.calls) {
            if call.f == F::Cas && self.counts(index, call) && self.next(call.value) == NONE {
                self.clusters[call.value as usize].next = call.new;
            }
        }
    }

    /// Gathers each value's writer and readers, and links values by cas (lemma Z2).
    fn cluster(&mut self, register: &Compact, budget: &Budget) -> Result<(), Stop> {
        self.clusters[0].first = 0;
        self.follows = vec![false; self.clusters.len()];
        for (index, call) in (0..).zip(budget.pace(&register.calls)) {
            let call = call?;
            if call.f == F::FailedCas || !self.counts(index, call) {
                continue;
            }
            // A write passes these checks trivially, because it is the writer of its own value.
            let u = call.value;
            if u != 0 {
                let writer = self.writer(u);
                if writer == NONE {
                    return Err(Violation::Unwritten { observer: index }.into());
                }
                let future = register.calls[writer as usize].inv > call.ret;
                if future {
                    return Err(Violation::Future { observer: index, writer }.into());
                }
            }
            if call.f == F::Cas {
                let (u, v) = (call.value, call.new);
                if self.next(u) != NONE {
                    let first = self.writer(self.next(u));
                    return Err(Violation::Fork { first, second: index }.into());
                }
                self.clusters[u as usize].next = v;
                self.follows[v as usize] = true;
            }
            let value = call.written().unwrap_or(call.value);
            let cluster = &mut self.clusters[value as usize];
            cluster.first = cluster.first.min(call.ret);
            cluster.last = cluster.last.max(call.inv);
        }
        Ok(())
    }

    /// Whether `value` starts a chain.
    fn is_head(&self, value: u32) -> bool {
        self.clusters[value as usize].is_present() && !self.follows[value as usize]
    }

    /// Follows the chains of cas and checks the order inside each (lemma Z2).
    fn chains(&self, register: &Compact, budget: &Budget) -> Result<Chains, Stop> {
        let (mut forward, mut backward) = (Vec::new(), Vec::new());
        let (mut present, mut seen) = (0, 0);
        for (head, cluster) in (0..).zip(budget.pace(&self.clusters)) {
            let cluster = cluster?;
            present += usize::from(cluster.is_present());
            if !self.is_head(head) {
                continue;
            }
            let mut span = ChainZone { first: NEVER, last: 0, head };
            let mut value = head;
            while value != NONE {
                let cluster = &self.clusters[value as usize];
                seen += 1;
                if cluster.first < span.last {
                    let earlier = call_where(register, |call| call.inv == span.last);
                    let later = call_where(register, |call| call.ret == cluster.first);
                    return Err(Violation::Backwards { earlier, later }.into());
                }
                span.first = span.first.min(cluster.first);
                span.last = span.last.max(cluster.last);
                value = cluster.next;
            }
            if span.first < span.last { &mut forward } else { &mut backward }.push(span);
        }
        if seen == present {
            forward.sort_unstable_by_key(|span: &ChainZone| span.first);
            return Ok(Chains { forward, backward });
        }
        Err(Violation::Cycle { value: self.on_a_cycle() }.into())
    }

    /// A value on a cycle of cas, when chains from their heads do not cover all values.
    fn on_a_cycle(&self) -> u32 {
        let mut covered = vec![false; self.clusters.len()];
        for head in 0..self.clusters.len() as u32 {
            let mut value = if self.is_head(head) { head } else { NONE };
            while value != NONE {
                covered[value as usize] = true;
                value = self.next(value);
            }
        }
        (0..)
            .zip(&self.clusters)
            .find(|(v, cluster)| cluster.is_present() && !covered[*v])
            .map_or(0, |(v, _)| v as u32)
    }

    /// Whether every failed cas fits into any linearization of the other operations (Z5).
    fn discharges_misses(&self, register: &Compact, chains: &Chains) -> bool {
        let misses = register.calls.iter().any(|call| call.f == F::FailedCas);
        if !misses {
            return true;
        }
        let n = self.clusters.len();
        // For each value, bounds on the period in which it can be current.
        let mut begun = vec![0; n];
        let mut ended = vec![NEVER; n];
        let mut chain = Vec::new();
        for span in chains.forward.iter().chain(&chains.backward) {
            chain.clear();
            let mut value = span.head;
            let mut latest = 0;
            while value != NONE {
                let v = value as usize;
                let cluster = &self.clusters[v];
                if cluster.writer != NONE {
                    let writer = &register.calls[cluster.writer as usize];
                    latest = latest.max(writer.inv);
                }
                begun[v] = latest;
                latest = latest.max(cluster.last);
                chain.push(v);
                value = cluster.next;
            }
            let mut earliest = NEVER;
            for &v in chain.iter().rev() {
                ended[v] = earliest;
                earliest = earliest.min(self.clusters[v].first);
            }
        }
        // Suffix minima of the mutations' return times.
        let mut change = vec![NEVER; register.calls.len() + 1];
        for (index, call) in register.calls.iter().enumerate().rev() {
            let ret = if call.written().is_some() { call.ret } else { NEVER };
            change[index] = change[index + 1].min(ret);
        }
        let mut current: Vec<(u32, u32, u32)> = (0..)
            .zip(&self.clusters)
            .filter(|(_, cluster)| cluster.is_present() && cluster.first < cluster.last)
            .map(|(v, cluster)| (cluster.first, cluster.last, v))
            .collect();
        current.sort_unstable();
        register.calls.iter().filter(|call| call.f == F::FailedCas).all(|miss| {
            let u = miss.value as usize;
            let cluster = &self.clusters[u];
            if !cluster.is_present() || miss.inv < begun[u] || ended[u] < miss.ret {
                return true;
            }
            let seen = cluster.first;
            let after = register.calls.partition_point(|call| call.inv <= seen);
            if change[after] < miss.ret {
                return true;
            }
            let from = current.partition_point(|span| span.1 <= miss.inv);
            current[from..]
                .iter()
                .take_while(|span| span.0 < miss.ret)
                .take(2)
                .any(|span| span.2 != miss.value)
        })
    }
}

/// The index of the first operation that satisfies `holds`.
fn call_where(register: &Compact, holds: impl Fn(&CompactOp) -> bool) -> u32 {
    register.calls.iter().position(holds).map_or(NONE, |at| at as u32)
}
