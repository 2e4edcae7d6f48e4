//! Transactions of writes to registers and reads of them, each value written to a key once.
//!
//! Who wrote what was read is known, and that the initial nil comes before every write; the order
//! of writes is not. Cycles are looked for in what is certain. What they leave open of a level is
//! decided by searching for an order that explains all reads.

mod sessions;
mod unseen;
mod weak;

use std::cell::LazyCell;

use deposed_history::{History, ValueRef, Word};

use super::cases::Searched;
use super::certificate::{Because, Found, Proof};
use super::completeness::{Decided, Subject, deny_serial};
use super::cycles;
use super::decode::Reads;
use super::facts::{Facts, Read};
use super::graph::{Rel, Stop};
use super::isolation::Isolation;
use super::level::Consistency;
use super::lost_update::Updates;
use super::planted::{Bug, planted};
use super::prove::{add_cycles, add_happened};
use super::report::{Open, Report, SHARE_OF_JUDGING, early};
use super::saturation::Saturation;
use super::sessions::Guarantee;
use super::txns::{Mop, Reading, Txns};
use super::verify::Workload;
use crate::interner::NONE;
use crate::prefix::{Checked, with_prefix};
use crate::reservation::ReservedVec;
use crate::{Analysis, Budget, Checker, Exhausted};
use weak::{Said, Weak};

/// Judges transactions whose micro-operations are `["w", key, value]` and `["r", key, value]`. Each
/// value is written to a key at most once; before, the key holds nil.
#[derive(Debug, Clone, Copy, Default)]
pub struct RwRegister {
    /// The level the history has to have.
    pub consistency: Consistency,
}

/// Any value can be read.
#[derive(Debug, Default)]
struct Values;

impl<'h> Reads<'h> for Values {
    const WRITE: &'static str = "w";

    #[inline]
    fn see(&mut self, _call: u32, _key: u32, _seen: ValueRef<'h>) -> bool {
        true
    }
}

/// What a read keeps: the number of the value it saw, or [`NONE`] for nil.
#[inline]
fn value_read(reading: &mut Reading<'_>, key: u32, seen: Word) -> u32 {
    if seen.is_nil() { NONE } else { reading.value(key, seen) }
}

impl Checker for RwRegister {
    fn name(&self) -> &str {
        "rw-register"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let fine = format!("keep to {}", self.consistency);
        with_prefix(history, fine, early(self.consistency), budget, |history, budget| {
            self.judge_whole(history, budget)
        })
    }
}

impl RwRegister {
    fn judge_whole(&self, history: &History, budget: &Budget) -> Checked {
        let mut report = Report::new(self.name(), self.consistency, Workload::Register);
        let (txns, readers) = match self.read(history, budget) {
            Ok(read) => read,
            Err(stop) => return report.unread(history, stop),
        };
        let mut found = Found::default();
        let share = budget.share(SHARE_OF_JUDGING);
        if let Err(stop) = self.judge(&txns, &share, &mut found, &mut report) {
            report.undecided(Open::all(format!("{stop} before {} was decided", self.consistency)));
        }
        for certificate in found.shown.values_mut().flatten() {
            let reader_of = |mop: &Mop| Some(readers[mop.what as usize]).filter(|&txn| txn != NONE);
            add_happened(&txns, certificate, reader_of);
        }
        report.conclude(&txns, found, budget)
    }
}

impl RwRegister {
    /// The transactions, and the last one that read each value ([`NONE`] if nobody did). Those that are open and
    /// of which a write was seen did happen, unless what was read may never have been committed.
    fn read<'h>(
        &self,
        history: &'h History,
        budget: &Budget,
    ) -> Result<(Txns<'h>, ReservedVec<u32>), Stop> {
        let (reading, _) = Reading::of::<Values>(history, budget, value_read)?;
        let mut readers = ReservedVec::filled(NONE, reading.txns.value_count(), budget)?;
        for txn in budget.pace(0..reading.txns.len() as u32) {
            let txn = txn?;
            let mops = reading.txns.mops(txn).iter();
            for mop in mops.filter(|mop| !mop.is_write() && mop.what != NONE) {
                readers[mop.what as usize] = txn;
            }
        }
        let seen = (0..).zip(readers.iter()).filter(|&(_, &reader)| reader != NONE);
        let counts = !self.consistency.allows_dirty_reads() || planted(Bug::DirtyReadsCount);
        let txns = reading.settle(seen.filter(|_| counts).map(|(value, _)| value), budget)?;
        Ok((txns, readers))
    }
}

