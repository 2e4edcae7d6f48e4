//! Deciding a level when no cycle has ruled it out.
//!
//! If the version order is only partly known, an acyclic graph does not prove a level: a valid
//! order must also exist. For serial and snapshot levels that order is searched for. Other levels
//! hold if a stronger one holds, fail if a weaker one fails, and are otherwise undecided.

use std::cell::LazyCell;

use deposed_history::History;

use super::Consistency;
use crate::budget::Budget;
use crate::graph::{Rel, Stop};
use crate::interner::NONE;
use crate::transactions::dependencies::facts::{Facts, Writers};
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::{self, Isolation};
use crate::transactions::report::OpenQuestion;
use crate::transactions::txns::Txns;
use crate::transactions::witness::certificate::{EdgeReason, Findings, Proof, Step};

/// A level that is decided exactly.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExactLevel {
    pub(crate) level: &'static str,
    /// The order to look for; `None` if the graph alone decides.
    pub(crate) isolation: Option<Isolation>,
    pub(crate) order: OrderKind,
    /// The anomaly to report if no such order exists.
    pub(crate) anomaly: &'static str,
}

/// Shorthand for table entries.
pub(crate) const fn exact_level(
    level: &'static str,
    isolation: Option<Isolation>,
    order: OrderKind,
    anomaly: &'static str,
) -> ExactLevel {
    ExactLevel { level, isolation, order, anomaly }
}

/// Cursor stability, which needs its own kind of order (PROOFS.md, S17).
pub(crate) const CURSOR: ExactLevel =
    exact_level("PL-CS", Some(Isolation::Cursor), OrderKind::Data, "G-cursor");

/// The exactly decided levels, weakest first.
const EXACT_LEVELS: &[ExactLevel] = &[
    exact_level("PL-1", None, OrderKind::Data, "PL-1-cycle-exists"),
    exact_level("PL-2", None, OrderKind::Data, "PL-2-cycle-exists"),
    exact_level(
        "strong-session-PL-1",
        None,
        OrderKind::Process,
        "strong-session-PL-1-cycle-exists",
    ),
    exact_level(
        "strong-session-PL-2",
        None,
        OrderKind::Process,
        "strong-session-PL-2-cycle-exists",
    ),
    exact_level("strong-PL-1", None, OrderKind::RealTime, "strong-PL-1-cycle-exists"),
    exact_level("strong-PL-2", None, OrderKind::RealTime, "strong-PL-2-cycle-exists"),
    exact_level("PL-SI", Some(Isolation::Snapshot), OrderKind::Data, "PL-SI-cycle-exists"),
    exact_level("PL-2.99", Some(Isolation::Serial), OrderKind::Data, "PL-2.99-cycle-exists"),
    exact_level("PL-3", Some(Isolation::Serial), OrderKind::Data, "PL-3-cycle-exists"),
    exact_level(
        "view-serializable",
        Some(Isolation::Serial),
        OrderKind::Data,
        "view-serializable-cycle-exists",
    ),
    exact_level("1SR", Some(Isolation::Serial), OrderKind::Data, "1SR-cycle-exists"),
    exact_level(
        "strong-session-snapshot-isolation",
        Some(Isolation::Snapshot),
        OrderKind::Process,
        "strong-session-snapshot-isolation-cycle-exists",
    ),
    exact_level(
        "strong-session-serializable",
        Some(Isolation::Serial),
        OrderKind::Process,
        "strong-session-serializable-cycle-exists",
    ),
    exact_level(
        "session-serializable",
        Some(Isolation::Serial),
        OrderKind::Process,
        "session-serializable-cycle-exists",
    ),
    exact_level(
        "sequential",
        Some(Isolation::Serial),
        OrderKind::Process,
        "sequential-cycle-exists",
    ),
    exact_level(
        "strong-snapshot-isolation",
        Some(Isolation::Snapshot),
        OrderKind::RealTime,
        "strong-snapshot-isolation-cycle-exists",
    ),
    exact_level("PL-SS", Some(Isolation::Serial), OrderKind::RealTime, "PL-SS-cycle-exists"),
    exact_level(
        "linearizable",
        Some(Isolation::Serial),
        OrderKind::RealTime,
        "linearizable-cycle-exists",
    ),
];

/// Levels that require a serial order, each with the equivalent level that Elle's anomalies
/// characterize (PROOFS.md, S12).
const SERIAL: &[(&str, &str)] = &[
    ("view-serializable", "PL-3"),
    ("1SR", "PL-3"),
    ("session-serializable", "strong-session-serializable"),
    ("sequential", "strong-session-serializable"),
    ("linearizable", "PL-SS"),
];

/// Looks up a level's equivalent in [`SERIAL`].
fn canonical_level(requested: Consistency) -> Option<Consistency> {
    let (_, same) = SERIAL.iter().find(|(level, _)| requested.is(level))?;
    Consistency::parse(same).ok()
}

