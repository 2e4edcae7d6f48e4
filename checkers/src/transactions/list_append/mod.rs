//! The list-append checker.
//!
//! A read of a list reveals the order of all earlier appends, so nearly all dependencies can be
//! inferred directly (Kingsbury & Alvaro, "Elle", VLDB 2020). A transaction that reads `[1, 2]`
//! shows that the append of 1 preceded that of 2, which preceded the read, which preceded every
//! other append to the key. Most levels then hold exactly if the graph has no cycle of some kinds.

mod causal;
mod dependencies;
mod scan;
mod sessions;
mod version_nodes;
mod versions;
mod weak_levels;

use deposed_history::History;

use self::versions::Lists;
use super::dependencies::cycles::find_cycles;
use super::dependencies::events::{ConcurrentWriters, Events};
use super::dependencies::timing::OrderKind;
use super::levels::causal_past::CausalLevel;
use super::levels::decision::{Decider, ExactLevel, LazyFacts, is_refuted, required_order};
use super::levels::sessions::SessionGuarantee;
use super::order::Isolation;
use super::report::{Decision, OpenQuestion, Report, check_with_prefixes};
use super::verify::Workload;
use super::witness::certificate::FoundAnomalies;
use crate::Consistency;
use crate::graph::{Graph, Relation, Relations, Stop};
use crate::{Analysis, Budget, Checker};

/// Checks transactions of `["append", key, element]` and `["r", key, elements]` micro-operations.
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
        let level = self.consistency;
        check_with_prefixes(history, level, budget, |history, budget| {
            let mut report = Report::new(self.name(), level, Workload::Append);
            let lists = match Lists::decode(history, level.allows_dirty_reads(), budget) {
                Ok(lists) => lists,
                Err(stop) => return report.not_decoded(history, stop),
            };
            let mut found = FoundAnomalies::default();
            report.record(lists.decide(level, &mut found));
            found.add_commit_evidence(&lists.txns, |write| lists.observer(write));
            report.conclude(&lists.txns, found, budget)
        })
    }
}

impl<'h> Lists<'h> {
    /// Adds the history's anomalies to `found`, and says whether that decides `level`.
    fn decide(&self, level: Consistency, found: &mut FoundAnomalies<'h>) -> Result<Decision, Stop> {
        let Self { txns, budget, .. } = self;
        self.scan(found)?;
        let order = required_order(level);
        let graph = self.dependency_graph(order)?;
        let find_reason = |from, relation, to| self.reason(from, relation, to);
        found.add_cycles(find_cycles(&graph, order, &txns.spans)?, txns, &find_reason);
        if is_refuted(level, txns.history, found) {
            return Ok(Decision::Decided);
        }
        if level.allows_dirty_reads() && !self.divergent_reads.is_empty() {
            return Ok(Decision::Open(OpenQuestion::new(format!(
                "reads disagree about the order of appends: {level} allows that, because reads may \
                 see uncommitted data, but the committed order is then unknown"
            ))));
        }

        let guarantees = SessionGuarantee::promised_by(level);
        self.find_session_violations(&guarantees, found)?;
        let can_be_atomic = !found.rules_out(Consistency::named("read-atomic"));
        if found.rules_out(level)
            || SessionGuarantee::suffice_for(level)
                && can_be_atomic
                && self.satisfies_sessions(&graph, &guarantees)?
            || self.decide_weak_level(level, &graph, found)?
        {
            return Ok(Decision::Decided);
        }

        let decider = Decider {
            txns,
            facts: LazyFacts::new(Box::new(|| Ok(self.facts()?))),
            graph_proves: &|exact| self.graph_proves(&graph, order, exact),
            find_reason: &find_reason,
            budget,
        };
        // An internally inconsistent read need not correspond to any version.
        let reads_versions = !found.contains("internal") && !found.contains("future-read");
        let decision = match level.is("cursor-stability") && reads_versions {
            true => decider.decide_exact(ExactLevel::CURSOR, found),
            false => decider.decide(level, found)?,
        };
        if let (Decision::Open(_), Some(causal)) = (&decision, CausalLevel::implied_by(level))
            && let Some(proof) = self.causal_violation(causal)?
        {
            found.add(causal.anomaly(), || proof);
            return Ok(Decision::Decided);
        }
        Ok(decision)
    }

    /// Whether a graph with the edges of `order`, in which no cycle rules out a level, proves it.
    fn graph_proves(
        &self,
        graph: &Graph,
        order: OrderKind,
        level: ExactLevel,
    ) -> Result<bool, Stop> {
        match level.isolation {
            // Cursor stability allows some cycles, so cycle detection does not decide it.
            Some(Isolation::Cursor) => Ok(false),
            // The writers of a tail must not overlap, so the guess at their order must fit too
            // (PROOFS.md, S3 and S4).
            Some(Isolation::Snapshot) if self.has_unordered_writers() => {
                let relations = match level.order {
                    OrderKind::Data => Relations::DATA.with(Relation::Guess),
                    own if own == order => Relations::ALL,
                    _ => return Ok(false),
                };
                let events = Events::new(graph, relations, ConcurrentWriters::Forbidden)?;
                Ok(events.graph.is_acyclic(Relations::ALL)?)
            }
            _ => Ok(true),
        }
    }
}
