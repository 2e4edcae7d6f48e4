//! The read-write register checker.
//!
//! Unique values reveal which write each read observed, but not the order of writes. The checker
//! looks for cycles among the certain dependencies, and then searches for an order that explains
//! all reads.

mod case_split;
mod causal;
mod likely_order;
mod saturation;
mod sessions;
mod weak_levels;

use std::cell::LazyCell;

use deposed_history::{History, Word};

use self::case_split::SearchResult;
use self::saturation::Saturation;
use super::dependencies::cycles;
use super::dependencies::facts::{Facts, Read};
use super::levels::Consistency;
use super::levels::decision::{Decider, ExactLevel, refute_serial_alias};
use super::levels::sessions::SessionGuarantee;
use super::order::Isolation;
use super::report::{OpenQuestion, Report, prefix_violation};
use super::txns::{Decoder, Mop, Txns};
use super::verify::Workload;
use super::witness::build::{add_commit_evidence, add_cycles};
use super::witness::certificate::{EdgeReason, Findings, Proof};
use super::witness::lost_update::Updates;
use crate::budget::ReservedVec;
use crate::graph::{Rel, Stop};
use crate::interner::NONE;
use crate::prefix::{Checked, with_prefix};
use crate::{Analysis, Budget, Checker, Exhausted};
use weak_levels::{Decision, WeakLevel};

/// Checks transactions of `["w", key, value]` and `["r", key, value]` micro-operations. Keys start
/// as nil, and each value must be written to a key at most once.
#[derive(Debug, Clone, Copy, Default)]
pub struct RwRegister {
    /// The level that the history must satisfy.
    pub consistency: Consistency,
}

/// Encodes a read as the number of its value, or [`NONE`] for nil.
fn value_read(decoder: &mut Decoder<'_>, key: u32, seen: Word) -> u32 {
    if seen.is_nil() { NONE } else { decoder.value(key, seen) }
}

impl Checker for RwRegister {
    fn name(&self) -> &str {
        "rw-register"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let property = format!("satisfy {}", self.consistency);
        with_prefix(
            history,
            property,
            prefix_violation(self.consistency),
            budget,
            |history, budget| self.analyze(history, budget),
        )
    }
}

impl RwRegister {
    fn analyze(&self, history: &History, budget: &Budget) -> Checked {
        let mut report = Report::new(self.name(), self.consistency, Workload::Register);
        let (txns, readers) = match self.read(history, budget) {
            Ok(read) => read,
            Err(stop) => return report.unread(history, stop),
        };
        let mut found = Findings::default();

        if let Err(stop) = self.decide(&txns, budget, &mut found, &mut report) {
            report.undecided(OpenQuestion::all(format!(
                "{stop} before {} was decided",
                self.consistency
            )));
        }
        for certificate in found.shown.values_mut().flatten() {
            let reader_of = |mop: &Mop| Some(readers[mop.data as usize]).filter(|&txn| txn != NONE);
            add_commit_evidence(&txns, certificate, reader_of);
        }
        report.conclude(&txns, found, budget)
    }

