//! The checker for locks, leases, fencing tokens and failover.
//!
//! A history records grants, writes, reads and, optionally, logs collected from the system (see
//! [`deposed_history::fencing`]). [`Fencing`] searches it for the [`FENCING_ANOMALIES`], which
//! `harness/docs/anomalies.md` defines. An anomaly that breaks one of the [`Guarantees`] is a
//! violation; any other is counted in [`Figures::permitted`].
//!
//! The anomalies that are about order are cycles of a graph (`precedence`). Here, real time puts T2
//! first and the tokens put T3 first:
//!
//! ```text
//! T1  client 1  acquire: token 33, and then a long pause
//! T2  client 2  acquire: token 34, write under 34: ok
//! T3  client 1  write under 33: ok                        stale-token-accepted
//! ```
//!
//! Those about durations and about missing writes are found by sweeps. Each takes O(n log n) time.
//!
//! Uncertainty never counts against the system. An indeterminate acquire holds nothing but may have
//! obtained any token, an indeterminate write is never lost, a retried write may have taken effect
//! on any attempt, and timestamps from other clocks count with their error bounds. An independent
//! verifier confirms every reported witness against the raw history.

mod expired_leases;
mod explain;
mod facts;
mod findings;
mod grants;
mod holds;
mod leaders;
mod lookup;
mod precedence;
#[cfg(test)]
mod tests;
mod token_validity;
mod tokens;
mod verify;
mod writes;

use std::cell::LazyCell;

use deposed_history::fencing::shape_of;
use deposed_history::{History, Position};

use crate::AnomalyKind::{
    DualLeader, DualLeaderEffect, DuplicateApply, DuplicateToken, LeaseOverlap, LostAckedWrite,
    LostNotification, MutualExclusion, OverclaimedLease, StaleRead, StaleReadUnderLease,
    StaleTokenAccepted, StaleTokenAfterNewerGrant, TokenGrantOrder, TokenRegression, UnissuedToken,
    UseAfterRelease,
};
use crate::analysis::{CHECKER_BUG, counted};
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Distribution, Figures, Guarantee, Guarantees,
    Occurrences, Undecided, Waived,
};
use facts::Facts;
use findings::{SweepResults, Tally};
use verify::Verifier;

/// The anomalies that [`Fencing`] looks for, most severe first.
pub static FENCING_ANOMALIES: [AnomalyKind; 17] = [
    StaleTokenAccepted,
    TokenRegression,
    LostAckedWrite,
    DualLeaderEffect,
    MutualExclusion,
    LeaseOverlap,
    DuplicateToken,
    TokenGrantOrder,
    UnissuedToken,
    StaleReadUnderLease,
    StaleRead,
    DuplicateApply,
    UseAfterRelease,
    DualLeader,
    OverclaimedLease,
    LostNotification,
    StaleTokenAfterNewerGrant,
];

/// The number of malformed events that are listed.
const MALFORMED_MAX: usize = 8;

/// Checks histories of locks, leases, fenced writes and failover against [`Guarantees`].
#[derive(Debug, Clone, Default)]
pub struct Fencing {
    guarantees: Guarantees,
    without_final_reads: bool,
}

impl Checker for Fencing {
    fn name(&self) -> &str {
        "fencing"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.conclude(history, self.find(history), budget)
    }

    /// The sweeps know which guarantee each occurrence breaks: a deposed leader's read is harmless where
    /// its write is not.
    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let mut weaker = self.clone();
        let settings = &mut weaker.guarantees;
        settings.durability &= !waived.contains(Guarantee::Durability);
        settings.linearizable_reads &= !waived.contains(Guarantee::LinearizableReads);
        settings.mutex &= !waived.has_lifted("mutex");
        settings.fencing &= !waived.has_lifted("fencing");
        settings.validated_tokens &= !waived.has_lifted("fencing");
        if waived.has_lifted("lease") {
            settings.lease = Some(false);
        }
        if waived.contains(Guarantee::WritesOnce) {
            settings.writes_once = Some(false);
        }
        let mut analysis = weaker.check(history, budget);
        for (kind, permitted) in &mut analysis.figures.permitted {
            let was_waived = permitted.waived.as_deref().is_some_and(|name| !self.checks(name));
            if permitted.waived.is_some()
                && !was_waived
                && let Some(reason) = waived.reason(kind.main_guarantee())
            {
                permitted.waived = Some(reason.into());
            }
        }
        analysis
    }
}

