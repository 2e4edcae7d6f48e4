//! The list-append checker.
//!
//! A read of a list reveals the order of all earlier appends, so nearly all dependencies can be
//! inferred directly (Kingsbury & Alvaro, "Elle", VLDB 2020).

mod atomic_view;
mod causal;
mod edges;
mod reasons;
mod retries;
mod scan;
mod sessions;
mod versions;
mod weak_levels;

use std::cell::LazyCell;

use deposed_history::History;

use super::dependencies::cycles;
use super::dependencies::events::Events;
use super::dependencies::facts::{Facts, Read};
use super::dependencies::timing::{OrderKind, add_order};
use super::levels::Consistency;
use super::levels::decision::{CURSOR, Decider, ExactLevel, Reason, refute_serial_alias};
use super::levels::sessions::SessionGuarantee;
use super::order::Isolation;
use super::report::{OpenQuestion, Report, prefix_violation};
use super::txns::{Decoder, Txns};
use super::verify::Workload;
use super::witness::build::{add_commit_evidence, add_cycles, cycle_proof};
use super::witness::certificate::Findings;
use crate::graph::{Graph, Rel, Rels, Stop};
use crate::interner::NONE;
use crate::parallel::both;
use crate::prefix::{Checked, with_prefix};
use crate::{Analysis, Budget, Checker, Exhausted};
use edges::DataDependencies;
use retries::unless_retried;
use versions::{Longest, Versions};
use weak_levels::{ListAnalysis, WeakLevel};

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
        let property = format!("satisfy {}", self.consistency);
        with_prefix(
            history,
            property,
            prefix_violation(self.consistency),
            budget,
            |history, budget| {
                let mut checked = self.analyze(history, budget);
                if self.consistency.allows_dirty_reads() {
                    checked.analysis = unless_retried(checked.analysis, history, budget);
                }
                checked
            },
        )
    }
}

impl ListAppend {
    fn analyze(&self, history: &History, budget: &Budget) -> Checked {
        let mut report = Report::new(self.name(), self.consistency, Workload::Append);
        match self.read(history, budget) {
            Ok((txns, versions)) => {
                let mut found = Findings::default();

                if let Err(stop) = self.decide(&txns, &versions, budget, &mut found, &mut report) {
                    report.undecided(OpenQuestion::all(format!(
                        "{stop} before {} was decided",
                        self.consistency
                    )));
                }
                for certificate in found.shown.values_mut().flatten() {
                    let reader_of = |mop: &_| reasons::reader_of(&txns, &versions, mop);
                    add_commit_evidence(&txns, certificate, reader_of);
                }
                report.conclude(&txns, found, budget)
            }
            Err(stop) => report.unread(history, stop),
        }
    }

