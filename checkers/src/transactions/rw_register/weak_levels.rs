//! Levels weaker than snapshot isolation, for registers.
//!
//! Each has a visibility rule, which [saturation](super::saturation) can refute. For read atomic,
//! for example, that is all: the level holds unless saturation refutes it. Prefix consistency also
//! needs an order of commits, which is searched for (PROOFS.md, S15 to S17).

use super::saturation::{Saturated, Saturation};
use super::{RegisterRead, Registers};
use crate::Consistency;
use crate::graph::Stop;
use crate::transactions::levels::decision::{Decider, ExactLevel};
use crate::transactions::levels::sessions::SessionGuarantee;
use crate::transactions::order::{Isolation, exists_in_real_time};
use crate::transactions::report::Decision;
use crate::transactions::witness::certificate::{FoundAnomalies, Visibility};

/// A requirement of a level in addition to its visibility rule.
#[derive(Debug, Clone, Copy)]
enum Requirement {
    Nothing,
    /// An order of commits.
    Order(ExactLevel),
    /// Something that any version order without G-single has.
    NoSingle,
    /// No G-update.
    Updates,
}

/// A visibility rule, and the anomaly to report if it is contradicted.
type Rule = (Visibility, &'static str);

const WEAK_LEVELS: &[(&str, Option<Rule>, Requirement)] = {
    use Requirement::{NoSingle, Nothing, Order, Updates};
    use Visibility::{Causal, Dependencies, ReadSoFar, Sources};
    const ATOMIC: Option<Rule> = Some((Sources, "read-atomic-cycle-exists"));
    const CONSISTENT_VIEW: Option<Rule> = Some((Dependencies, "G-single-item"));
    const PARALLEL: Option<Rule> = Some((Dependencies, "parallel-snapshot-isolation-cycle-exists"));
    &[
        ("cursor-stability", None, Order(ExactLevel::CURSOR)),
        ("monotonic-atomic-view", Some((ReadSoFar, "monotonic-atomic-view-cycle-exists")), Nothing),
        ("read-atomic", ATOMIC, Nothing),
        ("causal-cerone", Some((Causal, "causal-cerone-cycle-exists")), Nothing),
        ("prefix", ATOMIC, Order(ExactLevel::PREFIX)),
        ("update-atomic", ATOMIC, NoSingle),
        ("parallel-snapshot-isolation", PARALLEL, NoSingle),
        ("monotonic-view", Some((ReadSoFar, "G-monotonic")), NoSingle),
        ("monotonic-snapshot-read", Some((ReadSoFar, "G-MSR")), NoSingle),
        ("consistent-view", CONSISTENT_VIEW, NoSingle),
        ("forward-consistent-view", CONSISTENT_VIEW, NoSingle),
        ("update-serializable", CONSISTENT_VIEW, Updates),
    ]
};

impl<'h> Registers<'h> {
    /// Tries to decide a weak level or session guarantee that no anomaly has ruled out yet. Returns
    /// `None` for other levels, and if only a stronger level can prove this one.
    pub(super) fn decide_weak_level(
        &self,
        level: Consistency,
        decider: &Decider<'_, 'h, RegisterRead>,
        found: &mut FoundAnomalies<'h>,
    ) -> Result<Option<Decision>, Stop> {
        let facts = decider.facts()?;
        // Most stores give more than a weak level, and showing that takes only about linear time.
        let holds_in_real_time = |isolation| -> Result<bool, Stop> {
            Ok(exists_in_real_time(facts, isolation, &self.budget)? == Some(true))
        };
        if SessionGuarantee::suffice_for(level) {
            let holds = !found.rules_out(Consistency::named("read-atomic"))
                && (holds_in_real_time(Isolation::Snapshot)?
                    || self.satisfies_sessions(facts, &SessionGuarantee::promised_by(level))?);
            return Ok(holds.then_some(Decision::Decided));
        }
        let Some(&(_, rule, requirement)) = WEAK_LEVELS.iter().find(|row| level.is(row.0)) else {
            return Ok(None);
        };
        // Some of these levels allow non-repeatable reads, but the stronger ones do not.
        let reads_repeat = !found.contains("internal");
        let is_updates = matches!(requirement, Requirement::Updates);
        let stronger = if is_updates { Isolation::Serial } else { Isolation::Snapshot };
        if reads_repeat && holds_in_real_time(stronger)? {
            return Ok(Some(Decision::Decided));
        }

        let saturation = Saturation { registers: self, facts };
        let mut saturated = None;
        if let Some((visibility, anomaly)) = rule {
            match saturation.saturate(visibility)? {
                Saturated::Refuted(proof) => {
                    found.add(anomaly, || proof);
                    return Ok(Some(Decision::Decided));
                }
                Saturated::Consistent(graph) => saturated = Some(graph),
            }
        }
        Ok(match (requirement, saturated) {
            // These levels are undefined for a transaction that misses its own writes.
            _ if !reads_repeat && !self.reads_own_writes()? => None,
            (Requirement::Nothing, _) => Some(Decision::Decided),
            (Requirement::Order(exact), _) => Some(decider.decide_exact(exact, found)),
            (Requirement::NoSingle, Some(graph)) if reads_repeat => {
                saturation.likely_order_avoids_g_single(&graph)?.then_some(Decision::Decided)
            }
            (Requirement::Updates, _) if reads_repeat => {
                // This order is necessary but not sufficient.
                decider.decide_exact(ExactLevel::WRITERS_SERIALIZABLE, found);
                found.rules_out(level).then_some(Decision::Decided)
            }
            (Requirement::NoSingle | Requirement::Updates, _) => None,
        })
    }
}
