//! Deciding a level when no cycle has ruled it out.
//!
//! If the version order is only partly known, an acyclic graph does not prove a level: a valid
//! order must also exist. For the [exact levels](ExactLevel) that order is searched for. Any other
//! level holds if a stronger one holds, and is otherwise undecided. For
//! example, monotonic view holds if the search finds a snapshot order.

use std::cell::LazyCell;

use deposed_history::History;

use crate::Consistency;
use crate::budget::Budget;
use crate::graph::{Relation, Stop};
use crate::transactions::dependencies::facts::{Facts, KeyFacts};
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::order::{self, Isolation};
use crate::transactions::report::{Decision, OpenQuestion};
use crate::transactions::txns::{TxnId, Txns};
use crate::transactions::witness::build::FindReason;
use crate::transactions::witness::certificate::{EdgeReason, FoundAnomalies, Proof};

/// A level that is decided exactly.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExactLevel {
    name: &'static str,
    /// The kind of order to look for; `None` if the graph alone decides.
    pub(crate) isolation: Option<Isolation>,
    pub(crate) order: OrderKind,
    /// The anomaly to report if no such order exists.
    pub(crate) anomaly: &'static str,
}

/// An [`ExactLevel`] whose anomaly is named after it.
macro_rules! exact {
    ($name:literal, $isolation:expr, $order:ident) => {
        ExactLevel {
            name: $name,
            isolation: $isolation,
            order: OrderKind::$order,
            anomaly: concat!($name, "-cycle-exists"),
        }
    };
}

/// The exactly decided levels, weakest first.
const EXACT_LEVELS: &[ExactLevel] = {
    use Isolation::{Serial, Snapshot};
    &[
        exact!("PL-1", None, Data),
        exact!("PL-2", None, Data),
        exact!("strong-session-PL-1", None, Process),
        exact!("strong-session-PL-2", None, Process),
        exact!("strong-PL-1", None, RealTime),
        exact!("strong-PL-2", None, RealTime),
        exact!("PL-SI", Some(Snapshot), Data),
        exact!("PL-2.99", Some(Serial), Data),
        exact!("PL-3", Some(Serial), Data),
        exact!("view-serializable", Some(Serial), Data),
        exact!("1SR", Some(Serial), Data),
        exact!("strong-session-snapshot-isolation", Some(Snapshot), Process),
        exact!("strong-session-serializable", Some(Serial), Process),
        exact!("session-serializable", Some(Serial), Process),
        exact!("sequential", Some(Serial), Process),
        exact!("strong-snapshot-isolation", Some(Snapshot), RealTime),
        exact!("PL-SS", Some(Serial), RealTime),
        exact!("linearizable", Some(Serial), RealTime),
    ]
};

impl ExactLevel {
    /// Cursor stability, for transactions that are internally consistent (PROOFS.md, S17).
    pub(crate) const CURSOR: Self =
        Self { anomaly: "G-cursor", ..exact!("PL-CS", Some(Isolation::Cursor), Data) };
    /// Prefix consistency, for registers.
    pub(crate) const PREFIX: Self = exact!("prefix", Some(Isolation::Prefix), Data);
    /// Serializability of the writers alone, which update serializability requires.
    pub(crate) const WRITERS_SERIALIZABLE: Self =
        Self { anomaly: "G-update", ..exact!("PL-3U", Some(Isolation::Updates), Data) };

    fn consistency(self) -> Consistency {
        Consistency::named(self.name)
    }

    /// The entry for `level` itself, if it has one.
    fn matching(level: Consistency) -> Option<Self> {
        EXACT_LEVELS.iter().copied().find(|exact| level.is(exact.name))
    }

    /// The entries that imply `level`, weakest first.
    fn at_least(level: Consistency) -> impl Iterator<Item = Self> {
        EXACT_LEVELS.iter().copied().filter(move |exact| exact.consistency().implies(level))
    }
}

/// The order edges that the dependency graph needs to decide a level.
pub(crate) fn required_order(level: Consistency) -> OrderKind {
    let exact = ExactLevel::matching(level).or(ExactLevel::at_least(level).next());
    exact.map_or(OrderKind::Data, |exact| exact.order)
}

/// For another name of a serial order, the level that Elle's anomalies characterize (PROOFS.md,
/// S12). For any other level, the level itself.
fn elle_equivalent(level: Consistency) -> Consistency {
    let equivalents = [
        ("view-serializable", "PL-3"),
        ("1SR", "PL-3"),
        ("session-serializable", "strong-session-serializable"),
        ("sequential", "strong-session-serializable"),
        ("linearizable", "PL-SS"),
    ];
    let row = equivalents.into_iter().find(|(name, _)| level.is(name));
    row.map_or(level, |(_, equivalent)| Consistency::named(equivalent))
}

/// Whether the findings rule out a level. An anomaly that only rules out its [`elle_equivalent`] is
/// reported again, under the name that this level has for it.
pub(crate) fn is_refuted(
    level: Consistency,
    history: &History,
    found: &mut FoundAnomalies<'_>,
) -> bool {
    if let Some(ExactLevel { anomaly, .. }) = ExactLevel::matching(level)
        && !found.rules_out(level)
    {
        let equivalent = elle_equivalent(level);
        let shown = found.shown.iter().filter(|(name, _)| equivalent.is_ruled_out_by(name));
        let mut proofs = shown.flat_map(|(_, shown)| shown).map(|certificate| &certificate.proof);
        if let Some(proof) = proofs.find(|proof| proof.applies_to(anomaly, history)).cloned() {
            found.add(anomaly, || proof);
        }
    }
    found.rules_out(level)
}