impl Fencing {
    /// Creates a checker for these guarantees.
    pub fn new(guarantees: &Guarantees) -> Self {
        Self { guarantees: guarantees.clone(), without_final_reads: false }
    }

    /// Declares that the workload never reads its writes back, so that a write whose survival is
    /// unknown does not make the verdict `unknown`. Writes shown to be lost are still reported.
    #[must_use]
    pub fn without_final_reads(self) -> Self {
        Self { without_final_reads: true, ..self }
    }

    /// Returns whether the checker was made with a setting that [`waiver`](Self::waiver) names turned on.
    fn checks(&self, setting: &str) -> bool {
        let settings = &self.guarantees;
        match setting {
            "durability" => settings.durability,
            "linearizable_reads" => settings.linearizable_reads,
            "writes_once" => settings.checks_writes_once(),
            "mutex" => settings.mutex,
            "lease" => settings.checks_leases(),
            _ => settings.fencing,
        }
    }

    /// Runs the sweeps, and notes what the history leaves undecided.
    fn find(&self, history: &History) -> SweepResults {
        let facts = Facts::new(history, &self.guarantees);
        let mut findings = SweepResults::default();
        tokens::check(&facts, &mut findings);
        grants::check(&facts, &mut findings);
        holds::check(&facts, &mut findings);
        expired_leases::check(&facts, &mut findings);
        writes::check(&facts, &mut findings);
        leaders::check(&facts, &mut findings);
        if facts.is_empty() {
            let missing = "no lock was acquired and no write was acknowledged";
            findings.undecided.push((Position::FIRST, Undecided::vacuous(history, missing).reason));
        }
        for &position in facts.malformed.iter().take(MALFORMED_MAX) {
            let op = history.op(position);
            let index = op.index();
            let process = op.process();
            let f = op.f();
            let mut reason = format!("op {index} ({process}'s {f}) has an unexpected shape");
            reason.extend(shape_of(f).map(|shape| format!("; expected {shape}")));
            findings.undecided.push((position, reason));
        }
        if let Some(&first) = facts.malformed.iter().min() {
            if facts.malformed.len() > MALFORMED_MAX {
                findings
                    .undecided
                    .push((first, format!("{} such ops in all", facts.malformed.len())));
            }
            findings.withhold(history, first);
        }
        findings
    }

    /// Reports the acknowledged `writes` that are known neither to survive nor to be lost, if that matters.
    fn unconfirmed(&self, history: &History, writes: &[Position]) -> Option<Undecided> {
        let matters = self.guarantees.durability && !self.without_final_reads;
        let &first = writes.iter().min().filter(|_| matters)?;
        let reason = format!(
            "{} may be lost (the first is op {}): no final read, snapshot or log confirms \
             them; read every key after recovery, following a `final-phase` event",
            counted(writes.len(), "acknowledged write"),
            history.op(first).index()
        );
        Some(Undecided::whole(history, reason).for_lack_of_reads())
    }

