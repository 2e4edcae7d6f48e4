//! What a history says of versions, in a form common to lists and registers.
//!
//! The versions of a key are those of its writers. Some of them, the *chain*, come first in a known
//! order; the *loose* ones come after, in an order that is not known. For lists the loose ones are
//! the appends that nobody saw; for registers all of them are loose.

use super::fan::join;
use super::graph::{Edges, Graph, Rel, Stop};
use super::level::OrderKind;
use super::order::{Span, add_order};
use super::planted::{Bug, planted};
use super::txns::Txns;
use crate::interner::NONE;
use crate::reservation::ReservedVec;
use crate::{Budget, Exhausted};

/// The writers of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Writers<'f> {
    /// In the order of their versions.
    pub(crate) chain: &'f [u32],
    /// In ascending order.
    pub(crate) loose: &'f [u32],
}

/// A transaction read the version of a writer, or the initial one ([`NONE`]), of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Read {
    pub(crate) key: u32,
    pub(crate) writer: u32,
    pub(crate) reader: u32,
}

/// All of a history's transactions and versions, or those of some of its transactions. Each is a node.
#[derive(Debug)]
pub(crate) struct Facts {
    /// The transaction of each node, in ascending order.
    pub(crate) txns: ReservedVec<u32>,
    /// When it ran.
    pub(crate) spans: ReservedVec<Span>,
    /// The writers of all keys, one key after the other: its chain, and then the loose ones.
    writers: ReservedVec<u32>,
    /// Where the chain of each key begins, and where the loose ones do.
    keys: ReservedVec<(usize, usize)>,
    /// Sorted, without repetition.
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

    /// The committed transactions, of whose versions nothing is known yet, and by transaction its node.
    pub(crate) fn of(
        txns: &Txns<'_>,
        budget: &Budget,
    ) -> Result<(Self, ReservedVec<u32>), Exhausted> {
        let mut facts = Self::empty(budget);
        let mut nodes = ReservedVec::filled(NONE, txns.len(), budget)?;
        // Growing step by step leaves holes.
        let count = txns.committed().count();
        facts.txns.reserve(count)?;
        facts.spans.reserve(count)?;
        let reads = budget.pace(txns.committed()).map(|txn| Ok(txns.reads(txn?).count()));
        facts.reads.reserve(reads.sum::<Result<_, _>>()?)?;
        for (node, txn) in (0..).zip(budget.pace(txns.committed())) {
            let txn = txn?;
            nodes[txn as usize] = node;
            facts.txns.push(txn)?;
            facts.spans.push(Span::of(txns, txn))?;
        }
        Ok((facts, nodes))
    }

    /// Makes room for so many keys with so many writers in all.
    pub(crate) fn expect(&mut self, keys: usize, writers: usize) -> Result<(), Exhausted> {
        self.keys.reserve(keys)?;
        self.writers.reserve(writers)
    }

    /// Adds the writers of the next key. One that wrote several times in a row did it once.
    pub(crate) fn add_key(
        &mut self,
        chain: impl Iterator<Item = u32>,
        loose: impl Iterator<Item = u32>,
    ) -> Result<(), Exhausted> {
        let first = self.writers.len();
        self.add_writers(chain)?;
        let first_loose = self.writers.len();
        self.add_writers(loose)?;
        self.keys.push((first, first_loose))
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

    /// Adds reads, of which there are none yet.
    pub(crate) fn add_reads(&mut self, reads: impl Iterator<Item = Read>) -> Result<(), Exhausted> {
        self.reads.extend(reads)?;
        self.reads.sort_by(Ord::cmp)?;
        self.reads.dedup();
        Ok(())
    }

    /// Who wrote a key.
    pub(crate) fn writers_of(&self, key: u32) -> Writers<'_> {
        let (first, first_loose) = self.keys[key as usize];
        let end = self.keys.get(key as usize + 1).map_or(self.writers.len(), |next| next.0);
        let (chain, loose) = self.writers[first..end].split_at(first_loose - first);
        Writers { chain, loose }
    }

    /// The keys, with who wrote and who read each.
    pub(crate) fn by_key(&self) -> impl Iterator<Item = (u32, Writers<'_>, &[Read])> {
        let mut rest = self.reads.as_slice();
        (0..self.keys.len() as u32).map(move |key| {
            let (reads, after) = rest.split_at(rest.partition_point(|read| read.key <= key));
            rest = after;
            (key, self.writers_of(key), reads)
        })
    }

