//! The known facts about reads and version orders, in a form shared by lists and registers.
//!
//! A version of a key is identified by its writer. Each key has a *chain* of versions in known
//! order, followed by *unordered* versions. Suppose that T1 to T4 append 1 to 4 to a list, and the
//! longest read is `[2, 1]`. Then the chain is T2, T1, and T3 and T4 follow it in either order. A
//! read of a register reveals no order, so all of its versions are unordered.

use deposed_history::Position;
use index_vec::{IndexVec, index_vec};

use super::anti_dependencies::add_anti_dependencies;
use super::timing::{OrderKind, add_order};
use crate::graph::{Graph, Relation};
use crate::transactions::txns::{KeyId, Spans, TxnId};

/// A read of another transaction's version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExternalRead {
    pub(crate) key: KeyId,
    /// The writer of the version, or `None` for the initial version.
    pub(crate) writer: Option<TxnId>,
    pub(crate) reader: TxnId,
}

/// The facts about one key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyFacts<'f> {
    pub(crate) key: KeyId,
    /// The writers whose order is known, in version order.
    pub(crate) chain: &'f [TxnId],
    /// The remaining writers, sorted.
    pub(crate) unordered: &'f [TxnId],
    /// The reads, sorted by writer.
    pub(crate) reads: &'f [ExternalRead],
}

/// The offsets of a key's writers in [`Facts::writers`].
#[derive(Debug, Clone, Copy)]
struct WriterOffsets {
    chain: usize,
    unordered: usize,
    end: usize,
}

/// The reads and versions of a set of transactions. One that did not commit has neither.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) spans: Spans,
    /// All reads, sorted and distinct.
    pub(crate) reads: Vec<ExternalRead>,
    /// Each key's chain and unordered writers, concatenated.
    writers: Vec<TxnId>,
    offsets: IndexVec<KeyId, WriterOffsets>,
}

impl Facts {
    /// Creates facts without keys or reads.
    pub(crate) fn new(spans: Spans) -> Self {
        Self { spans, reads: Vec::new(), writers: Vec::new(), offsets: IndexVec::new() }
    }

    /// Adds the writers of the next key.
    pub(crate) fn add_key(
        &mut self,
        chain: impl IntoIterator<Item = TxnId>,
        unordered: impl IntoIterator<Item = TxnId>,
    ) -> KeyId {
        let chain = self.add_writers(chain);
        let unordered = self.add_writers(unordered);
        self.offsets.push(WriterOffsets { chain, unordered, end: self.writers.len() })
    }

    /// Adds writers, merging consecutive writes by one transaction. Returns their offset.
    fn add_writers(&mut self, writers: impl IntoIterator<Item = TxnId>) -> usize {
        let offset = self.writers.len();
        let mut last = None;
        let writers = writers.into_iter().filter(|&writer| last.replace(writer) != Some(writer));
        self.writers.extend(writers);
        offset
    }

    /// Adds reads in any order, except those of the reader's own writes.
    pub(crate) fn add_reads(&mut self, reads: impl Iterator<Item = ExternalRead>) {
        self.reads.extend(reads.filter(|read| read.writer != Some(read.reader)));
        self.reads.sort_unstable();
        self.reads.dedup();
    }

    pub(crate) fn key_count(&self) -> usize {
        self.offsets.len()
    }

