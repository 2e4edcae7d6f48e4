//! The read-write register checker.
//!
//! Unique values reveal which write each read observed, but not the order of writes. A read of 2
//! shows that the write of 2 preceded it, but not whether the write of 1 came before both or after
//! both. Only a read of nil is known to precede every write. The checker looks for cycles among
//! these certain dependencies, and then searches for an order that explains all reads.

mod scan;

use deposed_history::{History, Position};
use index_vec::{IndexVec, index_vec};

use super::decision::{Decider, RequiredOrder};
use super::dependencies::cycles::find_cycles;
use super::dependencies::facts::{ExternalRead, Facts};
use super::dependencies::timing::OrderKind;
use super::order;
use super::report::{Report, check_with_prefixes};
use super::txns::{Decoder, Read, TxnId, Txns, ValueId};
use super::verify::Workload;
use super::visibility::Visibility;
use super::witness::certificate::{EdgeReason, FoundAnomalies};
use crate::graph::Relation;
use crate::{Analysis, Budget, Checker, Consistency, Exhausted, Undecided, Waived};

/// Checks transactions of `["w", key, value]` and `["r", key, value]` micro-operations. Keys start
/// as nil, and each value must be written to a key at most once.
#[derive(Debug, Clone, Copy, Default)]
pub struct RwRegister {
    /// The level that the history must satisfy.
    pub consistency: Consistency,
}

impl Checker for RwRegister {
    fn name(&self) -> &str {
        "rw-register"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let level = self.consistency;
        check_with_prefixes(history, level, |history| {
            let mut report = Report::new(history, self.name(), level, Workload::Register);
            let registers = Registers::decode(history, level.allows_dirty_reads());
            let mut found = FoundAnomalies::default();
            report.record(registers.decide(level, &mut found, budget));
            found.add_commit_evidence(&registers.txns, |write| registers.last_readers[write.value]);
            report.conclude(&registers.txns, found, budget)
        })
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        Self { consistency: self.consistency.under(waived) }.check(history, budget).waive(waived)
    }
}

/// Proposes a strictly serial order of the committed transactions, as their invocations. It ignores anomalies
/// within a transaction, so the caller must verify it.
pub(crate) fn serial_order(history: &History, budget: &Budget) -> Option<Vec<Position>> {
    let registers = Registers::decode(history, false);
    let txns = &registers.txns;
    let mut order = order::in_real_time(&registers.facts(), budget)?;
    order.retain(|&txn| txns.is_committed(txn));
    Some(order.into_iter().map(|txn| txns.invocation(txn)).collect())
}

/// The result of a read of a register, where `None` is the initial nil.
type RegisterRead = Option<ValueId>;

/// A history of register transactions.
struct Registers<'h> {
    txns: Txns<'h, RegisterRead>,
    /// The last transaction that read each value.
    last_readers: IndexVec<ValueId, Option<TxnId>>,
}

impl<'h> Registers<'h> {
    /// Decodes a history. An indeterminate transaction counts as committed if one of its writes
    /// was observed, unless `dirty_reads` are allowed.
    fn decode(history: &'h History, dirty_reads: bool) -> Self {
        let decoder = Decoder::new(history, "w", |decoder, key, result| {
            Some(if result.is_nil() { None } else { Some(decoder.value_id(key, result)) })
        });
        let txns = &decoder.txns;
        let mut last_readers: IndexVec<ValueId, _> = index_vec![None; txns.value_count()];
        for txn in txns.acknowledged() {
            for value in txns.reads(txn).filter_map(|read| read.result) {
                last_readers[value] = Some(txn);
            }
        }
        let observed =
            last_readers.indices().filter(|&v| last_readers[v].is_some() && !dirty_reads);
        let txns = decoder.finish(observed);
        Self { txns, last_readers }
    }

    /// Adds the history's anomalies to `found`, and returns the reason if `level` stays undecided.
    fn decide(
        &self,
        level: Consistency,
        found: &mut FoundAnomalies<'h>,
        budget: &Budget,
    ) -> Result<Option<Undecided>, Exhausted> {
        let txns = &self.txns;
        self.scan(found);
        let order = OrderKind::of(level);
        let facts = self.facts();
        let graph = facts.graph(order);
        let cycles = find_cycles(&graph, order, &txns.spans, budget)?;
        let find_reason = |from, relation, to| self.reason(from, relation, to);
        found.add_cycles(cycles, txns, &find_reason);
        let shown = &|read: Read<RegisterRead>| Vec::from_iter(read.result);
        let lacks = &|read: Read<RegisterRead>, _| read.result.is_none();
        let visibility = Visibility { txns, shown, lacks, find_reason: &find_reason };
        visibility.check(level, found, budget)?;
        visibility.check_sessions(level, &graph, found, budget)?;
        drop(graph);
        let decider = Decider { txns, facts: &facts, find_reason: &find_reason, budget };
        Ok(match RequiredOrder::of(level) {
            Some(required) if !found.rules_out(level) => decider.decide(required, found),
            _ => None,
        })
    }

    /// A transaction's reads of the initial version or of another transaction that is known.
    fn external_reads(&self, reader: TxnId) -> impl DoubleEndedIterator<Item = ExternalRead> {
        self.txns.reads(reader).filter_map(move |Read { key, result }| {
            let writer = match result {
                Some(value) => Some(self.txns.writer(value).filter(|&writer| writer != reader)?),
                None => None,
            };
            Some(ExternalRead { key, writer, reader })
        })
    }

    /// The facts, in which all versions are unordered.
    fn facts(&self) -> Facts {
        let mut facts = Facts::new(self.txns.spans.clone());
        let mut versions = Vec::new();
        for txn in self.txns.committed() {
            versions.extend(self.txns.final_writes(txn).map(|write| (write.key, txn)));
        }
        versions.sort_unstable();
        let mut versions = versions.iter().peekable();
        for key in self.txns.keys() {
            let on_key = std::iter::from_fn(|| versions.next_if(|version| version.0 == key));
            facts.add_key([], on_key.map(|&(_, writer)| writer));
        }
        facts.add_reads(self.txns.acknowledged().flat_map(|txn| self.external_reads(txn)));
        facts
    }

    /// The reads and writes behind a wr edge, or an rw edge from a read of nil.
    fn reason(&self, from: TxnId, relation: Relation, to: TxnId) -> Option<EdgeReason<'h>> {
        let txns = &self.txns;
        if relation == Relation::Wr {
            let mut values = txns.reads(to).filter_map(|read| read.result);
            return values.find(|&v| txns.writer(v) == Some(from)).map(|v| txns.because_read(v));
        }
        let mut nil_reads = txns.indexed_reads(from).filter(|(_, read)| read.result.is_none());
        nil_reads.find_map(|(index, read)| {
            let missed = txns.unique_writes(to).find(|write| write.key == read.key)?;
            Some(txns.because_missed(index, missed.value))
        })
    }
}