/// The known reads and version orders, computed only if a search needs them.
pub(crate) type LazyFacts<'a> =
    LazyCell<Result<Facts, Stop>, Box<dyn FnOnce() -> Result<Facts, Stop> + 'a>>;

/// The inputs for deciding a level after cycle detection.
pub(crate) struct Decider<'a, 'h, R> {
    pub(crate) txns: &'a Txns<'h, R>,
    pub(crate) facts: LazyFacts<'a>,
    /// Whether the dependency graph proves a level, which saves the search.
    pub(crate) graph_proves: &'a dyn Fn(ExactLevel) -> Result<bool, Stop>,
    pub(crate) find_reason: &'a FindReason<'a, 'h>,
    pub(crate) budget: &'a Budget,
}

impl<'h, R: Copy> Decider<'_, 'h, R> {
    pub(crate) fn facts(&self) -> Result<&Facts, Stop> {
        self.facts.as_ref().map_err(|&stop| stop)
    }

    /// Decides a level that no anomaly has ruled out yet. Adds an anomaly if no valid order exists.
    pub(crate) fn decide(
        &self,
        level: Consistency,
        found: &mut FoundAnomalies<'h>,
    ) -> Result<Decision, Stop> {
        if let Some(exact) = ExactLevel::matching(level) {
            if found.rules_out(elle_equivalent(level)) {
                return Ok(Decision::Open(OpenQuestion::single_object_level(level)));
            }
            return Ok(self.decide_exact(exact, found));
        }
        let order = required_order(level);
        for stronger in ExactLevel::at_least(level).filter(|stronger| stronger.order <= order) {
            if !found.rules_out(elle_equivalent(stronger.consistency())) && self.holds(stronger)? {
                return Ok(Decision::Decided);
            }
        }
        Ok(Decision::Open(OpenQuestion::new(format!(
            "no anomaly rules out {level}, but the check for this level is incomplete \
             and no stronger level holds"
        ))))
    }

    /// Like [`Self::decide`], for a level that is decided exactly.
    pub(crate) fn decide_exact(
        &self,
        level: ExactLevel,
        found: &mut FoundAnomalies<'h>,
    ) -> Decision {
        let proof = match self.holds(level) {
            Ok(true) => return Decision::Decided,
            Ok(false) => self.no_order_proof(level),
            Err(stop) => {
                let reason =
                    format!("{stop} during the search for an order that explains all reads");
                return Decision::Open(OpenQuestion::new(reason));
            }
        };
        match proof {
            Ok(proof) if proof.applies_to(level.anomaly, self.txns.history) => {
                found.add(level.anomaly, || proof);
                Decision::Decided
            }
            Ok(_) => Decision::Open(OpenQuestion::single_object_level(level.name)),
            Err(stop) => Decision::Open(OpenQuestion {
                known: Some("the search found no order that explains all reads".into()),
                ..OpenQuestion::new(format!("{stop} while minimizing a witness for verification"))
            }),
        }
    }

    /// Whether a level holds, given that no anomaly found so far rules it out.
    fn holds(&self, level: ExactLevel) -> Result<bool, Stop> {
        match level.isolation {
            Some(isolation) if !(self.graph_proves)(level)? => {
                order::exists(self.facts()?, isolation, level.order, self.budget)
            }
            _ => Ok(true),
        }
    }

    /// The proof that a level's order does not exist: a minimal set of transactions without one,
    /// and the dependencies between them.
    fn no_order_proof(&self, level: ExactLevel) -> Result<Proof<'h>, Stop> {
        let (isolation, order) = (level.isolation.unwrap_or(Isolation::Serial), level.order);
        let core = order::minimal_core(self.facts()?, isolation, order, self.budget)?;
        let spans = &core.spans;
        // The core has its own ids.
        let original = |txn: TxnId| self.txns.invoked_at(spans[txn].invocation);
        let step = |from, relation, to| {
            let (from, to) = (original(from)?, original(to)?);
            let because = match (relation, order) {
                (Relation::Order, OrderKind::Process) => EdgeReason::Process,
                (Relation::Order, _) => EdgeReason::RealTime,
                _ => (self.find_reason)(from, relation, to)?,
            };
            Some(self.txns.step(from, to, because))
        };
        let reads = core.reads.iter();
        let mut known: Vec<_> =
            reads.filter_map(|read| step(read.writer?, Relation::Wr, read.reader)).collect();
        // Add the write order that other transactions' reads revealed.
        for KeyFacts { chain, unordered, .. } in core.by_key() {
            known.extend(chain.windows(2).filter_map(|two| step(two[0], Relation::Ww, two[1])));
            known.extend(unordered.iter().filter_map(|&to| step(*chain.last()?, Relation::Ww, to)));
        }
        let precedes = |a: TxnId, b: TxnId| match order {
            OrderKind::Data => false,
            OrderKind::Process => spans[a].client == spans[b].client && spans[a].precedes(spans[b]),
            OrderKind::RealTime => spans[a].precedes(spans[b]),
        };
        for (a, b) in spans.ids().flat_map(|a| spans.ids().map(move |b| (a, b))) {
            if precedes(a, b) && !spans.ids().any(|mid| precedes(a, mid) && precedes(mid, b)) {
                known.extend(step(a, Relation::Order, b));
            }
        }
        let txns = spans.iter().map(|span| span.invocation).collect();
        Ok(Proof::NoOrder { txns, isolation, order, known })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_can_be_decided_or_implied() -> Result<(), crate::UnknownLevel> {
        for name in Consistency::names() {
            assert!(ExactLevel::at_least(Consistency::parse(name)?).next().is_some(), "{name}");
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
            assert_eq!(required_order(Consistency::parse(name)?), order, "{name}");
        }
        Ok(())
    }
}
