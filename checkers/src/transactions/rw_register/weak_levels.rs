//! Levels weaker than snapshot isolation, for registers.
//!
//! Saturation decides the levels that only constrain visibility. The others also need a commit
//! order or a version order, which is searched for (PROOFS.md, S15 to S17).

use super::case_split::SearchResult;
use super::saturation::{Saturated, Saturation};
use crate::Budget;
use crate::graph::Stop;
use crate::transactions::dependencies::timing::OrderKind;
use crate::transactions::levels::Consistency;
use crate::transactions::levels::decision::{CURSOR, Decider, ExactLevel, exact_level};
use crate::transactions::order::Isolation;
use crate::transactions::report::OpenQuestion;
use crate::transactions::witness::certificate::{Findings, Visibility};

/// The decision procedure for a level.
#[derive(Debug, Clone, Copy)]
pub(super) struct WeakLevel {
    level: &'static str,
    /// The visibility rule, and the anomaly to report if it is contradicted.
    visibility: Option<(Visibility, &'static str)>,
    requires: Requirement,
}

/// A level's requirement in addition to its visibility rule.
#[derive(Debug, Clone, Copy)]
enum Requirement {
    Nothing,
    /// An order of commits.
    Commits(ExactLevel),
    /// A version order without G-single, which is sufficient for the level.
    Versions,
    /// A version order without G-monotonic.
    MonotonicViews,
    /// A version order without G-update.
    Updates,
}

const fn weak(
    level: &'static str,
    visibility: Visibility,
    anomaly: &'static str,
    requires: Requirement,
) -> WeakLevel {
    WeakLevel { level, visibility: Some((visibility, anomaly)), requires }
}

const PREFIX: ExactLevel =
    exact_level("prefix", Some(Isolation::Prefix), OrderKind::Data, "prefix-cycle-exists");
const UPDATES: ExactLevel =
    exact_level("PL-3U", Some(Isolation::Updates), OrderKind::Data, "G-update");

const WEAK: &[WeakLevel] = {
    use Requirement::{Commits, MonotonicViews, Nothing, Updates, Versions};
    use Visibility::{Causal, Past, ReadSoFar, Sources};
    const FRACTURED: &str = "read-atomic-cycle-exists";
    const SINGLE: &str = "G-single-item";
    &[
        WeakLevel { level: "PL-CS", visibility: None, requires: Commits(CURSOR) },
        weak("monotonic-atomic-view", ReadSoFar, "monotonic-atomic-view-cycle-exists", Nothing),
        weak("read-atomic", Sources, FRACTURED, Nothing),
        weak("causal-cerone", Causal, "causal-cerone-cycle-exists", Nothing),
        weak("prefix", Sources, FRACTURED, Commits(PREFIX)),
        weak("update-atomic", Sources, FRACTURED, Versions),
        weak(
            "parallel-snapshot-isolation",
            Past,
            "parallel-snapshot-isolation-cycle-exists",
            Versions,
        ),
        weak("PL-2L", ReadSoFar, "G-monotonic", MonotonicViews),
        weak("PL-MSR", ReadSoFar, "G-MSR", MonotonicViews),
        weak("PL-2+", Past, SINGLE, Versions),
        weak("PL-FCV", Past, SINGLE, Versions),
        weak("PL-3U", Past, SINGLE, Updates),
    ]
};

/// The result of trying to decide a level.
pub(super) enum Decision {
    /// The level holds, or an anomaly that rules it out was added.
    Decided,
    /// The level is undecided for this reason.
    Open(OpenQuestion),
    /// This procedure is inconclusive, so the general one should run.
    Nothing,
}

impl WeakLevel {
    /// The procedure for `requested`, if it is a weak level.
    pub(super) fn of(requested: Consistency) -> Option<Self> {
        WEAK.iter().find(|weak| requested.is(weak.level)).copied()
    }

    /// Whether saturation or a stronger level decides this level. `changes` is whether some
    /// transaction has a non-repeatable read.
    fn decide_without_search<'h>(
        self,
        decider: &Decider<'_, 'h>,
        saturation: &Saturation<'_, 'h>,
        changes: bool,
        found: &mut Findings<'h>,
    ) -> Result<bool, Stop> {
        let Some((visibility, anomaly)) = self.visibility else { return Ok(false) };
        let mut is_ruled_out = |visibility| {
            let Saturated::Refuted(proof) = saturation.saturate(visibility, &[])? else {
                return Ok(false);
            };
            found.add(anomaly, || proof);
            Ok(true)
        };
        if changes {
            return is_ruled_out(visibility);
        }
        // Direct visibility takes only one pass, so try it first.
        let direct = visibility.min(Visibility::Sources);
        if is_ruled_out(direct)?
            || direct == visibility && matches!(self.requires, Requirement::Nothing)
        {
            return Ok(true);
        }
        let stronger_holds = match self.requires {
            Requirement::Updates => decider.is_strict_serializable(saturation.budget),
            _ => decider.is_strong_snapshot(saturation.budget),
        };
        if stronger_holds {
            return Ok(true);
        }
        // The search starts by saturating, so do not saturate twice.
        let is_searched = !matches!(self.requires, Requirement::Nothing | Requirement::Commits(_));
        Ok(direct < visibility && !is_searched && is_ruled_out(visibility)?)
    }

    /// Tries to decide the level.
    pub(super) fn decide<'h>(
        self,
        decider: &Decider<'_, 'h>,
        budget: &Budget,
        found: &mut Findings<'h>,
    ) -> Result<Decision, Stop> {
        let saturation = Saturation { txns: decider.txns, facts: decider.facts()?, budget };
        // Some of these levels allow non-repeatable reads.
        let changes = found.counts.contains_key("internal");
        if self.decide_without_search(decider, &saturation, changes, found)? {
            return Ok(Decision::Decided);
        }
        match self.requires {
            // These levels are undefined for a transaction that misses its own writes.
            _ if changes && !saturation.sees_own_writes()? => Ok(Decision::Nothing),
            Requirement::Nothing => Ok(Decision::Decided),
            Requirement::Commits(level) => {
                let open = decider.decide(level, budget, found)?;
                Ok(open.map_or(Decision::Decided, Decision::Open))
            }
            Requirement::MonotonicViews if saturation.has_monotonic_views()? => {
                Ok(Decision::Decided)
            }
            // The procedures below assume repeatable reads.
            Requirement::MonotonicViews | Requirement::Versions | Requirement::Updates
                if changes =>
            {
                Ok(Decision::Nothing)
            }
            Requirement::MonotonicViews | Requirement::Versions => {
                match (saturation.search()?, self.visibility) {
                    (SearchResult::Found, _) => Ok(Decision::Decided),
                    (SearchResult::Refuted(proof), Some((Visibility::Past, anomaly))) => {
                        found.add(anomaly, || proof);
                        Ok(Decision::Decided)
                    }
                    _ => Ok(Decision::Nothing),
                }
            }
            Requirement::Updates => {
                // G-single implies G-update and is faster to find.
                if let (SearchResult::Refuted(proof), Some((_, anomaly))) =
                    (saturation.search()?, self.visibility)
                {
                    found.add(anomaly, || proof);
                    return Ok(Decision::Decided);
                }
                if saturation.avoids_g_update()? {
                    return Ok(Decision::Decided);
                }
                decider.decide(UPDATES, budget, found)?;
                let fails = UPDATES.consistency().is_some_and(|level| found.rules_out(level));
                Ok(if fails { Decision::Decided } else { Decision::Nothing })
            }
        }
    }
}