    /// Decodes the transactions, and returns each value's last reader or [`NONE`]. An observed
    /// indeterminate transaction counts as committed unless the level allows dirty reads.
    fn read<'h>(
        &self,
        history: &'h History,
        budget: &Budget,
    ) -> Result<(Txns<'h>, ReservedVec<u32>), Stop> {
        let decoder = Decoder::of(history, "w", budget, |decoder, key, seen| {
            Ok(Some(value_read(decoder, key, seen)))
        })?;
        let mut readers = ReservedVec::filled(NONE, decoder.txns.value_count(), budget)?;
        for txn in budget.pace(0..decoder.txns.len() as u32) {
            let txn = txn?;
            let mops = decoder.txns.mops(txn).iter();
            for mop in mops.filter(|mop| !mop.is_write() && mop.data != NONE) {
                readers[mop.data as usize] = txn;
            }
        }
        let seen = (0..).zip(readers.iter()).filter(|&(_, &reader)| reader != NONE);
        let counts = !self.consistency.allows_dirty_reads();
        let txns = decoder.finish(seen.filter(|_| counts).map(|(value, _)| value), budget)?;
        Ok((txns, readers))
    }

    fn decide<'h>(
        &self,
        txns: &Txns<'h>,
        budget: &Budget,
        found: &mut Findings<'h>,
        report: &mut Report,
    ) -> Result<(), Stop> {
        Scan::new(txns, budget)?.scan(found)?;
        let order = ExactLevel::order(self.consistency);
        let facts = facts(txns, budget)?;
        let graph = facts.graph(order, budget)?;
        let mut cycles =
            cycles::find(&graph, facts.txns.len() as u32, order, &facts.spans[..], budget)?;
        drop(graph);
        for step in cycles.shown.iter_mut().flat_map(|cycle| &mut cycle.steps) {
            step.0 = facts.txns[step.0 as usize];
        }
        let reason = |from, rel, to| reason(txns, from, rel, to);
        add_cycles(txns, cycles, &reason, found);
        if found.rules_out(self.consistency) {
            return Ok(());
        }
        if refute_serial_alias(self.consistency, txns.history, found) {
            return Ok(());
        }
        let guarantees = SessionGuarantee::promised_by(self.consistency);
        sessions::find_session_violations(txns, &guarantees, budget, found)?;
        if found.rules_out(self.consistency) {
            return Ok(());
        }
        let known = facts.by_key().all(|(_, writers, _)| writers.unordered.len() < 2);
        // Cycle detection covers only serial and snapshot orders.
        let graph_decides = |level: &ExactLevel| {
            Ok(known
                && !matches!(
                    level.isolation,
                    Some(Isolation::Prefix | Isolation::Cursor | Isolation::Updates)
                ))
        };
        let facts = LazyCell::new(Box::new(|| Ok(facts)) as _);
        let find_single = |facts: &Facts, budget: &Budget| {
            let searched = Saturation { txns, facts, budget }.search()?;
            Ok(if let SearchResult::Refuted(proof) = searched { Some(proof) } else { None })
        };
        let decider = Decider {
            txns,
            facts,
            graph_decides: &graph_decides,
            find_single: &find_single,
            reason: &reason,
        };
        let open = match self.decide_by_visibility(&decider, budget, found)? {
            Decision::Decided => None,
            Decision::Open(open) => Some(open),
            Decision::Nothing => decider.complete(self.consistency, budget, found)?,
        };
        if let Some(open) = open {
            let causes = SessionGuarantee::pipelined(self.consistency);
            let find = |causes| causal::find_causal_violation(txns, causes, budget, found);
            if !causes.map_or(Ok(false), find)? {
                report.undecided(open);
            }
        }
        Ok(())
    }

    /// Tries to decide a level that is defined by visibility.
    fn decide_by_visibility<'h>(
        &self,
        decider: &Decider<'_, 'h>,
        budget: &Budget,
        found: &mut Findings<'h>,
    ) -> Result<Decision, Stop> {
        if let Some(weak) = WeakLevel::of(self.consistency) {
            return weak.decide(decider, budget, found);
        }
        let read_atomic = Consistency::parse("read-atomic").ok();
        let is_fine = |name: &&str| read_atomic.is_some_and(|level| !level.is_ruled_out_by(name));
        let is_atomic = found.counts.keys().all(is_fine);
        let Some(rules) = SessionGuarantee::rules(self.consistency).filter(|_| is_atomic) else {
            return Ok(Decision::Nothing);
        };
        let saturation = Saturation { txns: decider.txns, facts: decider.facts()?, budget };
        // Strong snapshot isolation implies every session guarantee.
        let satisfies_sessions =
            decider.is_strong_snapshot(budget) || saturation.satisfies_sessions(rules)?;
        Ok(if satisfies_sessions { Decision::Decided } else { Decision::Nothing })
    }
}

/// Builds facts in which each committed transaction's last write to a key is an unordered version.
fn facts(txns: &Txns<'_>, budget: &Budget) -> Result<Facts, Exhausted> {
    let (mut facts, nodes) = Facts::of(txns, budget)?;
    let mut versions = ReservedVec::new(budget);
    for txn in budget.pace(txns.committed()) {
        let txn = txn?;
        versions.extend(txns.versions(txn).map(|mop| (mop.key(), nodes[txn as usize])))?;
    }
    versions.sort_by(Ord::cmp)?;

    let mut rest = versions.as_slice();
    for key in budget.pace(0..txns.key_count() as u32) {
        let key = key?;
        let (of_key, after) = rest.split_at(rest.partition_point(|&(of, _)| of <= key));
        rest = after;
        facts.add_key([].into_iter(), of_key.iter().map(|&(_, writer)| writer))?;
    }
    drop(versions);
    let node = |value| Some(nodes[txns.writer(value)? as usize]);
    facts.add_reads(txns.committed().flat_map(|txn| {
        let reader = nodes[txn as usize];
        let reads = txns.reads(txn).filter_map(move |mop| {
            let writer = match mop.data {
                NONE => NONE,
                value => node(value)?,
            };
            Some(Read { key: mop.key(), writer, reader })
        });
        reads.filter(|read| read.writer != read.reader)
    }))?;
    Ok(facts)
}