    /// The facts of some of the transactions, given by their nodes in ascending order.
    ///
    /// A read of a version that is left out becomes one of the last version of the chain before
    /// it that is not, or is left out too if that is not known. What remains holds of the rest in
    /// every order of the whole: to leave out transactions can only make a history more legal.
    pub(crate) fn only(&self, kept: &[u32], budget: &Budget) -> Result<Self, Exhausted> {
        let mut part = Self::empty(budget);
        let mut number = ReservedVec::filled(NONE, self.txns.len(), budget)?;
        for (new, &node) in (0..).zip(kept) {
            number[node as usize] = new;
        }
        part.txns.extend(kept.iter().map(|&node| self.txns[node as usize]))?;
        part.spans.extend(kept.iter().map(|&node| self.spans[node as usize]))?;
        let number_of = |&node: &u32| Some(number[node as usize]).filter(|&new| new != NONE);
        // By writer: the version that a read of its version becomes; `None`: no read at all.
        let mut becomes: ReservedVec<Option<u32>> =
            ReservedVec::filled(None, self.txns.len(), budget)?;
        for (key, Writers { chain, loose }, reads) in self.by_key() {
            part.add_key(chain.iter().filter_map(number_of), loose.iter().filter_map(number_of))?;
            let mut last = NONE;
            for writer in loose {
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

    /// The same, where a read that its transaction did not write over says only whose version it saw: as if
    /// nobody else had written that key.
    pub(crate) fn of_updates(&self, budget: &Budget) -> Result<Self, Exhausted> {
        let mut all = self.without_keys(budget)?;
        // By transaction: the last key so far that it writes.
        let mut writes = ReservedVec::filled(NONE, self.txns.len(), budget)?;
        let mut others = ReservedVec::new(budget);
        for (key, Writers { chain, loose }, reads) in self.by_key() {
            all.add_key(chain.iter().copied(), loose.iter().copied())?;
            chain.iter().chain(loose).for_each(|&writer| writes[writer as usize] = key);
            for &read in reads {
                if writes[read.reader as usize] == key || planted(Bug::CursorsEverywhere) {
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

    fn without_keys(&self, budget: &Budget) -> Result<Self, Exhausted> {
        let mut all = Self::empty(budget);
        all.txns.extend(self.txns.iter().copied())?;
        all.spans.extend(self.spans.iter().copied())?;
        Ok(all)
    }

    /// The same, where the loose writers of each key are a chain in the order of some places.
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
            order.extend(writers.loose.iter().copied())?;
            order.sort_by_key(|&writer| place(writer));
            all.add_key(order.iter().copied(), [].into_iter())?;
        }
        Ok(all)
    }

    /// The graph of all that is certain.
    pub(crate) fn graph(&self, order: OrderKind, budget: &Budget) -> Result<Graph, Stop> {
        // By writer: the next one in the chain of the key at hand.
        let mut next_in_chain = ReservedVec::filled(NONE, self.spans.len(), budget)?;
        Graph::of(self.spans.len(), budget, |edges| {
            let nodes = self.add_edges(&mut next_in_chain, edges);
            add_order(order, &self.spans[..], nodes, edges)
        })
    }

    /// Adds what is certain of the data. `next_in_chain` is empty, and will be again.
    fn add_edges(&self, next_in_chain: &mut [u32], edges: &mut Edges) -> u32 {
        let mut nodes = self.spans.len() as u32;
        for (_, writers, reads) in self.by_key() {
            if edges.is_over() {
                break;
            }
            for pair in writers.chain.windows(2) {
                edges.push(pair[0], pair[1], Rel::WW);
                next_in_chain[pair[0] as usize] = pair[1];
            }
            if let Some(&last) = writers.chain.last() {
                for &writer in writers.loose.iter().filter(|&&writer| writer != last) {
                    edges.push(last, writer, Rel::WW);
                }
            }
            let last = writers.chain.last().copied().unwrap_or(NONE);
            for of_version in reads.chunk_by(|a, b| a.writer == b.writer) {
                let writer = of_version[0].writer;
                let wr = writer != NONE && !planted(Bug::NoWriteRead);
                for read in of_version.iter().filter(|_| wr) {
                    edges.push(writer, read.reader, Rel::WR);
                }
                if writer == last {
                    let readers = of_version.iter().map(|read| read.reader);
                    if !writers.loose.is_empty() && !planted(Bug::NoReadWrite) {
                        nodes = join(readers, writers.loose, nodes, edges);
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
