//! Which levels are decided, and how what is left of one is.
//!
//! Where a version order is not known, that no cycle was found does not prove a level: some order has
//! to exist. For levels that ask for a serial order, or one of snapshots, that is searched for;
//! weaker ones follow from them. Levels that Elle's anomalies do not fully describe are taken to
//! hold where a stronger one that is decided holds, and are left open elsewhere.

use std::cell::LazyCell;

use deposed_history::History;

use super::certificate::{Because, Found, Proof, Step};
use super::facts::{Facts, Writers};
use super::graph::{Rel, Stop};
use super::isolation::{self, Isolation};
use super::level::{Consistency, OrderKind};
use super::planted::{Bug, planted};
use super::report::Open;
use super::txns::Txns;
use crate::budget::Budget;
use crate::interner::NONE;

/// A level that is decided exactly.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Decided {
    pub(crate) level: &'static str,
    /// The order to look for; `None` if the graph alone decides.
    pub(crate) isolation: Option<Isolation>,
    pub(crate) order: OrderKind,
    /// The anomaly that there is no such order.
    pub(crate) anomaly: &'static str,
}

/// Of a level.
pub(crate) const fn decided(
    level: &'static str,
    isolation: Option<Isolation>,
    order: OrderKind,
    anomaly: &'static str,
) -> Decided {
    Decided { level, isolation, order, anomaly }
}

/// Cursor stability, which asks for an order of its own (PROOFS.md, S17).
pub(crate) const CURSOR: Decided =
    decided("PL-CS", Some(Isolation::Cursor), OrderKind::Data, "G-cursor");

/// Weaker ones first.
const DECIDED: &[Decided] = &[
    decided("PL-1", None, OrderKind::Data, "PL-1-cycle-exists"),
    decided("PL-2", None, OrderKind::Data, "PL-2-cycle-exists"),
    decided("strong-session-PL-1", None, OrderKind::Process, "strong-session-PL-1-cycle-exists"),
    decided("strong-session-PL-2", None, OrderKind::Process, "strong-session-PL-2-cycle-exists"),
    decided("strong-PL-1", None, OrderKind::RealTime, "strong-PL-1-cycle-exists"),
    decided("strong-PL-2", None, OrderKind::RealTime, "strong-PL-2-cycle-exists"),
    decided("PL-SI", Some(Isolation::Snapshot), OrderKind::Data, "PL-SI-cycle-exists"),
    decided("PL-2.99", Some(Isolation::Serial), OrderKind::Data, "PL-2.99-cycle-exists"),
    decided("PL-3", Some(Isolation::Serial), OrderKind::Data, "PL-3-cycle-exists"),
    decided(
        "view-serializable",
        Some(Isolation::Serial),
        OrderKind::Data,
        "view-serializable-cycle-exists",
    ),
    decided("1SR", Some(Isolation::Serial), OrderKind::Data, "1SR-cycle-exists"),
    decided(
        "strong-session-snapshot-isolation",
        Some(Isolation::Snapshot),
        OrderKind::Process,
        "strong-session-snapshot-isolation-cycle-exists",
    ),
    decided(
        "strong-session-serializable",
        Some(Isolation::Serial),
        OrderKind::Process,
        "strong-session-serializable-cycle-exists",
    ),
    decided(
        "session-serializable",
        Some(Isolation::Serial),
        OrderKind::Process,
        "session-serializable-cycle-exists",
    ),
    decided("sequential", Some(Isolation::Serial), OrderKind::Process, "sequential-cycle-exists"),
    decided(
        "strong-snapshot-isolation",
        Some(Isolation::Snapshot),
        OrderKind::RealTime,
        "strong-snapshot-isolation-cycle-exists",
    ),
    decided("PL-SS", Some(Isolation::Serial), OrderKind::RealTime, "PL-SS-cycle-exists"),
    decided(
        "linearizable",
        Some(Isolation::Serial),
        OrderKind::RealTime,
        "linearizable-cycle-exists",
    ),
];

/// Levels that ask for a serial order under another name, and the one that Elle's anomalies describe (PROOFS.md, S12).
const SERIAL: &[(&str, &str)] = &[
    ("view-serializable", "PL-3"),
    ("1SR", "PL-3"),
    ("session-serializable", "strong-session-serializable"),
    ("sequential", "strong-session-serializable"),
    ("linearizable", "PL-SS"),
];

/// The level that Elle's anomalies describe for one that asks for the same serial order.
fn described_as(demanded: Consistency) -> Option<Consistency> {
    let (_, same) = SERIAL.iter().find(|(level, _)| demanded.is(level))?;
    Consistency::parse(same).ok()
}