/// If an anomaly rules out the equivalent of `requested`, reports it under the requested level's
/// own anomaly name and returns `true`.
pub(crate) fn refute_serial_alias(
    requested: Consistency,
    history: &History,
    found: &mut Findings<'_>,
) -> bool {
    let Some(same) = canonical_level(requested) else { return false };
    let (Some(ExactLevel { anomaly, .. }), _) = ExactLevel::for_level(requested) else {
        return false;
    };
    let shown = found.shown.iter().filter(|(name, _)| same.is_ruled_out_by(name));
    let mut proofs = shown.flat_map(|(_, shown)| shown).map(|certificate| &certificate.proof);
    let proof = proofs.find(|proof| proof.applies_to(anomaly, history)).cloned();
    let Some(proof) = proof else { return false };
    found.add(anomaly, || proof);
    true
}

impl ExactLevel {
    pub(crate) fn consistency(&self) -> Option<Consistency> {
        Consistency::parse(self.level).ok()
    }

    /// The entry for `requested`, if it has one, and all entries that imply it, weakest first.
    pub(crate) fn for_level(requested: Consistency) -> (Option<Self>, Vec<Self>) {
        let own = EXACT_LEVELS.iter().find(|own| requested.is(own.level)).copied();
        let implies = |d: &&Self| d.consistency().is_some_and(|level| level.implies(requested));
        (own, EXACT_LEVELS.iter().filter(implies).copied().collect())
    }

    /// The order edges that the graph needs to decide a level.
    pub(crate) fn order(requested: Consistency) -> OrderKind {
        let (own, stronger) = Self::for_level(requested);
        own.or(stronger.first().copied()).map_or(OrderKind::Data, |exact_level| exact_level.order)
    }
}

/// The share of the remaining time for trying an order that respects real time.
const SHARE_OF_REAL_TIME: f64 = 0.2;

/// The share of the remaining time for each related level that might avoid a long search.
const SHARE_OF_NEIGHBOUR: f64 = 0.25;

/// The anomaly that rules out consistent view and all stronger levels.
const SINGLE: &str = "G-single-item";

pub(crate) type Reason<'a, 'h> = dyn Fn(u32, Rel, u32) -> Option<EdgeReason<'h>> + 'a;

/// A deferred computation of the facts.
type FindFacts<'a> = Box<dyn FnOnce() -> Result<Facts, Stop> + 'a>;

/// A function that tries to prove that every version order has a G-single.
pub(crate) type FindSingle<'a, 'h> =
    dyn Fn(&Facts, &Budget) -> Result<Option<Proof<'h>>, Stop> + 'a;

/// The inputs for deciding a level after cycle detection.
pub(crate) struct Decider<'a, 'h> {
    pub(crate) txns: &'a Txns<'h>,
    /// The known reads and version orders, computed only if a search needs them.
    pub(crate) facts: LazyCell<Result<Facts, Stop>, FindFacts<'a>>,
    /// Whether the absence of cycles is enough to prove a level.
    pub(crate) graph_decides: &'a dyn Fn(&ExactLevel) -> Result<bool, Stop>,
    pub(crate) find_single: &'a FindSingle<'a, 'h>,
    pub(crate) reason: &'a Reason<'a, 'h>,
}

