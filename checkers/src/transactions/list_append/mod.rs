//! Transactions of appends to lists and reads of them.
//!
//! What is read shows the order of everything appended before it, so the version orders are known,
//! and with them nearly all dependencies.

mod edges;
mod reasons;
mod retried;
mod scan;
mod serial;
mod sessions;
mod unseen;
mod vanished;
mod versions;
mod weak;

use std::cell::LazyCell;

use deposed_history::History;

use super::certificate::Found;
use super::completeness::{CURSOR, Decided, Reason, Subject, deny_serial};
use super::cycles;
use super::decode::Reads;
use super::events::Layers;
use super::facts::{Facts, Read};
use super::graph::{Graph, Rel, Rels, Stop};
use super::isolation::Isolation;
use super::level::{Consistency, OrderKind};
use super::order::add_order;
use super::planted::{Bug, may_run, planted};
use super::prove::{add_cycles, add_happened, cycle_proof};
use super::report::{Open, Report, SHARE_OF_JUDGING, early};
use super::sessions::Guarantee;
use super::txns::{Reading, Txns};
use super::verify::Workload;
use crate::interner::NONE;
use crate::parallel::both;
use crate::prefix::{Checked, with_prefix};
use crate::{Analysis, Budget, Checker, Exhausted};
use edges::Data;
use retried::unless_retried;
use versions::{Longest, Versions};
use weak::{Known, Weak};

/// Judges transactions whose micro-operations are `["append", key, element]` and
/// `["r", key, elements]`. Each element is appended to a key at most once.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListAppend {
    /// The level the history has to have.
    pub consistency: Consistency,
}

impl Checker for ListAppend {
    fn name(&self) -> &str {
        "list-append"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let fine = format!("keep to {}", self.consistency);
        with_prefix(history, fine, early(self.consistency), budget, |history, budget| {
            let mut judged = self.judge_whole(history, budget);
            if self.consistency.allows_dirty_reads() {
                judged.analysis = unless_retried(judged.analysis, history, budget);
            }
            judged
        })
    }
}

impl ListAppend {
    fn judge_whole(&self, history: &History, budget: &Budget) -> Checked {
        let mut report = Report::new(self.name(), self.consistency, Workload::Append);
        match self.read(history, budget) {
            Ok((txns, versions)) => {
                let mut found = Found::default();
                let share = budget.share(SHARE_OF_JUDGING);
                if let Err(stop) = self.judge(&txns, &versions, &share, &mut found, &mut report) {
                    report.undecided(Open::all(format!(
                        "{stop} before {} was decided",
                        self.consistency
                    )));
                }
                for certificate in found.shown.values_mut().flatten() {
                    let reader_of = |mop: &_| reasons::reader_of(&txns, &versions, mop);
                    add_happened(&txns, certificate, reader_of);
                }
                report.conclude(&txns, found, budget)
            }
            Err(stop) => report.unread(history, stop),
        }
    }
}

impl ListAppend {
    fn read<'h>(
        &self,
        history: &'h History,
        budget: &Budget,
    ) -> Result<(Txns<'h>, Versions), Stop> {
        let keep = |reading: &mut Reading<'h>, _, seen| versions::length(&reading.txns, seen);
        let (reading, parts) = Reading::of::<Longest<'h>>(history, budget, keep)?;
        let dirty_reads = self.consistency.allows_dirty_reads();
        let longest = Longest::of(parts);
        let _longest = budget.hold(longest.bytes() as u64)?;
        Versions::of(reading, &longest, dirty_reads, budget)
    }

    fn judge<'h>(
        &self,
        txns: &Txns<'h>,
        versions: &Versions,
        budget: &Budget,
        found: &mut Found<'h>,
        report: &mut Report,
    ) -> Result<(), Stop> {
        if may_run() && serial::is_serial(txns, versions, budget)? {
            return Ok(());
        }
        let order = Decided::order(self.consistency);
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
        if found.rules_out(self.consistency) || deny_serial(self.consistency, txns.history, found) {
            return Ok(());
        }
        if self.consistency.allows_dirty_reads()
            && !versions.strays.is_empty()
            && !planted(Bug::DisagreementIgnored)
        {
            report.undecided(Open::all(format!(
                "reads disagree about the order of appends: that does not rule {} out, which allows \
                 reads of what was not committed, but leaves open what was committed in which order",
                self.consistency
            )));
            return Ok(());
        }
        let known = Known { txns, versions, data, graph, budget };
        if self.see(&known, found, &reason)? {
            return Ok(());
        }
        let graph_decides = |level: &Decided| known.decides(level, order);
        let facts = || Ok(facts(txns, versions, data, budget)?);
        let facts = LazyCell::new(Box::new(facts) as _);
        let subject = Subject {
            txns,
            facts,
            graph_decides: &graph_decides,
            // Reads of lists show the order of versions, so a cycle would have shown it.
            find_single: &|_, _| Ok(None),
            reason: &reason,
        };
        // What a transaction reads that contradicts itself need not be a version.
        let has_versions =
            !["internal", "future-read"].iter().any(|name| found.counts.contains_key(name));
        let open = if self.consistency.is(CURSOR.level) && has_versions {
            subject.decide(CURSOR, budget, found)?
        } else {
            subject.complete(self.consistency, budget, found)?
        };
        if let Some(open) = open {
            let causes = Guarantee::pipelined(self.consistency);
            if !causes.map_or(Ok(false), |causes| known.find_unseen(causes, found))? {
                report.undecided(open);
            }
        }
        Ok(())
    }
}