impl RwRegister {
    fn judge<'h>(
        &self,
        txns: &Txns<'h>,
        budget: &Budget,
        found: &mut Found<'h>,
        report: &mut Report,
    ) -> Result<(), Stop> {
        Scan::new(txns, budget)?.scan(found)?;
        let order = Decided::order(self.consistency);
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
        if deny_serial(self.consistency, txns.history, found) {
            return Ok(());
        }
        let guarantees = Guarantee::promised_by(self.consistency);
        sessions::find_broken(txns, &guarantees, budget, found)?;
        if found.rules_out(self.consistency) {
            return Ok(());
        }
        let known = facts.by_key().all(|(_, writers, _)| writers.loose.len() < 2);
        // Cycles that rule out snapshots and serial orders were looked for, and no others.
        let graph_decides = |level: &Decided| {
            Ok(known
                && !matches!(
                    level.isolation,
                    Some(Isolation::Prefix | Isolation::Cursor | Isolation::Updates)
                ))
        };
        let facts = LazyCell::new(Box::new(|| Ok(facts)) as _);
        let find_single = |facts: &Facts, budget: &Budget| {
            let searched = Saturation { txns, facts, budget }.search()?;
            Ok(if let Searched::Never(proof) = searched { Some(proof) } else { None })
        };
        let subject = Subject {
            txns,
            facts,
            graph_decides: &graph_decides,
            find_single: &find_single,
            reason: &reason,
        };
        let open = match self.see(&subject, budget, found)? {
            Said::Decided => None,
            Said::Open(open) => Some(open),
            Said::Nothing => subject.complete(self.consistency, budget, found)?,
        };
        if let Some(open) = open {
            let causes = Guarantee::pipelined(self.consistency);
            let find = |causes| unseen::find_unseen(txns, causes, budget, found);
            if !causes.map_or(Ok(false), find)? {
                report.undecided(open);
            }
        }
        Ok(())
    }
}

impl RwRegister {
    /// Decides a level by what transactions see, if it can.
    fn see<'h>(
        &self,
        subject: &Subject<'_, 'h>,
        budget: &Budget,
        found: &mut Found<'h>,
    ) -> Result<Said, Stop> {
        if let Some(weak) = Weak::of(self.consistency) {
            return weak.decide(subject, budget, found);
        }
        let read_atomic = Consistency::parse("read-atomic").ok();
        let is_fine = |name: &&str| read_atomic.is_some_and(|level| !level.is_ruled_out_by(name));
        let is_atomic = found.counts.keys().all(is_fine) || planted(Bug::BrokenReadsTrusted);
        let Some(rules) = Guarantee::rules(self.consistency).filter(|_| is_atomic) else {
            return Ok(Said::Nothing);
        };
        let saturation = Saturation { txns: subject.txns, facts: subject.facts()?, budget };
        // Snapshots that keep to real time give sessions all that they can be guaranteed.
        let keeps = subject.is_snapshot_in_time(budget) || saturation.keeps(rules)?;
        Ok(if keeps { Said::Decided } else { Said::Nothing })
    }
}

/// Every committed transaction's last write to a key is a loose version.
fn facts(txns: &Txns<'_>, budget: &Budget) -> Result<Facts, Exhausted> {
    let (mut facts, nodes) = Facts::of(txns, budget)?;
    let count = budget.pace(txns.committed()).map(|txn| Ok(txns.versions(txn?).count()));
    let count = count.sum::<Result<_, _>>()?;
    let mut versions = ReservedVec::with_capacity(count, budget)?;
    for txn in budget.pace(txns.committed()) {
        let txn = txn?;
        versions.extend(txns.versions(txn).map(|mop| (mop.key(), nodes[txn as usize])))?;
    }
    versions.sort_by(Ord::cmp)?;
    facts.expect(txns.key_count(), count)?;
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
            let writer = match mop.what {
                NONE => NONE,
                value => node(value)?,
            };
            Some(Read { key: mop.key(), writer, reader })
        });
        reads.filter(|read| read.writer != read.reader)
    }))?;
    Ok(facts)
}