impl<'h> Decider<'_, 'h> {
    pub(crate) fn facts(&self) -> Result<&Facts, Stop> {
        self.facts.as_ref().map_err(|&stop| stop)
    }

    /// Decides a level that no anomaly has ruled out yet. Adds an anomaly if no valid order exists,
    /// and returns the reason if the level stays undecided.
    pub(crate) fn complete(
        &self,
        requested: Consistency,
        budget: &Budget,
        found: &mut Findings<'h>,
    ) -> Result<Option<OpenQuestion>, Stop> {
        let (own, stronger) = ExactLevel::for_level(requested);
        if let Some(own) = own {
            let same = canonical_level(requested).unwrap_or(requested);
            if found.rules_out(same) {
                return Ok(Some(OpenQuestion::single_object_level(requested)));
            }
            return self.decide(own, budget, found);
        }
        let order = ExactLevel::order(requested);
        for level in stronger.into_iter().filter(|level| level.order <= order) {
            let Some(consistency) = level.consistency() else { continue };
            let consistency = canonical_level(consistency).unwrap_or(consistency);
            if !found.rules_out(consistency) && self.holds(level, budget)? {
                return Ok(None);
            }
        }
        // A violation of a weaker level also violates this one.
        for level in Self::weaker(requested) {
            if !self.holds(level, budget)? {
                return Ok(self.prove(level, budget, found));
            }
        }
        Ok(Some(OpenQuestion::all(format!(
            "no anomaly rules out {requested}, but the check for this level is incomplete \
             and no stronger level holds"
        ))))
    }

    /// Like [`Self::complete`], for a level that is decided exactly.
    pub(crate) fn decide(
        &self,
        level: ExactLevel,
        budget: &Budget,
        found: &mut Findings<'h>,
    ) -> Result<Option<OpenQuestion>, Stop> {
        let held = match self.holds_bounded(level, budget) {
            Err(Stop::Conflicts) if self.refute_weaker_level(level, budget, found) => {
                return Ok(None);
            }
            Err(Stop::Conflicts) => self.search(level, budget),
            soon => soon,
        };
        match held {
            Ok(true) => Ok(None),
            Ok(false) => Ok(self.prove(level, budget, found)),
            Err(stop) => Ok(Some(OpenQuestion::all(format!(
                "{stop} during the search for an order that explains all reads"
            )))),
        }
    }

    /// Tries to refute a weaker level, which is often faster. Adds the anomaly on success.
    fn refute_weaker_level(
        &self,
        level: ExactLevel,
        budget: &Budget,
        found: &mut Findings<'h>,
    ) -> bool {
        let Some(consistency) = level.consistency() else {
            return false;
        };
        let (same, anomaly) = canonical_level(consistency)
            .map_or((consistency, SINGLE), |same| (same, level.anomaly));
        // The check for update serializability has already looked for G-single.
        if same.is_ruled_out_by(SINGLE) && level.isolation != Some(Isolation::Updates) {
            let budget = budget.share(SHARE_OF_NEIGHBOUR);
            let single = self.facts().and_then(|facts| (self.find_single)(facts, &budget));
            let proof = single.ok().flatten();
            if let Some(proof) = proof.filter(|proof| proof.applies_to(anomaly, self.txns.history))
            {
                found.add(anomaly, || proof);
                return true;
            }
        }
        // A serial order is also a snapshot order, so refuting the latter is enough.
        let budget = budget.share(SHARE_OF_NEIGHBOUR);
        let mut snapshots = Self::weaker(consistency).filter(|weaker| {
            level.isolation == Some(Isolation::Serial)
                && (weaker.isolation, weaker.order) == (Some(Isolation::Snapshot), level.order)
        });
        snapshots.any(|weaker| {
            self.holds_bounded(weaker, &budget) == Ok(false)
                && self.prove(weaker, &budget, found).is_none()
        })
    }

    /// Whether strong snapshot isolation can be established quickly, as it can for most stores.
    pub(crate) fn is_strong_snapshot(&self, budget: &Budget) -> bool {
        self.has_real_time_order(Isolation::Snapshot, budget)
    }

    /// Whether strict serializability can be established quickly.
    pub(crate) fn is_strict_serializable(&self, budget: &Budget) -> bool {
        self.has_real_time_order(Isolation::Serial, budget)
    }

    fn has_real_time_order(&self, isolation: Isolation, budget: &Budget) -> bool {
        let budget = budget.share(SHARE_OF_REAL_TIME);
        let possible = |facts| order::exists(facts, isolation, OrderKind::RealTime, &budget);
        self.facts().and_then(possible) == Ok(true)
    }

    /// The levels implied by `requested` that require an order.
    fn weaker(requested: Consistency) -> impl Iterator<Item = ExactLevel> {
        let implied =
            move |d: &&ExactLevel| d.consistency().is_some_and(|level| requested.implies(level));
        EXACT_LEVELS.iter().filter(implied).copied().filter(|level| level.isolation.is_some())
    }

    /// Adds the anomaly that a level has no valid order, or returns why no verifiable proof was
    /// found.
    fn prove(
        &self,
        level: ExactLevel,
        budget: &Budget,
        found: &mut Findings<'h>,
    ) -> Option<OpenQuestion> {
        match self.no_order(level, budget) {
            Ok(proof) if !proof.applies_to(level.anomaly, self.txns.history) => {
                Some(OpenQuestion::single_object_level(level.level))
            }
            Ok(proof) => {
                found.add(level.anomaly, || proof);
                None
            }
            Err(stop) => Some(OpenQuestion {
                reason: format!("{stop} while minimizing a witness for verification"),
                since: 0,
                known: Some("the search found no order that explains all reads".into()),
            }),
        }
    }

    fn holds(&self, level: ExactLevel, budget: &Budget) -> Result<bool, Stop> {
        match self.holds_bounded(level, budget) {
            Err(Stop::Conflicts) => self.search(level, budget),
            soon => soon,
        }
    }

    /// Like [`Self::holds`], but returns [`Stop::Conflicts`] instead of searching for long.
    fn holds_bounded(&self, level: ExactLevel, budget: &Budget) -> Result<bool, Stop> {
        match level.isolation {
            Some(isolation) if !(self.graph_decides)(&level)? => {
                let in_time = |isolation| self.has_real_time_order(isolation, budget);
                // A serial order is also a snapshot order, and is faster to find.
                if isolation.has_snapshots() && in_time(Isolation::Serial) {
                    return Ok(true);
                }
                // Most stores respect real time, and assuming so shrinks the search space.
                if level.order != OrderKind::RealTime && in_time(isolation) {
                    return Ok(true);
                }

                order::exists_bounded(self.facts()?, isolation, level.order, budget)
            }
            _ => Ok(true),
        }
    }

    /// Whether the level's order exists, limited only by the budget.
    fn search(&self, level: ExactLevel, budget: &Budget) -> Result<bool, Stop> {
        let (facts, isolation) = (self.facts()?, level.isolation.unwrap_or(Isolation::Serial));
        let possible = |isolation, budget: &_| order::exists(facts, isolation, level.order, budget);
        let is_serial = || possible(Isolation::Serial, &budget.share(SHARE_OF_NEIGHBOUR));
        let stronger = isolation.has_snapshots();
        if stronger && is_serial() == Ok(true) {
            return Ok(true);
        }
        possible(isolation, budget)
    }

    /// The proof that a level's order does not exist.
    fn no_order(&self, level: ExactLevel, budget: &Budget) -> Result<Proof<'h>, Stop> {
        let isolation = level.isolation.unwrap_or(Isolation::Serial);
        let facts = self.facts()?;
        let minimal_core = order::minimal_core(facts, isolation, level.order, budget)?;
        let facts = facts.restrict(&minimal_core, budget)?;
        let txn = |node: u32| facts.txns[node as usize];
        let mut known = Vec::new();
        for read in facts.reads.iter().filter(|read| read.writer != NONE) {
            let (from, to) = (txn(read.writer), txn(read.reader));
            if let Some(because) = (self.reason)(from, Rel::WR, to) {
                known.push(Step {
                    from: self.txns.invoke(from),
                    to: self.txns.invoke(to),
                    because,
                });
            }
        }
        // Add the write order that other transactions' reads revealed.
        for (_, Writers { chain, unordered }, _) in facts.by_key() {
            let unseen = chain
                .last()
                .into_iter()
                .flat_map(|&last| unordered.iter().map(move |&l| (last, l)));
            let pairs = chain.windows(2).map(|pair| (pair[0], pair[1])).chain(unseen);
            for (from, to) in pairs.map(|(from, to)| (txn(from), txn(to))) {
                if let Some(because) = (self.reason)(from, Rel::WW, to) {
                    let (from, to) = (self.txns.invoke(from), self.txns.invoke(to));
                    known.push(Step { from, to, because });
                }
            }
        }
        let before = |a: usize, b: usize| {
            let (a, b) = (facts.spans[a], facts.spans[b]);
            let ordered = match level.order {
                OrderKind::Data => false,
                OrderKind::Process => a.client == b.client,
                OrderKind::RealTime => true,
            };
            ordered && a.ret < b.invoke
        };
        let count = facts.spans.len();
        for (a, b) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
            if before(a, b) && !(0..count).any(|mid| before(a, mid) && before(mid, b)) {
                let because = match level.order {
                    OrderKind::Process => EdgeReason::Process,
                    _ => EdgeReason::RealTime,
                };
                let (from, to) = (facts.spans[a].invoke, facts.spans[b].invoke);
                known.push(Step { from, to, because });
            }
        }
        let txns = (0..count as u32).map(|node| self.txns.invoke(txn(node))).collect();
        Ok(Proof::NoOrder { txns, isolation, order: level.order, known })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_can_be_decided_or_implied() -> Result<(), crate::transactions::UnknownLevel> {
        for name in Consistency::names() {
            let (own, stronger) = ExactLevel::for_level(Consistency::parse(name)?);
            assert!(own.is_some() || !stronger.is_empty(), "{name}");
        }
        for (name, order) in [
            ("read-uncommitted", OrderKind::Data),
            ("serializable", OrderKind::Data),
            ("snapshot-isolation", OrderKind::Data),
            ("causal-cerone", OrderKind::Data),
            ("strong-session-read-uncommitted", OrderKind::Process),
            ("strong-session-snapshot-isolation", OrderKind::Process),
            ("strong-read-committed", OrderKind::RealTime),
            ("strong-snapshot-isolation", OrderKind::RealTime),
            ("strict-serializable", OrderKind::RealTime),
            ("linearizable", OrderKind::RealTime),
            ("sequential", OrderKind::Process),
            ("causal", OrderKind::Process),
            ("monotonic-reads", OrderKind::Process),
            ("1SR", OrderKind::Data),
        ] {
            assert_eq!(ExactLevel::order(Consistency::parse(name)?), order, "{name}");
        }
        Ok(())
    }
}