/// Where a level asks for a serial order, what was found that leaves none rules it out. Returns whether
/// it did.
pub(crate) fn deny_serial(demanded: Consistency, history: &History, found: &mut Found<'_>) -> bool {
    let Some(same) = described_as(demanded) else { return false };
    let (Some(Decided { anomaly, .. }), _) = Decided::for_level(demanded) else { return false };
    let shown = found.shown.iter().filter(|(name, _)| same.is_ruled_out_by(name));
    let mut proofs = shown.flat_map(|(_, shown)| shown).map(|certificate| &certificate.proof);
    let proof = proofs.find(|proof| proof.suits(anomaly, history)).cloned();
    let Some(proof) = proof.filter(|_| !planted(Bug::SerialIgnored)) else { return false };
    found.add(anomaly, || proof);
    true
}

impl Decided {
    /// The level itself.
    pub(crate) fn consistency(&self) -> Option<Consistency> {
        Consistency::parse(self.level).ok()
    }

    /// The level demanded, if it is one that is decided; else those that imply it, weaker first.
    pub(crate) fn for_level(demanded: Consistency) -> (Option<Self>, Vec<Self>) {
        let own = DECIDED.iter().find(|own| demanded.is(own.level)).copied();
        let implies = |d: &&Self| d.consistency().is_some_and(|level| level.implies(demanded));
        (own, DECIDED.iter().filter(implies).copied().collect())
    }

    /// The order that has to be looked at to decide a level.
    pub(crate) fn order(demanded: Consistency) -> OrderKind {
        let (own, stronger) = Self::for_level(demanded);
        own.or(stronger.first().copied()).map_or(OrderKind::Data, |decided| decided.order)
    }
}

/// The share of the time that is spent on the whole; the rest is for its beginnings.
const SEARCH_SHARE: f64 = 0.9;

/// Such a part of the whole is the first beginning that is looked at: the whole took nine times as long as is left.
const FIRST_BEGINNING: usize = 32;

/// The share of the time that is spent on an order that keeps to real time, where that is not asked for.
const SHARE_OF_REAL_TIME: f64 = 0.2;

/// The share of the time that is spent on each other level that can decide one whose search is long.
const SHARE_OF_NEIGHBOUR: f64 = 0.25;

/// What no level allows that asks for consistent views.
const SINGLE: &str = "G-single-item";

/// Why one transaction depends on another.
pub(crate) type Reason<'a, 'h> = dyn Fn(u32, Rel, u32) -> Option<Because<'h>> + 'a;

/// Finds out what is known.
type FindFacts<'a> = Box<dyn FnOnce() -> Result<Facts, Stop> + 'a>;

/// The proof of a G-single that every order of versions leaves, if there is one that no cycle showed.
pub(crate) type FindSingle<'a, 'h> =
    dyn Fn(&Facts, &Budget) -> Result<Option<Proof<'h>>, Stop> + 'a;

/// What is known once cycles were looked for.
pub(crate) struct Subject<'a, 'h> {
    pub(crate) txns: &'a Txns<'h>,
    /// What is known: only if it has to be searched.
    pub(crate) facts: LazyCell<Result<Facts, Stop>, FindFacts<'a>>,
    /// Whether that no cycle was found proves that a level's order exists.
    pub(crate) graph_decides: &'a dyn Fn(&Decided) -> Result<bool, Stop>,
    pub(crate) find_single: &'a FindSingle<'a, 'h>,
    /// Why one transaction depends on another.
    pub(crate) reason: &'a Reason<'a, 'h>,
}