/// Why one transaction precedes another.
fn reason<'h>(txns: &Txns<'h>, from: u32, rel: Rel, to: u32) -> Option<Because<'h>> {
    if rel == Rel::WR {
        return txns.reads(to).find_map(|mop| {
            (mop.what != NONE && txns.writer(mop.what) == Some(from)).then(|| Because::Saw {
                key: txns.key_text(mop.key()),
                value: txns.value_text(mop.what),
            })
        });
    }
    let nil = |mop: &Mop| !mop.is_write() && mop.what == NONE;
    (0..).zip(txns.mops(from)).filter(|(_, mop)| nil(mop)).find_map(|(at, read)| {
        let wrote = |mop: &&Mop| {
            mop.is_write() && mop.key() == read.key() && txns.writer(mop.what) == Some(to)
        };
        let write = txns.mops(to).iter().find(wrote)?;
        Some(Because::Missed {
            key: txns.key_text(read.key()),
            mop: at,
            after: txns.value_text(write.what),
        })
    })
}

/// What the transaction at hand did to a key.
#[derive(Debug, Clone, Copy)]
struct OwnKey {
    txn: u32,
    /// What it last read or wrote.
    last: Option<u32>,
    first_read: Option<u32>,
    wrote: bool,
}

/// Looks for anomalies within single transactions, and pairs.
struct Scan<'a, 'h> {
    txns: &'a Txns<'h>,
    keys: ReservedVec<OwnKey>,
    updates: Updates,
    /// By value: whether a write of it was come by.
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

    fn scan(mut self, found: &mut Found<'h>) -> Result<(), Exhausted> {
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
                    // Of a value that was written twice it is not known which version was read.
                    let is_known = |read: &u32| {
                        *read == NONE || !txns.is_ambiguous(*read) || planted(Bug::AmbiguityIgnored)
                    };
                    if let (Some(read), false) = (own.first_read.filter(is_known), own.wrote) {
                        let initial = txns.value_count() + mop.key() as usize;
                        let version = if read == NONE { initial } else { read as usize };
                        self.updates.add(txns, version, (txn, mop.key()), found);
                    }
                    own.wrote = true;
                    self.written[mop.what as usize] = true;
                } else {
                    if own.last.is_some_and(|last| last != mop.what)
                        && !internal
                        && !planted(Bug::InternalIgnored)
                    {
                        internal = true;
                        found
                            .add("internal", || Proof::Internal { txn: txns.invoke(txn), mop: at });
                    }
                    if own.last.is_none() {
                        own.first_read = Some(mop.what);
                    }
                    if mop.what != NONE {
                        let written = self.written[mop.what as usize];
                        value(txns, (txn, at), *mop, written, found);
                    }
                }
                own.last = Some(mop.what);
            }
        }
        Ok(())
    }
}

/// What is wrong with a read of a value. `written`: whether its transaction, if it is the writer, wrote
/// it before.
fn value<'h>(
    txns: &Txns<'h>,
    (txn, at): (u32, u32),
    read: Mop,
    written: bool,
    found: &mut Found<'h>,
) {
    let value = read.what;
    let text = || (txns.key_text(read.key()), txns.value_text(value));
    let reader = txns.invoke(txn);
    let Some(writer) = txns.writer(value) else {
        if txns.written_by(value).is_some() {
            return;
        }
        match txns.failed(value) {
            Some(_) if planted(Bug::AbortedIgnored) => {}
            Some(writer) => found.add("G1a", || {
                let (key, value) = text();
                Proof::Aborted { reader, writer, key, value }
            }),
            None if planted(Bug::GarbageIgnored) => {}
            None => found.add("garbage-read", || {
                let (key, value) = text();
                Proof::Garbage { reader, key, value }
            }),
        }
        return;
    };
    if writer == txn && !written && !planted(Bug::FutureIgnored) {
        found.add("future-read", || {
            let (key, value) = text();
            Proof::Future { txn: reader, mop: at, key, value }
        });
    }
    if writer != txn && txns.is_overwritten(value) && !planted(Bug::IntermediateIgnored) {
        found.add("G1b", || {
            let (key, value) = text();
            let next = txns.next_text(read.what);
            Proof::Intermediate { reader, writer: txns.invoke(writer), key, value, next }
        });
    }
}
