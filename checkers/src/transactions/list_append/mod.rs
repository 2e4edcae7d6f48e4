//! The list-append checker.
//!
//! A read of a list reveals the order of all earlier appends, so nearly all dependencies can be
//! inferred directly (Kingsbury & Alvaro, "Elle", VLDB 2020). A transaction that reads `[1, 2]`
//! shows that the append of 1 preceded that of 2, which preceded the read, which preceded every
//! other append to the key. A level then holds exactly if the graph has no cycle of some kinds.

mod dependencies;
mod scan;
mod versions;

use deposed_history::History;

use self::versions::Lists;
use super::decision::{Decider, RequiredOrder};
use super::dependencies::cycles::find_cycles;
use super::dependencies::events::Events;
use super::dependencies::timing::OrderKind;
use super::order::Isolation;
use super::predicates::{self, AbsentRows};
use super::removals::{Reads, Removals, TOMBSTONE};
use super::report::{Report, check_with_prefixes};
use super::verify::Workload;
use super::visibility::Visibility;
use super::witness::certificate::FoundAnomalies;
use crate::graph::{Graph, Relations};
use crate::prefix::Checked;
use crate::{Analysis, Budget, Checker, Consistency, Exhausted, Undecided, Verdict, Waived};

/// Checks transactions of `["append", key, element]` and `["r", key, elements]` micro-operations,
/// of [predicate reads](crate::READ_RANGE) and of [removals](crate::REMOVE_ROW).
/// Each element must be appended to a key at most once.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListAppend {
    /// The level that the history must satisfy.
    pub consistency: Consistency,
}

impl Checker for ListAppend {
    fn name(&self) -> &str {
        "list-append"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        check_with_prefixes(history, self.consistency, |history| {
            let removals = Removals::of(history);
            if removals.is_none() && !predicates::are_read(history) {
                return self.check_key_reads(history, history, AbsentRows::Ignored, budget);
            }
            if let Some(key) = removals.as_ref().and_then(Removals::ambiguous_row) {
                return self.undecided(history, format!(
                    "row {key} is removed, so it must be inserted once, along with a row that stays, and be read only in ranges that begin with that row"
                ));
            }
            let check = |absent_rows| match &removals {
                Some(removals) => self.check_removals(removals, absent_rows, budget),
                None => self.check_ranges(history, absent_rows, budget),
            };
            let of_items = check(AbsentRows::Ignored);
            let is_settled = of_items.analysis.verdict == Verdict::Invalid
                || !self.consistency.covers_predicates();
            if is_settled { of_items } else { check(AbsentRows::Read) }
        })
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        Self { consistency: self.consistency.under(waived) }.check(history, budget).waive(waived)
    }
}

impl ListAppend {
    fn check_removals(
        &self,
        removals: &Removals<'_>,
        absent_rows: AbsentRows,
        budget: &Budget,
    ) -> Checked {
        let reads = if absent_rows == AbsentRows::Read { Reads::SeeAll } else { Reads::SeeOwn };
        let mut checked = self.check_ranges(&removals.as_appends(reads), absent_rows, budget);
        // A read that may see a part of a transaction can have the anchor and lack a row that is still there.
        let is_guess = reads == Reads::SeeAll && !self.consistency.implies(Consistency::ReadAtomic);
        if is_guess && checked.analysis.verdict == Verdict::Invalid {
            let certain = &removals.as_appends(Reads::Dropped);
            checked = self.check_ranges(certain, absent_rows, budget);
            if checked.analysis.verdict == Verdict::Valid {
                let reason = "the level is broken, unless some reads lack a removed row because it had yet to arrive";
                return self.undecided(certain, reason.into());
            }
        }
        for anomaly in &mut checked.analysis.anomalies {
            anomaly.sentences.push(format!(
                "Any `remove` is shown as a read and an append of \"{TOMBSTONE}\". A row with that element was not returned."
            ));
        }
        checked
    }

    fn check_ranges(&self, history: &History, absent_rows: AbsentRows, budget: &Budget) -> Checked {
        let rewritten = predicates::as_key_reads(history, absent_rows);
        self.check_key_reads(history, &rewritten, absent_rows, budget)
    }

    fn undecided(&self, history: &History, reason: String) -> Checked {
        let why = Undecided::whole(history, &reason);
        Checked { analysis: Analysis::unknown(self.name(), &reason, why), unknown: None }
    }

    /// Searches `rewritten`, which has no predicate reads, and verifies what it finds against `recorded`.
    fn check_key_reads(
        &self,
        recorded: &History,
        rewritten: &History,
        absent_rows: AbsentRows,
        budget: &Budget,
    ) -> Checked {
        let level = self.consistency;
        let mut report = Report::new(recorded, self.name(), level, Workload::Append);
        report.absent_rows = absent_rows;
        let lists = Lists::decode(rewritten, level.allows_dirty_reads());
        let mut found = FoundAnomalies::default();
        predicates::find_stray_rows(recorded, &mut found);
        report.record(lists.decide(level, &mut found, budget));
        found.add_commit_evidence(&lists.txns, |write| lists.observer(write));
        if absent_rows == AbsentRows::Read {
            found = found.generalized();
        }
        report.conclude(&lists.txns, found, budget)
    }
}

impl<'h> Lists<'h> {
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
        let graph = self.dependency_graph(order);
        let find_reason = |from, relation, to| self.reason(from, relation, to);
        found.add_cycles(find_cycles(&graph, order, &txns.spans, budget)?, txns, &find_reason);
        let shown = &|read| self.elements_read(read).to_vec();
        let lacks = &|read, value| !self.contains(read, value);
        let visibility = Visibility { txns, shown, lacks, find_reason: &find_reason };
        visibility.check(level, found, budget)?;
        visibility.check_sessions(level, &graph, found, budget)?;
        if found.rules_out(level) {
            return Ok(None);
        }
        if level.allows_dirty_reads() && !self.divergent_reads.is_empty() {
            return Ok(Some(Undecided::whole(
                txns.history,
                format!(
                    "reads disagree about the order of appends: {level} allows that, because reads may \
                 see uncommitted data, but the committed order is then unknown"
                ),
            )));
        }
        match RequiredOrder::of(level) {
            Some(required) if !self.graph_proves(&graph, required.isolation) => {
                let decider =
                    Decider { txns, facts: &self.facts(), find_reason: &find_reason, budget };
                Ok(decider.decide(required, found))
            }
            _ => Ok(None),
        }
    }

    /// Whether a graph in which no cycle rules out a level proves that the level's order exists.
    fn graph_proves(&self, graph: &Graph, isolation: Isolation) -> bool {
        match isolation {
            // The writers of a tail must not overlap, so the guess at their order must fit too
            // (PROOFS.md, S3 and S4).
            Isolation::Snapshot if self.has_unordered_writers() => {
                Events::new(graph, Relations::ALL).graph.is_acyclic()
            }
            Isolation::Serial | Isolation::Snapshot => true,
            // This level allows most cycles with an rw edge, but not all.
            Isolation::Cursor => graph.is_acyclic(),
        }
    }
}