    fn read<'h>(
        &self,
        history: &'h History,
        budget: &Budget,
    ) -> Result<(Txns<'h>, Versions), Stop> {
        let mut longest = Longest::new(budget);
        let decoder = Decoder::of(history, "append", budget, |_, key, seen| {
            longest.record(key, history.view(seen))
        })?;
        let dirty_reads = self.consistency.allows_dirty_reads();

        Versions::of(decoder, &longest, dirty_reads, budget)
    }

    fn decide<'h>(
        &self,
        txns: &Txns<'h>,
        versions: &Versions,
        budget: &Budget,
        found: &mut Findings<'h>,
        report: &mut Report,
    ) -> Result<(), Stop> {
        let order = ExactLevel::order(self.consistency);
        let (dependencies, scanned) = both(
            budget.threads,
            || Dependencies::of(txns, versions, order, budget),
            || scan::scan(txns, versions, budget, found),
        );
        let dependencies = dependencies?;
        let Dependencies { data, graph } = &dependencies;
        let cycles = cycles::find(graph, txns.len() as u32, order, txns, budget)?;
        let reason = |from, rel, to| reasons::reason(txns, versions, data, (from, rel, to));
        add_cycles(txns, cycles, &reason, found);
        scanned?;
        if found.rules_out(self.consistency)
            || refute_serial_alias(self.consistency, txns.history, found)
        {
            return Ok(());
        }
        if self.consistency.allows_dirty_reads() && !versions.divergent_reads.is_empty() {
            report.undecided(OpenQuestion::all(format!(
                "reads disagree about the order of appends: {} allows that, because reads may see \
                 uncommitted data, but the committed order is then unknown",
                self.consistency
            )));
            return Ok(());
        }
        // A strictly serializable history satisfies every level, and that takes only linear time
        // to establish (PROOFS.md, S20).
        let respects_real_time = || -> Result<bool, Stop> {
            let graph = Dependencies::of(txns, versions, OrderKind::RealTime, budget)?.graph;
            Ok(graph.components(Rels::DATA.with(Rel::ORDER), budget)?.is_acyclic())
        };
        if found.counts.is_empty() && (order == OrderKind::RealTime || respects_real_time()?) {
            return Ok(());
        }
        let known = ListAnalysis { txns, versions, data, graph, budget };
        if self.decide_by_visibility(&known, found, &reason)? {
            return Ok(());
        }
        let graph_decides = |level: &ExactLevel| known.decides(level, order);
        let facts = || Ok(facts(txns, versions, data, budget)?);
        let facts = LazyCell::new(Box::new(facts) as _);
        let decider = Decider {
            txns,
            facts,
            graph_decides: &graph_decides,
            // The version order is known, so cycle detection has found any G-single.
            find_single: &|_, _| Ok(None),
            reason: &reason,
        };
        // An internally inconsistent read need not correspond to any version.
        let has_versions =
            !["internal", "future-read"].iter().any(|name| found.counts.contains_key(name));
        let open = if self.consistency.is(CURSOR.level) && has_versions {
            decider.decide(CURSOR, budget, found)?
        } else {
            decider.complete(self.consistency, budget, found)?
        };
        if let Some(open) = open {
            let causes = SessionGuarantee::pipelined(self.consistency);
            if !causes.map_or(Ok(false), |causes| known.find_causal_violation(causes, found))? {
                report.undecided(open);
            }
        }
        Ok(())
    }

    /// Tries to decide a level that is defined by visibility, and returns whether it succeeded.
    fn decide_by_visibility<'h>(
        &self,
        known: &ListAnalysis<'_, 'h>,
        found: &mut Findings<'h>,
        reason: &Reason<'_, 'h>,
    ) -> Result<bool, Stop> {
        let (txns, guessed) = (known.txns, known.data.has_guesses());
        let single = |found: &Findings<'h>| {
            found.shown.get("G-single-item").and_then(|shown| Some(shown.first()?.proof.clone()))
        };
        let is = |names: &[&str]| names.iter().any(|name| self.consistency.is(name));
        let atomic = |name: &&str| {
            Consistency::parse("read-atomic").is_ok_and(|level| !level.is_ruled_out_by(name))
        };
        let atomic = found.counts.keys().all(atomic);
        known.find_session_violations(&SessionGuarantee::promised_by(self.consistency), found)?;
        if found.rules_out(self.consistency) {
            return Ok(true);
        }
        if let Some(rules) = SessionGuarantee::rules(self.consistency)
            && (atomic)
            && known.satisfies_sessions(rules)?
        {
            return Ok(true);
        }
        match WeakLevel::of(self.consistency) {
            Some((WeakLevel::ParallelSnapshot, anomaly)) => match single(found) {
                Some(proof) => found.add(anomaly, || proof),
                None if known.is_parallel_snapshot(guessed)? => {}
                None => return Ok(false),
            },
            Some((weak, anomaly)) => match known.violation(weak)? {
                Some(steps) => {
                    found.add(anomaly, || cycle_proof(txns, OrderKind::Data, &steps, reason));
                }
                None if weak == WeakLevel::Updates && guessed => return Ok(false),
                None => {}
            },
            None if is(&["monotonic-atomic-view"]) => {
                if let Some(proof) = known.atomic_view_violation()? {
                    found.add("monotonic-atomic-view-cycle-exists", || proof);
                }
            }
            // This level lies between read atomic and parallel snapshot isolation.
            None if is(&["update-atomic"]) => {
                if let Some(steps) = known.violation(WeakLevel::ReadAtomic)? {
                    let proof = || cycle_proof(txns, OrderKind::Data, &steps, reason);
                    found.add("read-atomic-cycle-exists", proof);
                } else if single(found).is_some() || !known.is_parallel_snapshot(guessed)? {
                    return Ok(false);
                }
            }
            // The absence of G-single proves all of these levels (Lemma S9).
            None if is(&["PL-CS", "PL-2L", "PL-MSR", "PL-2+", "PL-FCV"])
                && (single(found).is_none()) =>
            {
                if !known.is_parallel_snapshot(guessed)? {
                    return Ok(false);
                }
            }
            None => return Ok(false),
        }
        Ok(true)
    }
}