    pub(crate) fn by_key(&self) -> impl Iterator<Item = KeyFacts<'_>> {
        let mut later_reads = self.reads.as_slice();
        self.offsets.iter_enumerated().map(move |(key, offsets)| {
            let count = later_reads.iter().take_while(|read| read.key == key).count();
            let reads;
            (reads, later_reads) = later_reads.split_at(count);
            let chain = &self.writers[offsets.chain..offsets.unordered];
            KeyFacts { key, chain, unordered: &self.writers[offsets.unordered..offsets.end], reads }
        })
    }

    /// The graph of the dependencies that hold under every version order.
    pub(crate) fn graph(&self, order: OrderKind) -> Graph {
        let mut graph = Graph::new(self.spans.len());
        // The next writer in the chain of the current key.
        let mut successors: IndexVec<TxnId, _> = index_vec![None; self.spans.len()];
        for KeyFacts { chain, unordered, reads, .. } in self.by_key() {
            for pair in chain.windows(2) {
                graph.add_edge(pair[0], pair[1], Relation::Ww);
                successors[pair[0]] = Some(pair[1]);
            }
            let last = chain.last().copied();
            for (last, &writer) in unordered.iter().filter_map(|writer| Some((last?, writer))) {
                graph.add_edge(last, writer, Relation::Ww);
            }
            for same_version in reads.chunk_by(|one, other| one.writer == other.writer) {
                let writer = same_version[0].writer;
                let readers = same_version.iter().map(|read| read.reader);
                let next = writer.map_or(chain.first().copied(), |writer| successors[writer]);
                for reader in readers.clone() {
                    if let Some(writer) = writer {
                        graph.add_edge(writer, reader, Relation::Wr);
                    }
                    if let Some(next) = next.filter(|&next| next != reader && writer != last) {
                        graph.add_edge(reader, next, Relation::Rw);
                    }
                }
                if writer == last {
                    add_anti_dependencies(&mut graph, readers, unordered);
                }
            }
            chain.iter().for_each(|&writer| successors[writer] = None);
        }
        add_order(&mut graph, order, &self.spans);
        graph
    }

    /// The facts about the transactions in `kept`, which get new ids by their place in it. Those
    /// that write must be in ascending order.
    ///
    /// A read of a removed version becomes a read of the closest earlier version in the chain, or
    /// is dropped if it was unordered. Any valid order of the whole is therefore valid for the
    /// part.
    pub(crate) fn restrict(&self, kept: &[TxnId]) -> Self {
        let mut part = Self::new(Spans::new());
        let mut new_ids: IndexVec<TxnId, _> = index_vec![None; self.spans.len()];
        for &txn in kept {
            new_ids[txn] = Some(part.spans.push(self.spans[txn]));
        }
        let new_id = |&txn: &TxnId| -> Option<TxnId> { new_ids[txn] };
        // For each writer of the current key, the version that its readers now read, if any.
        let mut replacements: IndexVec<TxnId, _> = index_vec![None; self.spans.len()];
        for KeyFacts { key, chain, unordered, reads } in self.by_key() {
            part.add_key(chain.iter().filter_map(new_id), unordered.iter().filter_map(new_id));
            for writer in unordered {
                replacements[*writer] = new_id(writer).map(Some);
            }
            let mut last_kept = None;
            for writer in chain {
                last_kept = new_id(writer).or(last_kept);
                replacements[*writer] = Some(last_kept);
            }
            part.reads.extend(reads.iter().filter_map(|read| {
                let writer = read.writer.map_or(Some(None), |writer| replacements[writer])?;
                let reader = new_id(&read.reader).filter(|&reader| Some(reader) != writer)?;
                Some(ExternalRead { key, writer, reader })
            }));
        }
        part.reads.sort_unstable();
        part.reads.dedup();
        part
    }

    /// A copy in which a read must see the latest version only if its transaction also writes the
    /// key. Every other read moves to a key of its own, which keeps just its wr edge (PROOFS.md, S8).
    pub(crate) fn for_cursor_stability(&self) -> Self {
        let mut copy = Self::new(self.spans.clone());
        let mut moved = Vec::new();
        // The most recent key that each transaction was found to write.
        let mut written_key: IndexVec<TxnId, _> = index_vec![None; self.spans.len()];
        for KeyFacts { key, chain, unordered, reads } in self.by_key() {
            copy.add_key(chain.iter().copied(), unordered.iter().copied());
            chain.iter().chain(unordered).for_each(|&writer| written_key[writer] = Some(key));
            for &read in reads {
                if written_key[read.reader] == Some(key) {
                    copy.reads.push(read);
                } else if read.writer.is_some() {
                    moved.push(read);
                }
            }
        }
        for read in moved {
            let key = copy.add_key(read.writer, []);
            copy.reads.push(ExternalRead { key, ..read });
        }
        copy
    }

    /// A copy in which each read-only transaction is backdated to the latest invocation among the
    /// transactions it read from, so that real-time order lets it read a stale snapshot.
    pub(crate) fn with_lagging_reads(&self) -> Self {
        let invocation = |txn: TxnId| self.spans[txn].invocation;
        let mut backdated: IndexVec<TxnId, _> = index_vec![Position::FIRST; self.spans.len()];
        for &writer in self.writers.iter() {
            backdated[writer] = invocation(writer);
        }
        for &ExternalRead { writer, reader, .. } in self.reads.iter() {
            if let Some(writer) = writer {
                let earliest = invocation(writer).min(invocation(reader));
                backdated[reader] = earliest.max(backdated[reader]);
            }
        }
        // Writers keep their invocations, and so their order.
        let mut txns = Vec::from_iter(TxnId::range(self.spans.len()));
        txns.sort_by_key(|&txn| backdated[txn]);
        let mut copy = self.restrict(&txns);
        for (span, &txn) in copy.spans.iter_mut().zip(txns.iter()) {
            span.invocation = backdated[txn];
        }
        copy
    }
}
