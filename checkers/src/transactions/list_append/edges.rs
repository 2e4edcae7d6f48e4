//! The data dependencies implied by the version orders of lists.
//!
//! A version's writer precedes the next writer (ww) and the version's readers (wr), which precede
//! the next writer (rw). Committed appends that no read observed form the key's *tail*, after the
//! longest read. Elements without a known, committed writer are skipped.

use std::ops::Range;

use super::versions::Versions;
use crate::budget::ReservedVec;
use crate::graph::{Edges, Rel};
use crate::interner::NONE;
use crate::transactions::dependencies::anti_dependencies::join;
use crate::transactions::dependencies::timing::Times;
use crate::transactions::txns::Txns;
use crate::{Budget, Exhausted};

/// A committed append that no read observed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unseen {
    key: u32,
    pub(crate) writer: u32,
    pub(crate) value: u32,
}

/// Indexes used to derive dependency edges from the version orders.
#[derive(Debug)]
pub(crate) struct DataDependencies {
    /// Runs of versions without a known writer, as ranges in the concatenated version orders.
    gaps: ReservedVec<Range<usize>>,
    /// The unobserved appends, sorted by key and writer.
    tails: ReservedVec<Unseen>,
    /// Distinct `(key, reader)` pairs for reads of the last observed version of a key that has a
    /// tail.
    whole: ReservedVec<(u32, u32)>,
}

impl DataDependencies {
    pub(crate) fn of(
        txns: &Txns<'_>,
        versions: &Versions,
        budget: &Budget,
    ) -> Result<Self, Exhausted> {
        let mut gaps: ReservedVec<Range<usize>> = ReservedVec::new(budget);
        for key in budget.pace(0..txns.key_count() as u32) {
            let key = key?;
            let first = versions.first(key);
            for length in 1..=versions.order(key).len() {
                let place = first + length - 1;
                if written_first(txns, versions, key, length as u32).is_some() {
                    continue;
                }
                match gaps.last_mut().filter(|gap| gap.end == place && place > first) {
                    Some(gap) => gap.end += 1,
                    None => gaps.push(place..place + 1)?,
                }
            }
        }
        let mut tails = ReservedVec::new(budget);
        for txn in budget.pace(txns.committed()) {
            let txn = txn?;
            for mop in txns.writes(txn) {
                let seen = versions.is_seen(mop.data);
                if !seen && txns.writer(mop.data).is_some() {
                    tails.push(Unseen { key: mop.key(), writer: txn, value: mop.data })?;
                }
            }
        }
        tails.sort_by(|a, b| (a.key, a.writer, a.value).cmp(&(b.key, b.writer, b.value)))?;
        let mut data = Self { gaps, tails, whole: ReservedVec::new(budget) };
        data.find_longest_readers(txns, versions, budget)?;
        Ok(data)
    }

    fn find_longest_readers(
        &mut self,
        txns: &Txns<'_>,
        versions: &Versions,
        budget: &Budget,
    ) -> Result<(), Exhausted> {
        let mut has_tail = ReservedVec::filled(false, txns.key_count(), budget)?;
        for unseen in self.tails.iter() {
            has_tail[unseen.key as usize] = true;
        }
        for txn in budget.pace(txns.committed()) {
            let txn = txn?;
            for mop in txns.reads(txn).filter(|mop| has_tail[mop.key() as usize]) {
                if self.next_after_read(txns, versions, mop.key(), mop.data) == Some(None) {
                    self.whole.push((mop.key(), txn))?;
                }
            }
        }
        self.whole.sort_by(Ord::cmp)?;
        self.whole.dedup();
        Ok(())
    }

    /// Whether some key has several unobserved writers, whose order must be guessed.
    pub(crate) fn has_guesses(&self) -> bool {
        let differ = |a: Unseen, b: Unseen| a.key == b.key && a.writer != b.writer;
        self.tails.windows(2).any(|pair| differ(pair[0], pair[1]))
    }

    /// The writer and value of the first element after `length` whose writer is known.
    fn next(
        &self,
        txns: &Txns<'_>,
        versions: &Versions,
        key: u32,
        length: u32,
    ) -> Option<(u32, u32)> {
        let order = versions.order(key);
        let mut at = length as usize;
        if at < order.len() && written_first(txns, versions, key, length + 1).is_none() {
            let place = versions.first(key) + at;
            let gap = self.gaps.partition_point(|gap| gap.end <= place);
            at = self.gaps[gap].end - versions.first(key);
        }
        let &value = order.get(at)?;
        Some((txns.writer(value)?, value))
    }