/// The dependency graph and the indexes it was built from.
struct Dependencies {
    data: DataDependencies,
    /// The graph, whose first nodes are the transactions.
    graph: Graph,
}

impl Dependencies {
    fn of(
        txns: &Txns<'_>,
        versions: &Versions,
        order: OrderKind,
        budget: &Budget,
    ) -> Result<Self, Stop> {
        let data = DataDependencies::of(txns, versions, budget)?;
        let graph = Graph::build(budget, |edges| {
            let nodes = data.add_edges(txns, versions, edges);
            add_order(order, txns, nodes, edges)
        })?;
        Ok(Self { data, graph })
    }
}

impl ListAnalysis<'_, '_> {
    /// Whether the absence of cycles proves a level. It does for serial levels. Snapshot levels
    /// also forbid unobserved appends to one key from overlapping, so the guessed order must be
    /// acyclic too (PROOFS.md, S3 and S4).
    fn decides(&self, level: &ExactLevel, order: OrderKind) -> Result<bool, Stop> {
        // Cursor stability allows some cycles, so cycle detection does not decide it.
        if level.isolation == Some(Isolation::Cursor) {
            return Ok(false);
        }
        let trusted = !self.data.has_guesses();
        if level.isolation == Some(Isolation::Serial) || trusted {
            return Ok(true);
        }
        let data = Rels::DATA.with(Rel::GUESS);
        let rels = match level.order {
            OrderKind::Data => data,
            kind if kind == order => data.with(Rel::ORDER),
            _ => return Ok(false),
        };
        let events = Events::snapshot(self.graph, self.txns.len() as u32, rels, self.budget)?;
        Ok(events.graph.components(Rels::ALL, self.budget)?.is_acyclic())
    }
}

/// Builds facts in which observed appends form the chains and unobserved ones are unordered.
fn facts(
    txns: &Txns<'_>,
    versions: &Versions,
    data: &DataDependencies,
    budget: &Budget,
) -> Result<Facts, Exhausted> {
    let (mut facts, nodes) = Facts::of(txns, budget)?;
    let node = |value: &u32| Some(nodes[txns.writer(*value)? as usize]);
    for key in 0..txns.key_count() as u32 {
        let last = data.last(txns, versions, key).map(|(writer, _)| writer);
        let unseen = data.tail(key).iter().map(|tail| tail.writer);
        let unseen = unseen.filter(|&writer| Some(writer) != last);
        let unseen = unseen.map(|writer| nodes[writer as usize]);
        facts.add_key(versions.order(key).iter().filter_map(node), unseen)?;
    }
    facts.add_reads(txns.committed().flat_map(|txn| {
        let reader = nodes[txn as usize];
        let reads = txns.reads(txn).map(move |mop| {
            let seen = versions.seen(mop.key(), mop.data).iter().rev();
            let writer = seen.filter_map(node).next().unwrap_or(NONE);
            Read { key: mop.key(), writer, reader }
        });
        reads.filter(|read| read.writer != read.reader)
    }))?;
    Ok(facts)
}
