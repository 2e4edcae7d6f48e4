//! The data dependencies implied by the version orders of lists, and the reasons for them.
//!
//! Suppose that T1, T2 and T3 append 1, 2 and 3 to a key, R reads `[1]`, and S reads `[1, 2]`:
//!
//! ```text
//! T1 ----ww----> T2 ----ww----> T3
//!   \           ^  \           ^
//!    wr        rw   wr        rw
//!     `-> R --'      `-> S --'
//! ```
//!
//! T3 is in the key's tail. Elements without a known, committed writer are skipped.

use index_vec::{IndexVec, index_vec};

use super::versions::{Append, ListRead, Lists, VersionId};
use crate::graph::{Graph, Relation};
use crate::transactions::dependencies::anti_dependencies::add_anti_dependencies;
use crate::transactions::dependencies::facts::{ExternalRead, Facts};
use crate::transactions::dependencies::timing::{OrderKind, add_order};
use crate::transactions::txns::{KeyId, Read, TxnId, ValueId};
use crate::transactions::witness::certificate::EdgeReason;

impl<'h> Lists<'h> {
    /// The graph of the data dependencies and of `order`. [`Relation::Guess`] edges put the writers
    /// of each tail in the order of their completions.
    pub(super) fn dependency_graph(&self, order: OrderKind) -> Graph {
        let txns = &self.txns;
        let mut graph = Graph::new(txns.len());
        // For each version, the next element whose writer is known.
        let mut next_elements: IndexVec<VersionId, Option<ValueId>> =
            index_vec![None; self.version_count()];
        for key in txns.keys() {
            let mut next: Option<Append> = None;
            for length in (0..self.longest_length(key)).rev() {
                if let Some(append) = self.append_at(key, length + 1)
                    && let Some(later) = next.replace(append)
                    && later.writer != append.writer
                {
                    graph.add_edge(append.writer, later.writer, Relation::Ww);
                }
                next_elements[self.version(key, length)] = next.map(|next| next.value);
            }
        }
        // The readers of each key's last known version, which miss only its tail.
        let mut last_readers = Vec::new();
        for reader in txns.acknowledged() {
            for read in txns.reads(reader) {
                let source = match read.result {
                    ListRead::Prefix(length) => self.append_at(read.key, length),
                    ListRead::Divergent(_) => self.newest_append(read),
                };
                if let Some(source) = source.filter(|source| source.writer != reader) {
                    graph.add_edge(source.writer, reader, Relation::Wr);
                }
                let Some(version) = self.closest_version(read) else { continue };
                let Some(next) = next_elements[version] else {
                    last_readers.push((read.key, reader));
                    continue;
                };
                let writer = txns.writer(next).filter(|&writer| writer != reader);
                if let Some(writer) = writer.filter(|_| !self.contains(read, next)) {
                    graph.add_edge(reader, writer, Relation::Rw);
                }
            }
        }
        last_readers.sort_unstable();
        last_readers.dedup();
        self.add_tails(&mut graph, &last_readers);
        add_order(&mut graph, order, &txns.spans);
        graph
    }

    /// The version that a read returned. For a divergent read, that which ends in the same element.
    fn closest_version(&self, read: Read<ListRead>) -> Option<VersionId> {
        let length =
            read.prefix_length().or_else(|| self.ordinal(*self.elements_read(read).last()?));
        Some(self.version(read.key, length?))
    }

    fn add_tails(&self, graph: &mut Graph, last_readers: &[(KeyId, TxnId)]) {
        for tail in self.tails.chunk_by(|one, other| one.key == other.key) {
            let key = tail[0].key;
            let mut writers: Vec<TxnId> = tail.iter().map(|append| append.writer).collect();
            writers.dedup();
            if let Some(last) = self.appends(key).next_back() {
                for &writer in writers.iter().filter(|&&writer| writer != last.writer) {
                    graph.add_edge(last.writer, writer, Relation::Ww);
                }
            }
            let readers = &last_readers[last_readers.partition_point(|&(k, _)| k < key)..];
            let readers = &readers[..readers.partition_point(|&(k, _)| k == key)];
            add_anti_dependencies(graph, readers.iter().map(|&(_, reader)| reader), &writers);
            writers.sort_by_key(|&writer| self.txns.spans[writer].likely_commit());
            for pair in writers.windows(2) {
                graph.add_edge(pair[0], pair[1], Relation::Guess);
            }
        }
    }

    /// The facts in which observed appends form the chains and the tails are unordered.
    pub(super) fn facts(&self) -> Facts {
        let txns = &self.txns;
        let mut facts = Facts::new(txns.spans.clone());
        for key in txns.keys() {
            let chain = || self.appends(key).map(|append| append.writer);
            let last = chain().next_back();
            let tail = self.tail(key).iter().map(|append| append.writer);
            facts.add_key(chain(), tail.filter(|&writer| Some(writer) != last));
        }
        facts.add_reads(txns.acknowledged().flat_map(|reader| {
            txns.reads(reader).map(move |read| {
                let writer = self.elements_read(read).iter().rev().find_map(|&v| txns.writer(v));
                ExternalRead { key: read.key, writer, reader }
            })
        }));
        facts
    }

    /// The reads and appends behind a data dependency. The versions need not be adjacent.
    pub(super) fn reason(
        &self,
        from: TxnId,
        relation: Relation,
        to: TxnId,
    ) -> Option<EdgeReason<'h>> {
        let txns = &self.txns;
        match relation {
            Relation::Ww => txns.unique_writes(to).find_map(|after| {
                let is_earlier = |ordinal| match self.ordinal(after.value) {
                    Some(later) => ordinal < later,
                    None => !self.is_observed(after.value),
                };
                let mut on_key = txns.unique_writes(from).filter(|write| write.key == after.key);
                let before =
                    on_key.rfind(|write| self.ordinal(write.value).is_some_and(is_earlier))?;
                Some(EdgeReason::Overwrote {
                    key: txns.recorded_key(after.key),
                    before: txns.recorded_value(before.value),
                    after: txns.recorded_value(after.value),
                    reader: txns.invocation(self.longest_reader(after.key)),
                    seen: self.ordinal(after.value).is_some(),
                })
            }),
            Relation::Wr => {
                let mut sources = txns.reads(to).filter_map(|read| self.newest_append(read));
                sources
                    .find(|source| source.writer == from)
                    .map(|source| txns.because_read(source.value))
            }
            _ => txns.indexed_reads(from).find_map(|(index, read)| {
                let mut on_key = txns.unique_writes(to).filter(|write| write.key == read.key);
                let missed = on_key.find(|write| !self.contains(read, write.value))?;
                Some(txns.because_missed(index, missed.value))
            }),
        }
    }
}