    /// Returns the waived guarantee that permits an anomaly; `None` if it is permitted by default.
    fn waiver(&self, kind: &AnomalyKind) -> Option<&'static str> {
        Some(match kind {
            UseAfterRelease | StaleTokenAfterNewerGrant => return None,
            LostAckedWrite => "durability",
            DualLeaderEffect if !self.guarantees.durability => "durability",
            DualLeaderEffect if !self.guarantees.linearizable_reads => "linearizable_reads",
            DualLeaderEffect if !self.guarantees.fencing => "fencing",
            StaleRead | StaleReadUnderLease => "linearizable_reads",
            DuplicateApply => "writes_once",
            MutualExclusion => "mutex",
            DualLeader | DualLeaderEffect | LeaseOverlap | OverclaimedLease | LostNotification => {
                "lease"
            }
            _ => "fencing",
        })
    }

    /// Verifies the examples, and turns the findings into an analysis.
    fn conclude(&self, history: &History, mut findings: SweepResults, budget: &Budget) -> Analysis {
        let verifier = LazyCell::new(|| Verifier::new(history, &self.guarantees));
        let mut verified = |Tally { count, sizes_ns, examples, breaks }| {
            let examples = confirm(&verifier, examples, budget, &mut findings.undecided);
            let sizes = Distribution::of(&sizes_ns);
            Occurrences { count, examples, sizes, breaks, waived: None }
        };
        let mut anomalies = Vec::new();
        let mut figures = Figures::default();
        for kind in &FENCING_ANOMALIES {
            let Some(tally) = findings.violations.remove(kind) else { continue };
            let mut occurrences = verified(tally);
            if occurrences.examples.is_empty() {
                continue;
            }
            anomalies.append(&mut occurrences.examples);
            if occurrences.sizes.count > 0 {
                figures.measures.insert(kind.to_string(), occurrences.sizes.clone());
            }
            figures.violations.insert(kind.clone(), occurrences);
        }
        for (kind, tally) in findings.permitted {
            let waived = self.waiver(&kind).map(String::from);
            figures.permitted.insert(kind, Occurrences { waived, ..verified(tally) });
        }
        for (name, values) in findings.measures_ns {
            figures.measures.insert(name.into(), Distribution::of(&values));
        }
        figures.acknowledged_writes = findings.counts.get("acknowledged_writes").map_or(0, |n| *n);
        figures.counts = findings.counts.into_iter().map(|(name, n)| (name.into(), n)).collect();
        if figures.violations.keys().chain(figures.permitted.keys()).any(AnomalyKind::is_loss) {
            figures.loss_windows.extend(findings.loss_windows);
            figures.lost_writes = findings.lost_writes;
            figures.lost_writes.sort_unstable();
        }
        figures.dual_leader_windows = findings.windows;
        figures.dual_leader_windows.sort_unstable();
        let parts = findings.undecided.into_iter();
        let parts = parts.map(|(from, why)| Undecided::since(history, from, why));
        let undecided =
            parts.chain(self.unconfirmed(history, &findings.unconfirmed_writes)).collect();
        let analysis =
            Analysis::from_findings(self.name(), summary(&figures), anomalies, undecided);
        let anomaly_count = figures.violations.values().map(|occurrences| occurrences.count).sum();
        Analysis { anomaly_count, figures, ..analysis }
    }
}

/// Returns the examples that the verifier confirms within the budget. The others are undecided.
fn confirm(
    verifier: &Verifier<'_>,
    examples: Vec<Anomaly>,
    budget: &Budget,
    undecided: &mut Vec<(Position, String)>,
) -> Vec<Anomaly> {
    let mut confirmed = Vec::new();
    let mut give_up = |reason| undecided.push((Position::FIRST, reason));
    for anomaly in examples {
        let kind = &anomaly.kind;
        if let Err(exhausted) = budget.check() {
            give_up(format!("{exhausted} before each {kind} that was found was verified"));
            break;
        }
        match verifier.verify(&anomaly) {
            Ok(()) => confirmed.push(anomaly),
            Err(why) => {
                give_up(format!(
                    "a {kind} that was found failed verification ({why}): {CHECKER_BUG}"
                ));
            }
        }
    }
    confirmed
}

/// Returns a line such as `12 lock grants, 80 accepted writes; 2 stale-token-accepted`.
fn summary(figures: &Figures) -> String {
    let count = |name: &str| figures.counts.get(name).map_or(0, |&count| count as usize);
    let operations = [
        (count("holds"), "lock grant"),
        (count("accepted_with_token") + count("accepted_without_token"), "accepted write"),
        (count("acknowledged_writes"), "acknowledged write"),
        (count("reads"), "read"),
    ];
    let operations = operations.into_iter().filter(|&(count, _)| count > 0);
    let operations = Vec::from_iter(operations.map(|(count, noun)| counted(count, noun)));
    let mut summary =
        if operations.is_empty() { "no operations".into() } else { operations.join(", ") };
    let violations =
        FENCING_ANOMALIES.iter().filter_map(|kind| figures.violations.get_key_value(kind));
    for (prefix, kinds) in
        [("", Vec::from_iter(violations)), ("permitted: ", Vec::from_iter(&figures.permitted))]
    {
        let kinds = Vec::from_iter(kinds.iter().map(|(kind, all)| format!("{} {kind}", all.count)));
        if !kinds.is_empty() {
            summary += &format!("; {prefix}{}", kinds.join(", "));
        }
    }
    if count("resources_without_lock") > 0 {
        summary += "; token checks against grants could not be made: no guarding lock is known";
    }
    summary
}