impl ListAppend {
    /// Decides a level by what transactions see; returns whether it can: else stronger levels have to be
    /// looked at.
    fn see<'h>(
        &self,
        known: &Known<'_, 'h>,
        found: &mut Found<'h>,
        reason: &Reason<'_, 'h>,
    ) -> Result<bool, Stop> {
        let (txns, guessed) = (known.txns, known.data.has_guesses());
        let single = |found: &Found<'h>| {
            found.shown.get("G-single-item").and_then(|shown| Some(shown.first()?.proof.clone()))
        };
        let is = |names: &[&str]| names.iter().any(|name| self.consistency.is(name));
        let atomic = |name: &&str| {
            Consistency::parse("read-atomic").is_ok_and(|level| !level.is_ruled_out_by(name))
        };
        let atomic = found.counts.keys().all(atomic);
        known.find_broken(&Guarantee::promised_by(self.consistency), found)?;
        if found.rules_out(self.consistency) {
            return Ok(true);
        }
        if let Some(rules) = Guarantee::rules(self.consistency)
            && (atomic || planted(Bug::BrokenReadsTrusted))
            && known.keeps(rules)?
        {
            return Ok(true);
        }
        match Weak::of(self.consistency) {
            Some((Weak::ParallelSnapshot, anomaly)) => match single(found) {
                Some(proof) => found.add(anomaly, || proof),
                None if known.is_parallel_snapshot(guessed)? => {}
                None => return Ok(false),
            },
            Some((weak, anomaly)) => match known.violation(weak)? {
                Some(steps) => {
                    found.add(anomaly, || cycle_proof(txns, OrderKind::Data, &steps, reason));
                }
                None if weak == Weak::Updates && guessed => return Ok(false),
                None => {}
            },
            None if is(&["monotonic-atomic-view"]) => {
                if let Some(proof) = known.vanished()? {
                    found.add("monotonic-atomic-view-cycle-exists", || proof);
                }
            }
            // Between read atomic and parallel snapshots.
            None if is(&["update-atomic"]) => {
                if let Some(steps) = known.violation(Weak::ReadAtomic)? {
                    let proof = || cycle_proof(txns, OrderKind::Data, &steps, reason);
                    found.add("read-atomic-cycle-exists", proof);
                } else if single(found).is_some() || !known.is_parallel_snapshot(guessed)? {
                    return Ok(false);
                }
            }
            // A view is consistent if there is no G-single. Then it stays so, whenever transactions
            // started, and what is asked less of views holds too.
            None if is(&["PL-CS", "PL-2L", "PL-MSR", "PL-2+", "PL-FCV"])
                && (single(found).is_none() || planted(Bug::ViewsTrusted)) =>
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

/// All dependencies.
struct Dependencies {
    data: Data,
    /// Nodes below the number of transactions are those.
    graph: Graph,
}

impl Dependencies {
    fn of(
        txns: &Txns<'_>,
        versions: &Versions,
        order: OrderKind,
        budget: &Budget,
    ) -> Result<Self, Stop> {
        let data = Data::of(txns, versions, budget)?;
        let graph = Graph::of(txns.len(), budget, |edges| {
            let nodes = data.add_edges(txns, versions, edges);
            add_order(order, txns, nodes, edges)
        })?;
        Ok(Self { data, graph })
    }
}

impl Known<'_, '_> {
    /// Whether that no cycle was found proves that a level has its order. Of a serial one it does. In
    /// one of snapshots, two appends to a key that nobody saw must not overlap either, and the graph
    /// does not know which comes first: then it proves it only if the likely order is one (Lemma S3,
    /// and S4).
    fn decides(&self, level: &Decided, order: OrderKind) -> Result<bool, Stop> {
        // It allows some cycles, so that those which were found say nothing.
        if level.isolation == Some(Isolation::Cursor) {
            return Ok(false);
        }
        let trusted = !self.data.has_guesses() || planted(Bug::GuessTrusted);
        if level.isolation == Some(Isolation::Serial) || trusted {
            return Ok(true);
        }
        let data = Rels::DATA.with(Rel::GUESS);
        let rels = match level.order {
            OrderKind::Data => data,
            kind if kind == order => data.with(Rel::ORDER),
            _ => return Ok(false),
        };
        let layers = Layers::snapshot(self.graph, self.txns.len() as u32, rels);
        Ok(self.graph.components_of_events(layers, self.budget)?.is_acyclic())
    }
}

/// The versions as chains, and appends that nobody saw as loose writers.
fn facts(
    txns: &Txns<'_>,
    versions: &Versions,
    data: &Data,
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
            let seen = versions.seen(mop.key(), mop.what).iter().rev();
            let writer = seen.filter_map(node).next().unwrap_or(NONE);
            Read { key: mop.key(), writer, reader }
        });
        reads.filter(|read| read.writer != read.reader)
    }))?;
    Ok(facts)
}
