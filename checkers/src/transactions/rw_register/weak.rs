//! Levels below snapshot isolation, of registers: the order of versions is not known.
//!
//! What follows from whom transactions see either rules a level out or, where it asks for no more, proves it.
//! Others ask for an order of commits, or for one of versions, which is searched for
//! (PROOFS.md, "Registers between read committed and snapshots").

use super::super::cases::Searched;
use super::super::certificate::{Found, Sight};
use super::super::completeness::{CURSOR, Decided, Subject, decided};
use super::super::graph::Stop;
use super::super::isolation::Isolation;
use super::super::level::{Consistency, OrderKind};
use super::super::planted::{Bug, planted};
use super::super::report::Open;
use super::super::saturation::{Saturated, Saturation};
use crate::Budget;

/// How a level is decided.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weak {
    level: &'static str,
    /// Whom a transaction sees, and the anomaly that this leaves no order of versions.
    sight: Option<(Sight, &'static str)>,
    asks: Asks,
}

/// What else a level asks for.
#[derive(Debug, Clone, Copy)]
enum Asks {
    Nothing,
    /// An order of commits.
    Commits(Decided),
    /// An order of versions, at least if all is seen that came before.
    Versions,
    /// One of versions in which no read misses what was seen before.
    MonotonicViews,
    /// That those that write are serializable, and more.
    Updates,
}

const fn weak(level: &'static str, sight: Sight, anomaly: &'static str, asks: Asks) -> Weak {
    Weak { level, sight: Some((sight, anomaly)), asks }
}

const PREFIX: Decided =
    decided("prefix", Some(Isolation::Prefix), OrderKind::Data, "prefix-cycle-exists");
const UPDATES: Decided = decided("PL-3U", Some(Isolation::Updates), OrderKind::Data, "G-update");

const WEAK: &[Weak] = {
    use Asks::{Commits, MonotonicViews, Nothing, Updates, Versions};
    use Sight::{Causes, Past, SoFar, Sources};
    const FRACTURED: &str = "read-atomic-cycle-exists";
    const SINGLE: &str = "G-single-item";
    &[
        Weak { level: "PL-CS", sight: None, asks: Commits(CURSOR) },
        weak("monotonic-atomic-view", SoFar, "monotonic-atomic-view-cycle-exists", Nothing),
        weak("read-atomic", Sources, FRACTURED, Nothing),
        weak("causal-cerone", Causes, "causal-cerone-cycle-exists", Nothing),
        weak("prefix", Sources, FRACTURED, Commits(PREFIX)),
        weak("update-atomic", Sources, FRACTURED, Versions),
        weak(
            "parallel-snapshot-isolation",
            Past,
            "parallel-snapshot-isolation-cycle-exists",
            Versions,
        ),
        weak("PL-2L", SoFar, "G-monotonic", MonotonicViews),
        weak("PL-MSR", SoFar, "G-MSR", MonotonicViews),
        weak("PL-2+", Past, SINGLE, Versions),
        weak("PL-FCV", Past, SINGLE, Versions),
        weak("PL-3U", Past, SINGLE, Updates),
    ]
};

/// What is said of a level.
pub(super) enum Said {
    /// It holds, or an anomaly was added that rules it out.
    Decided,
    /// Not all of it.
    Open(Open),
    /// Nothing.
    Nothing,
}

impl Weak {
    /// How a level is decided, if it is one of these.
    pub(super) fn of(demanded: Consistency) -> Option<Self> {
        WEAK.iter().find(|weak| demanded.is(weak.level)).copied()
    }

    /// Whether it is decided by what follows from what was seen, or because a stronger level holds, without a search.
    /// `changes`: some transaction read a key twice, and not the same.
    fn is_decided_soon<'h>(
        self,
        subject: &Subject<'_, 'h>,
        saturation: &Saturation<'_, 'h>,
        changes: bool,
        found: &mut Found<'h>,
    ) -> Result<bool, Stop> {
        let Some((sight, anomaly)) = self.sight else { return Ok(false) };
        let mut is_ruled_out = |sight| {
            let Saturated::Never(proof) = saturation.saturate(sight, &[])? else {
                return Ok(false);
            };
            found.add(anomaly, || proof);
            Ok(true)
        };
        if changes {
            return is_ruled_out(sight);
        }
        // What follows from those that one reads from is found in one pass.
        let direct = sight.min(Sight::Sources);
        if is_ruled_out(direct)? || direct == sight && matches!(self.asks, Asks::Nothing) {
            return Ok(true);
        }
        let stronger_holds = match self.asks {
            Asks::Updates => subject.is_serial_in_time(saturation.budget),
            _ => subject.is_snapshot_in_time(saturation.budget),
        };
        if stronger_holds {
            return Ok(true);
        }
        // A search begins with what follows from the rest.
        let is_searched = !matches!(self.asks, Asks::Nothing | Asks::Commits(_));
        Ok(direct < sight && !is_searched && is_ruled_out(sight)?)
    }

    /// Decides it, if it can.
    pub(super) fn decide<'h>(
        self,
        subject: &Subject<'_, 'h>,
        budget: &Budget,
        found: &mut Found<'h>,
    ) -> Result<Said, Stop> {
        let saturation = Saturation { txns: subject.txns, facts: subject.facts()?, budget };
        // What is read twice may change at some of these levels, and each read is one of a version.
        let changes = found.counts.contains_key("internal") && !planted(Bug::BrokenReadsTrusted);
        if self.is_decided_soon(subject, &saturation, changes, found)? {
            return Ok(Said::Decided);
        }
        match self.asks {
            // Of one that does not see its own writes they say nothing.
            _ if changes && !saturation.sees_own_writes()? => Ok(Said::Nothing),
            Asks::Nothing => Ok(Said::Decided),
            Asks::Commits(level) => {
                let open = subject.decide(level, budget, found)?;
                Ok(open.map_or(Said::Decided, Said::Open))
            }
            Asks::Versions if planted(Bug::VersionsTrusted) => Ok(Said::Decided),
            Asks::MonotonicViews if saturation.has_monotonic_views()? => Ok(Said::Decided),
            // What changes is no consistent view.
            Asks::MonotonicViews | Asks::Versions | Asks::Updates if changes => Ok(Said::Nothing),
            Asks::MonotonicViews | Asks::Versions => match (saturation.search()?, self.sight) {
                (Searched::Found, _) => Ok(Said::Decided),
                (Searched::Never(proof), Some((Sight::Past, anomaly))) => {
                    found.add(anomaly, || proof);
                    Ok(Said::Decided)
                }
                _ => Ok(Said::Nothing),
            },
            Asks::Updates => {
                // That a view is not consistent is found sooner.
                if let (Searched::Never(proof), Some((_, anomaly))) =
                    (saturation.search()?, self.sight)
                {
                    found.add(anomaly, || proof);
                    return Ok(Said::Decided);
                }
                if saturation.suits_each_reader()? {
                    return Ok(Said::Decided);
                }
                subject.decide(UPDATES, budget, found)?;
                let fails = UPDATES.consistency().is_some_and(|level| found.rules_out(level));
                Ok(if fails { Said::Decided } else { Said::Nothing })
            }
        }
    }
}