impl<'h> Subject<'_, 'h> {
    pub(crate) fn facts(&self) -> Result<&Facts, Stop> {
        self.facts.as_ref().map_err(|&stop| stop)
    }

    /// Decides what cycles leave open of a level that no anomaly found rules out. Adds the anomaly if
    /// there is no order; says why if the level stays open.
    pub(crate) fn complete(
        &self,
        demanded: Consistency,
        budget: &Budget,
        found: &mut Found<'h>,
    ) -> Result<Option<Open>, Stop> {
        let (own, stronger) = Decided::for_level(demanded);
        if let Some(own) = own {
            let same = described_as(demanded).unwrap_or(demanded);
            if found.rules_out(same) {
                return Ok(Some(Open::of_operations(demanded)));
            }
            return self.decide(own, budget, found);
        }
        let order = Decided::order(demanded);
        for level in stronger.into_iter().filter(|level| level.order <= order) {
            let Some(consistency) = level.consistency() else { continue };
            let consistency = described_as(consistency).unwrap_or(consistency);
            if !found.rules_out(consistency)
                && !planted(Bug::StrongerIgnored)
                && self.holds(level, budget)?
            {
                return Ok(None);
            }
        }
        // What a weaker level lacks, it lacks too.
        for level in Self::weaker(demanded) {
            if !self.holds(level, budget)? {
                return Ok(self.prove(level, budget, found));
            }
        }
        Ok(Some(Open::all(format!(
            "no anomaly that was found rules {demanded} out, but the anomalies that are looked for do \
             not describe it fully, and no stronger level that they describe holds"
        ))))
    }

    /// The same, for a level that asks for an order.
    pub(crate) fn decide(
        &self,
        level: Decided,
        budget: &Budget,
        found: &mut Found<'h>,
    ) -> Result<Option<Open>, Stop> {
        let searching = budget.share(SEARCH_SHARE);
        let held = match self.holds_soon(level, &searching) {
            Err(Stop::Conflicts) if self.fails_below(level, &searching, found) => return Ok(None),
            Err(Stop::Conflicts) => self.search(level, &searching),
            soon => soon,
        };
        match held {
            Ok(true) => Ok(None),
            Ok(false) => Ok(self.prove(level, budget, found)),
            Err(stop) => self.beginning(level, stop, budget, found),
        }
    }

    /// Whether a weaker level fails, of which that is found sooner; adds the anomaly.
    fn fails_below(&self, level: Decided, budget: &Budget, found: &mut Found<'h>) -> bool {
        let Some(consistency) = level.consistency().filter(|_| !planted(Bug::WeakerIgnored)) else {
            return false;
        };
        let (same, anomaly) =
            described_as(consistency).map_or((consistency, SINGLE), |same| (same, level.anomaly));
        // Whoever asks whether updates are serializable has looked for that.
        if same.is_ruled_out_by(SINGLE) && level.isolation != Some(Isolation::Updates) {
            let budget = budget.share(SHARE_OF_NEIGHBOUR);
            let single = self.facts().and_then(|facts| (self.find_single)(facts, &budget));
            let proof = single.ok().flatten();
            if let Some(proof) = proof.filter(|proof| proof.suits(anomaly, self.txns.history)) {
                found.add(anomaly, || proof);
                return true;
            }
        }
        // What has no snapshots in some order has no serial order that keeps to it.
        let budget = budget.share(SHARE_OF_NEIGHBOUR);
        let mut snapshots = Self::weaker(consistency).filter(|weaker| {
            level.isolation == Some(Isolation::Serial)
                && (weaker.isolation, weaker.order) == (Some(Isolation::Snapshot), level.order)
        });
        snapshots.any(|weaker| {
            self.holds_soon(weaker, &budget) == Ok(false)
                && self.prove(weaker, &budget, found).is_none()
        })
    }

    /// Whether snapshots that keep to real time explain everything: most stores have them, and that is found
    /// soon.
    pub(crate) fn is_snapshot_in_time(&self, budget: &Budget) -> bool {
        self.is_possible_in_time(Isolation::Snapshot, budget)
    }

    /// The same of a serial order.
    pub(crate) fn is_serial_in_time(&self, budget: &Budget) -> bool {
        !planted(Bug::StrongerIgnored) && self.is_possible_in_time(Isolation::Serial, budget)
    }

    fn is_possible_in_time(&self, isolation: Isolation, budget: &Budget) -> bool {
        let budget = budget.share(SHARE_OF_REAL_TIME);
        let possible =
            |facts| isolation::is_possible(facts, isolation, OrderKind::RealTime, &budget);
        self.facts().and_then(possible) == Ok(true)
    }

    /// Weaker levels that ask for an order.
    fn weaker(demanded: Consistency) -> impl Iterator<Item = Decided> {
        let implied =
            move |d: &&Decided| d.consistency().is_some_and(|level| demanded.implies(level));
        DECIDED.iter().filter(implied).copied().filter(|level| level.isolation.is_some())
    }

    /// Adds the anomaly that a level's order does not exist. If a proof of it, small enough to be
    /// verified, is not found in time, that is said.
    fn prove(&self, level: Decided, budget: &Budget, found: &mut Found<'h>) -> Option<Open> {
        match self.no_order(level, budget) {
            Ok(proof) if !proof.suits(level.anomaly, self.txns.history) => {
                Some(Open::of_operations(level.level))
            }
            Ok(proof) => {
                found.add(level.anomaly, || proof);
                None
            }
            Err(stop) => Some(Open {
                reason: format!("{stop} while a proof was made small enough to be verified"),
                since: 0,
                known: Some("the search says that no order explains all reads".into()),
            }),
        }
    }

    /// What is said of a level whose search was stopped: how many of the first transactions, taken
    /// alone, have an order. If even they have none, nor has the whole.
    fn beginning(
        &self,
        level: Decided,
        stop: Stop,
        budget: &Budget,
        found: &mut Found<'h>,
    ) -> Result<Option<Open>, Stop> {
        let facts = self.facts()?;
        let isolation = level.isolation.unwrap_or(Isolation::Serial);
        let reason = format!("{stop} while an order was searched for that explains all reads");
        let mut size = facts.txns.len().saturating_sub(1).div_ceil(FIRST_BEGINNING);
        while size > 0 {
            let kept: Vec<u32> = (0..size as u32).collect();
            let budget_of_part = budget.share(0.5);
            let part = facts.only(&kept, budget).map_err(Stop::from);
            match part.and_then(|part| {
                isolation::is_possible(&part, isolation, level.order, &budget_of_part)
            }) {
                Ok(true) => {
                    let since = self.txns.invoke(facts.txns[size]);
                    let index = self.txns.history.op(since).index();
                    let known = format!(
                        "no cycle was found, and the {size} transactions invoked before op {index}, \
                         taken alone, have such an order"
                    );
                    return Ok(Some(Open { reason, since, known: Some(known) }));
                }
                Ok(false) => return Ok(self.prove(level, budget, found)),
                Err(_) => size /= 2,
            }
        }
        Ok(Some(Open { reason, since: 0, known: None }))
    }

    fn holds(&self, level: Decided, budget: &Budget) -> Result<bool, Stop> {
        match self.holds_soon(level, budget) {
            Err(Stop::Conflicts) => self.search(level, budget),
            soon => soon,
        }
    }

    /// The same, but given up where it takes a long search.
    fn holds_soon(&self, level: Decided, budget: &Budget) -> Result<bool, Stop> {
        match level.isolation {
            Some(isolation) if !(self.graph_decides)(&level)? => {
                let in_time = |isolation| self.is_possible_in_time(isolation, budget);
                // A serial order is one of snapshots, and sooner found.
                if isolation.has_snapshots() && in_time(Isolation::Serial) {
                    return Ok(true);
                }
                // Most stores keep to real time, which leaves less to choose from; then they keep to less.
                if level.order != OrderKind::RealTime && in_time(isolation) {
                    return Ok(true);
                }
                isolation::is_possible_soon(self.facts()?, isolation, level.order, budget)
            }
            _ => Ok(true),
        }
    }

    /// Whether there is the order that a level asks for, however long that takes to find out.
    fn search(&self, level: Decided, budget: &Budget) -> Result<bool, Stop> {
        let (facts, isolation) = (self.facts()?, level.isolation.unwrap_or(Isolation::Serial));
        let possible =
            |isolation, budget: &_| isolation::is_possible(facts, isolation, level.order, budget);
        let is_serial = || possible(Isolation::Serial, &budget.share(SHARE_OF_NEIGHBOUR));
        let stronger = isolation.has_snapshots() && !planted(Bug::StrongerIgnored);
        if stronger && is_serial() == Ok(true) {
            return Ok(true);
        }
        possible(isolation, budget)
    }

    /// The proof that a level's order does not exist.
    fn no_order(&self, level: Decided, budget: &Budget) -> Result<Proof<'h>, Stop> {
        let isolation = level.isolation.unwrap_or(Isolation::Serial);
        let facts = self.facts()?;
        let core = isolation::core(facts, isolation, level.order, budget)?;
        let facts = facts.only(&core, budget)?;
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
        // What others saw of the order of writes.
        for (_, Writers { chain, loose }, _) in facts.by_key() {
            let unseen =
                chain.last().into_iter().flat_map(|&last| loose.iter().map(move |&l| (last, l)));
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
                    OrderKind::Process => Because::Process,
                    _ => Because::RealTime,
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

    /// Every level is decided or implied by one that is, with the order it is about.
    #[test]
    fn every_level_can_be_decided_or_implied() -> Result<(), super::super::level::UnknownLevel> {
        for name in Consistency::names() {
            let (own, stronger) = Decided::for_level(Consistency::parse(name)?);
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
            assert_eq!(Decided::order(Consistency::parse(name)?), order, "{name}");
        }
        Ok(())
    }
}