/// Justifies a wr edge, or an rw edge from a read of nil.
fn reason<'h>(txns: &Txns<'h>, from: u32, rel: Rel, to: u32) -> Option<EdgeReason<'h>> {
    if rel == Rel::WR {
        return txns.reads(to).find_map(|mop| {
            (mop.data != NONE && txns.writer(mop.data) == Some(from)).then(|| {
                EdgeReason::ReadFrom {
                    key: txns.key_value(mop.key()),
                    value: txns.original_value(mop.data),
                }
            })
        });
    }
    let nil = |mop: &Mop| !mop.is_write() && mop.data == NONE;
    (0..).zip(txns.mops(from)).filter(|(_, mop)| nil(mop)).find_map(|(at, read)| {
        let wrote = |mop: &&Mop| {
            mop.is_write() && mop.key() == read.key() && txns.writer(mop.data) == Some(to)
        };
        let write = txns.mops(to).iter().find(wrote)?;
        Some(EdgeReason::Missed {
            key: txns.key_value(read.key()),
            mop: at,
            after: txns.original_value(write.data),
        })
    })
}

/// The current transaction's state for one key.
#[derive(Debug, Clone, Copy)]
struct OwnKey {
    txn: u32,
    /// The last value read or written.
    last: Option<u32>,
    first_read: Option<u32>,
    wrote: bool,
}

/// A scan for anomalies that are not cycles.
struct Scan<'a, 'h> {
    txns: &'a Txns<'h>,
    keys: ReservedVec<OwnKey>,
    updates: Updates,
    /// Whether the scan has passed a write of each value.
    written: ReservedVec<bool>,
    budget: &'a Budget,
}

impl<'a, 'h> Scan<'a, 'h> {
    fn new(txns: &'a Txns<'h>, budget: &'a Budget) -> Result<Self, Exhausted> {
        let key = OwnKey { txn: NONE, last: None, first_read: None, wrote: false };
        // The initial versions of keys come after the values.
        let updates = Updates::of(txns.value_count() + txns.key_count(), budget)?;
        let keys = ReservedVec::filled(key, txns.key_count(), budget)?;
        let written = ReservedVec::filled(false, txns.value_count(), budget)?;
        Ok(Self { txns, keys, updates, written, budget })
    }

    fn scan(mut self, found: &mut Findings<'h>) -> Result<(), Exhausted> {
        let txns = self.txns;
        for txn in self.budget.pace(txns.committed()) {
            let txn = txn?;
            let mut internal = false;
            for (at, mop) in (0..).zip(txns.mops(txn)) {
                let own = &mut self.keys[mop.key() as usize];
                if own.txn != txn {
                    *own = OwnKey { txn, last: None, first_read: None, wrote: false };
                }
                if mop.is_write() {
                    // A value written twice does not identify a version.
                    let is_known = |read: &u32| *read == NONE || !txns.is_ambiguous(*read);
                    if let (Some(read), false) = (own.first_read.filter(is_known), own.wrote) {
                        let initial = txns.value_count() + mop.key() as usize;
                        let version = if read == NONE { initial } else { read as usize };
                        self.updates.add(txns, version, (txn, mop.key()), found);
                    }
                    own.wrote = true;
                    self.written[mop.data as usize] = true;
                } else {
                    if own.last.is_some_and(|last| last != mop.data) && !internal {
                        internal = true;
                        found
                            .add("internal", || Proof::Internal { txn: txns.invoke(txn), mop: at });
                    }
                    if own.last.is_none() {
                        own.first_read = Some(mop.data);
                    }
                    if mop.data != NONE {
                        let written = self.written[mop.data as usize];
                        value(txns, (txn, at), *mop, written, found);
                    }
                }
                own.last = Some(mop.data);
            }
        }
        Ok(())
    }
}

/// Reports aborted, garbage, future and intermediate reads. `written` is whether the scan has
/// passed the value's write.
fn value<'h>(
    txns: &Txns<'h>,
    (txn, at): (u32, u32),
    read: Mop,
    written: bool,
    found: &mut Findings<'h>,
) {
    let value = read.data;
    let text = || (txns.key_value(read.key()), txns.original_value(value));
    let reader = txns.invoke(txn);
    let Some(writer) = txns.writer(value) else {
        if txns.written_by(value).is_some() {
            return;
        }
        match txns.failed(value) {
            Some(writer) => found.add("G1a", || {
                let (key, value) = text();
                Proof::Aborted { reader, writer, key, value }
            }),
            None => found.add("garbage-read", || {
                let (key, value) = text();
                Proof::Garbage { reader, key, value }
            }),
        }
        return;
    };
    if writer == txn && !written {
        found.add("future-read", || {
            let (key, value) = text();
            Proof::Future { txn: reader, mop: at, key, value }
        });
    }
    if writer != txn && txns.is_overwritten(value) {
        found.add("G1b", || {
            let (key, value) = text();
            let next = txns.overwriting_value(read.data);
            Proof::Intermediate { reader, writer: txns.invoke(writer), key, value, next }
        });
    }
}
