//! The known reads and version orders of a history, in a form shared by lists and registers.
//!
//! A version is identified by its writer. Each key has a *chain* of versions in known order,
//! followed by *unordered* versions. For lists these are the unobserved appends; for registers, all
//! versions are unordered.

use super::anti_dependencies::join;
use super::timing::{OrderKind, Span, add_order};
use crate::budget::ReservedVec;
use crate::graph::{Edges, Graph, Rel, Stop};
use crate::interner::NONE;
use crate::transactions::txns::Txns;
use crate::{Budget, Exhausted};

/// The writers of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Writers<'f> {
    /// The writers whose order is known, in version order.
    pub(crate) chain: &'f [u32],
    /// The remaining writers, sorted by node.
    pub(crate) unordered: &'f [u32],
}

/// A read of `writer`'s version of a key, or of the initial version if `writer` is [`NONE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Read {
    pub(crate) key: u32,
    pub(crate) writer: u32,
    pub(crate) reader: u32,
}

/// The reads and versions of a set of committed transactions, numbered as graph nodes.
#[derive(Debug)]
pub(crate) struct Facts {
    /// The transaction of each node, in ascending order.
    pub(crate) txns: ReservedVec<u32>,
    /// The timing of each node.
    pub(crate) spans: ReservedVec<Span>,
    /// Each key's chain and unordered writers, concatenated.
    writers: ReservedVec<u32>,
    /// The offsets in `writers` of each key's chain and unordered writers.
    keys: ReservedVec<(usize, usize)>,
    /// All reads, sorted and deduplicated.
    pub(crate) reads: ReservedVec<Read>,
}

impl Facts {
    fn empty(budget: &Budget) -> Self {
        Self {
            txns: ReservedVec::new(budget),
            spans: ReservedVec::new(budget),
            writers: ReservedVec::new(budget),
            keys: ReservedVec::new(budget),
            reads: ReservedVec::new(budget),
        }
    }

    /// Creates facts for the committed transactions, without keys or reads. Also returns the node
    /// of each transaction.
    pub(crate) fn of(
        txns: &Txns<'_>,
        budget: &Budget,
    ) -> Result<(Self, ReservedVec<u32>), Exhausted> {
        let mut facts = Self::empty(budget);
        let mut nodes = ReservedVec::filled(NONE, txns.len(), budget)?;

        for (node, txn) in (0..).zip(budget.pace(txns.committed())) {
            let txn = txn?;
            nodes[txn as usize] = node;
            facts.txns.push(txn)?;
            facts.spans.push(Span::of(txns, txn))?;
        }
        Ok((facts, nodes))
    }

    /// Adds the writers of the next key, merging consecutive writes by one transaction.
    pub(crate) fn add_key(
        &mut self,
        chain: impl Iterator<Item = u32>,
        unordered: impl Iterator<Item = u32>,
    ) -> Result<(), Exhausted> {
        let first = self.writers.len();
        self.add_writers(chain)?;
        let first_unordered = self.writers.len();
        self.add_writers(unordered)?;
        self.keys.push((first, first_unordered))
    }

    fn add_writers(&mut self, writers: impl Iterator<Item = u32>) -> Result<(), Exhausted> {
        let mut last = NONE;
        for writer in writers {
            if writer != last {
                self.writers.push(writer)?;
            }
            last = writer;
        }
        Ok(())
    }

    /// Adds reads in any order.
    pub(crate) fn add_reads(&mut self, reads: impl Iterator<Item = Read>) -> Result<(), Exhausted> {
        self.reads.extend(reads)?;
        self.reads.sort_by(Ord::cmp)?;
        self.reads.dedup();
        Ok(())
    }