    /// The committed but unobserved appends to a key.
    pub(crate) fn tail(&self, key: u32) -> &[Unseen] {
        let from = self.tails.partition_point(|unseen| unseen.key < key);
        let to = self.tails.partition_point(|unseen| unseen.key <= key);
        &self.tails[from..to]
    }

    /// The last known writer in a key's order, with its value.
    pub(crate) fn last(
        &self,
        txns: &Txns<'_>,
        versions: &Versions,
        key: u32,
    ) -> Option<(u32, u32)> {
        let order = versions.order(key);
        order.iter().rev().find_map(|&value| Some((txns.writer(value)?, value)))
    }

    /// The position of a read's last element in the version order, if it has one.
    fn length(versions: &Versions, key: u32, data: u32) -> Option<u32> {
        match Versions::divergent(data) {
            None => Some(data),
            Some(_) => match versions.seen(key, data).last() {
                Some(&last) => Some(versions.place(last)).filter(|&place| place > 0),
                None => Some(0),
            },
        }
    }

    /// The writer and value that follow the version a read observed, or `Some(None)` if no known
    /// one does. Returns `None` for a divergent read that has no well-defined successor.
    pub(crate) fn next_after_read(
        &self,
        txns: &Txns<'_>,
        versions: &Versions,
        key: u32,
        data: u32,
    ) -> Option<Option<(u32, u32)>> {
        let length = Self::length(versions, key, data)?;
        let next = self.next(txns, versions, key, length);
        let saw = |value| {
            Versions::divergent(data).is_some() && versions.seen(key, data).contains(&value)
        };
        next.is_none_or(|(_, value)| !saw(value)).then_some(next)
    }

    /// Adds all data dependencies and returns the node count, including auxiliary nodes.
    pub(crate) fn add_edges(&self, txns: &Txns<'_>, versions: &Versions, edges: &mut Edges) -> u32 {
        for key in 0..txns.key_count() as u32 {
            if edges.should_stop() {
                break;
            }
            let mut before = NONE;
            for length in 1..=versions.order(key).len() as u32 {
                let Some(writer) = written_first(txns, versions, key, length) else { continue };
                if ![NONE, writer].contains(&before) {
                    edges.push(before, writer, Rel::WW);
                }
                before = writer;
            }
        }
        for txn in txns.committed() {
            if edges.should_stop() {
                break;
            }
            for mop in txns.reads(txn) {
                let key = mop.key();
                let writer = match Versions::divergent(mop.data) {
                    None => written_first(txns, versions, key, mop.data),
                    Some(_) => versions.seen(key, mop.data).last().and_then(|&v| txns.writer(v)),
                };
                if let Some(writer) = writer
                    && writer != txn
                {
                    edges.push(writer, txn, Rel::WR);
                }
                if let Some(Some((writer, _))) = self.next_after_read(txns, versions, key, mop.data)
                    && writer != txn
                {
                    edges.push(txn, writer, Rel::RW);
                }
            }
        }
        self.add_tails(txns, versions, edges)
    }

    fn add_tails(&self, txns: &Txns<'_>, versions: &Versions, edges: &mut Edges) -> u32 {
        let mut nodes = txns.len() as u32;
        for tail in self.tails.chunk_by(|one, other| one.key == other.key) {
            if edges.should_stop() {
                break;
            }
            let key = tail[0].key;
            let mut writers: Vec<u32> = tail.iter().map(|unseen| unseen.writer).collect();
            writers.dedup();
            if let Some((last, _)) = self.last(txns, versions, key) {
                for &writer in writers.iter().filter(|&&writer| writer != last) {
                    edges.push(last, writer, Rel::WW);
                }
            }
            let from = self.whole.partition_point(|&(k, _)| k < key);
            let to = self.whole.partition_point(|&(k, _)| k <= key);
            let readers = self.whole[from..to].iter().map(|&(_, reader)| reader);
            nodes = join(readers, &writers, nodes, edges);
            if writers.len() > 1 {
                guess(txns, &mut writers, edges);
            }
        }
        nodes
    }
}

/// The writer of the element at 1-based position `length`, if it is known and this is the element's
/// first occurrence.
fn written_first(txns: &Txns<'_>, versions: &Versions, key: u32, length: u32) -> Option<u32> {
    let &value = versions.order(key).get((length as usize).checked_sub(1)?)?;
    txns.writer(value).filter(|_| versions.place(value) == length)
}

/// Adds guessed edges that order unobserved writers by completion time.
fn guess(txns: &Txns<'_>, writers: &mut [u32], edges: &mut Edges) {
    writers.sort_by_key(|&writer| txns.end(writer));
    for pair in writers.windows(2) {
        edges.push(pair[0], pair[1], Rel::GUESS);
    }
}