    pub(crate) fn writers_of(&self, key: u32) -> Writers<'_> {
        let (first, first_unordered) = self.keys[key as usize];
        let end = self.keys.get(key as usize + 1).map_or(self.writers.len(), |next| next.0);
        let (chain, unordered) = self.writers[first..end].split_at(first_unordered - first);
        Writers { chain, unordered }
    }

    /// Each key with its writers and reads.
    pub(crate) fn by_key(&self) -> impl Iterator<Item = (u32, Writers<'_>, &[Read])> {
        let mut rest = self.reads.as_slice();
        (0..self.keys.len() as u32).map(move |key| {
            let (reads, after) = rest.split_at(rest.partition_point(|read| read.key <= key));
            rest = after;
            (key, self.writers_of(key), reads)
        })
    }

    /// The facts for the nodes in `kept`, renumbered by their position in it. Writers must be
    /// listed in ascending order.
    ///
    /// A read of a removed version becomes a read of the closest earlier chain version, or is
    /// dropped if that is unknown. Any valid order of the whole is therefore valid for the result.
    pub(crate) fn restrict(&self, kept: &[u32], budget: &Budget) -> Result<Self, Exhausted> {
        let mut part = Self::empty(budget);
        let mut number = ReservedVec::filled(NONE, self.txns.len(), budget)?;
        for (new, &node) in (0..).zip(kept) {
            number[node as usize] = new;
        }
        part.txns.extend(kept.iter().map(|&node| self.txns[node as usize]))?;
        part.spans.extend(kept.iter().map(|&node| self.spans[node as usize]))?;
        let number_of = |&node: &u32| Some(number[node as usize]).filter(|&new| new != NONE);
        // The version that replaces each writer's version, or `None` to drop its reads.
        let mut becomes: ReservedVec<Option<u32>> =
            ReservedVec::filled(None, self.txns.len(), budget)?;
        for (key, Writers { chain, unordered }, reads) in self.by_key() {
            part.add_key(
                chain.iter().filter_map(number_of),
                unordered.iter().filter_map(number_of),
            )?;
            let mut last = NONE;
            for writer in unordered {
                becomes[*writer as usize] = number_of(writer);
            }
            for writer in chain {
                last = number_of(writer).unwrap_or(last);
                becomes[*writer as usize] = Some(last);
            }
            for read in reads {
                let reader = number[read.reader as usize];
                let known =
                    if read.writer == NONE { Some(NONE) } else { becomes[read.writer as usize] };
                if let Some(writer) = known.filter(|&writer| reader != NONE && writer != reader) {
                    part.reads.push(Read { key, writer, reader })?;
                }
            }
        }
        part.reads.sort_by(Ord::cmp)?;
        part.reads.dedup();
        Ok(part)
    }

    /// The transactions that write, in ascending order.
    pub(crate) fn writers(&self, budget: &Budget) -> Result<ReservedVec<u32>, Exhausted> {
        let mut writers = ReservedVec::of(self.writers.iter().copied(), budget)?;
        writers.sort_by(Ord::cmp)?;
        writers.dedup();
        Ok(writers)
    }

    /// A copy in which a read must see the latest version only if its transaction also writes the
    /// key. Every other read moves to a fresh key, which preserves just its wr edge.
    pub(crate) fn for_cursor_stability(&self, budget: &Budget) -> Result<Self, Exhausted> {
        let mut all = self.without_keys(budget)?;
        // The most recent key that each transaction was found to write.
        let mut writes = ReservedVec::filled(NONE, self.txns.len(), budget)?;
        let mut others = ReservedVec::new(budget);
        for (key, Writers { chain, unordered }, reads) in self.by_key() {
            all.add_key(chain.iter().copied(), unordered.iter().copied())?;
            chain.iter().chain(unordered).for_each(|&writer| writes[writer as usize] = key);
            for &read in reads {
                if writes[read.reader as usize] == key {
                    all.reads.push(read)?;
                } else if read.writer != NONE {
                    others.push(read)?;
                }
            }
        }
        for read in others.iter() {
            let key = all.keys.len() as u32;
            all.reads.push(Read { key, ..*read })?;
            all.add_key([read.writer].into_iter(), [].into_iter())?;
        }
        Ok(all)
    }

    /// A copy in which each read-only transaction is backdated to the latest invocation among the
    /// transactions it read from, so that real-time order lets it read a stale snapshot.
    ///
    /// Nodes are renumbered by their new invocations, so `txns` is no longer sorted.
    pub(crate) fn with_lagging_reads(&self, budget: &Budget) -> Result<Self, Exhausted> {
        let invoked = |node: u32| self.spans[node as usize].invoke;
        let mut earliest = ReservedVec::filled(0, self.txns.len(), budget)?;
        for &writer in self.writers.iter() {
            earliest[writer as usize] = invoked(writer);
        }
        for read in self.reads.iter().filter(|read| read.writer != NONE) {
            let earliest = &mut earliest[read.reader as usize];
            *earliest = invoked(read.writer).min(invoked(read.reader)).max(*earliest);
        }
        // Writers keep their relative order, so each key's unordered writers stay sorted.
        let mut nodes = ReservedVec::of(0..self.txns.len() as u32, budget)?;
        nodes.sort_by(|&a, &b| (earliest[a as usize], a).cmp(&(earliest[b as usize], b)))?;
        let mut lagging = self.restrict(&nodes, budget)?;
        for (span, &node) in lagging.spans.iter_mut().zip(nodes.iter()) {
            span.invoke = earliest[node as usize];
        }
        Ok(lagging)
    }

    fn without_keys(&self, budget: &Budget) -> Result<Self, Exhausted> {
        let mut all = Self::empty(budget);
        all.txns.extend(self.txns.iter().copied())?;
        all.spans.extend(self.spans.iter().copied())?;
        Ok(all)
    }

    /// A copy of register facts in which each key's writers form a chain sorted by `place`.
    pub(crate) fn in_order(
        &self,
        place: impl Fn(u32) -> u32,
        budget: &Budget,
    ) -> Result<Self, Exhausted> {
        let mut all = self.without_keys(budget)?;
        all.reads.extend(self.reads.iter().copied())?;
        let mut order = ReservedVec::new(budget);
        for (_, writers, _) in self.by_key() {
            order.clear();
            order.extend(writers.unordered.iter().copied())?;
            order.sort_by_key(|&writer| place(writer));
            all.add_key(order.iter().copied(), [].into_iter())?;
        }
        Ok(all)
    }

    /// The graph of the dependencies that hold under every version order.
    pub(crate) fn graph(&self, order: OrderKind, budget: &Budget) -> Result<Graph, Stop> {
        // Each writer's successor in the current key's chain.
        let mut next_in_chain = ReservedVec::filled(NONE, self.spans.len(), budget)?;
        Graph::build(budget, |edges| {
            let nodes = self.add_edges(&mut next_in_chain, edges);
            add_order(order, &self.spans[..], nodes, edges)
        })
    }

    /// Adds the data dependencies and returns the node count. `next_in_chain` is scratch space, all
    /// [`NONE`] before and after.
    fn add_edges(&self, next_in_chain: &mut [u32], edges: &mut Edges) -> u32 {
        let mut nodes = self.spans.len() as u32;
        for (_, writers, reads) in self.by_key() {
            if edges.should_stop() {
                break;
            }
            for pair in writers.chain.windows(2) {
                edges.push(pair[0], pair[1], Rel::WW);
                next_in_chain[pair[0] as usize] = pair[1];
            }
            if let Some(&last) = writers.chain.last() {
                for &writer in writers.unordered.iter().filter(|&&writer| writer != last) {
                    edges.push(last, writer, Rel::WW);
                }
            }
            let last = writers.chain.last().copied().unwrap_or(NONE);
            for of_version in reads.chunk_by(|a, b| a.writer == b.writer) {
                let writer = of_version[0].writer;
                let wr = writer != NONE;
                for read in of_version.iter().filter(|_| wr) {
                    edges.push(writer, read.reader, Rel::WR);
                }
                if writer == last {
                    let readers = of_version.iter().map(|read| read.reader);
                    if !writers.unordered.is_empty() {
                        nodes = join(readers, writers.unordered, nodes, edges);
                    }
                    continue;
                }
                let first = writers.chain.first().copied().unwrap_or(NONE);
                let next = if writer == NONE { first } else { next_in_chain[writer as usize] };
                for read in of_version.iter().filter(|read| next != NONE && read.reader != next) {
                    edges.push(read.reader, next, Rel::RW);
                }
            }
            for &writer in writers.chain {
                next_in_chain[writer as usize] = NONE;
            }
        }
        nodes
    }
}
